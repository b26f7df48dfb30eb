# frozen_string_literal: true

require "active_support"
require "active_support/json"
require "active_support/core_ext/object/json"
require "pp" # rubocop:disable Lint/RedundantRequireStatement -- It defines pretty_inspect.
require "redis"
require "redlock/compat"
require "yaml"
require_relative "spec_helper"

RSpec::Matchers.define_negated_matcher :exclude, :include

RSpec.describe "A password" do
  password = "open-sesame"
  port = Integer(NOWHERE[/\d+\z/])
  forms = {
    "a URL" => NOWHERE.sub("//", "//:#{password}@"),
    "a parameter" => "unix://#{File::NULL}?pass=#{password}",
    "a Hash" => { url: NOWHERE, password: password },
    "a Redis client" => Redis.new(url: NOWHERE, password: password),
    "a Sentinel" => { name: "main", sentinels: [{ host: "127.0.0.1", port: port, password: password }] },
    "a Sentinel that is not in a list" => { name: "main", sentinels: NOWHERE.sub("//", "//:#{password}@") },
    "a provider" => { url: NOWHERE, password: Struct.new(:text) { def call(_user) = text }.new(password) }
  }

  before { capture_log }

  # Returns the error of the block.
  def failure
    yield
    raise "no error"
  rescue Redlock::FFI::Error, Redlock::LockError, NoMethodError => e
    e
  end

  # Up to Ruby 3.2, the message of a NoMethodError contains the inspected receiver.
  def printed(*objects)
    objects.flat_map do |object|
      [object.to_s, object.inspect, object.pretty_inspect, { logged: object }.to_json, object.to_yaml, failure { object.misspelt }.message,
       (object.full_message if object.is_a?(Exception))]
    end.join("\n")
  end

  forms.each do |form, server|
    it "in #{form} is not printed with a client or its errors" do
      client, manager = connect([server]), Redlock::Client.new([server], retry_count: 0)
      errors = [failure { client.try_lock(fresh) }, failure { manager.lock(fresh, 1_000) }]
      expect(errors).to match [be_a(Redlock::FFI::NoQuorumError), be_a(Redlock::LockAcquisitionError)]
      expect(printed(client, client.stats, client.nodes, manager, *errors, errors[0].nodes, errors[1].errors)).not_to include password
      client.close
    end
  end

  it "with an & that is not escaped is not named as an unknown parameter" do
    rest = password.delete("-")
    [{ db: 1 }, { password: "other" }, { password: ->(_) { "other" } }].product([NOWHERE, "unix://#{File::NULL}"]) do |beside, url|
      expect(failure { connect([{ url: "#{url}?password=a&#{rest}=b", **beside }]) }.message).to include("unknown parameter").and exclude(rest)
    end
  end

  it "in an option or a TLS key is not printed" do
    client = connect(NOWHERE, password: password).set_credentials(password: password)
    manager = Redlock::Client.new([NOWHERE], credentials: Struct.new(:call).new(password))
    bad_key = failure { connect(NOWHERE.sub("redis", "rediss"), tls_cert_pem: password, tls_key_pem: password).try_lock(fresh) }
    expect(printed(client, manager, bad_key)).not_to include password
    client.close
  end

  it "is not printed with a lease, a lock or a term" do
    url = servers(1, "--requirepass", password).urls.first.sub("//", "//:#{password}@")
    client = connect(url, credentials: Struct.new(:call).new(password))
    lock = client.reentrant(fresh)
    texts = [lock.synchronize { |lease| printed(lock, lease, client.inspect_lock(lease.resource)) }, client.lead(fresh) { |term| printed(term) }]
    expect(texts).to all(include("Redlock::FFI::Lease"))
    expect(texts.join).not_to include password
    client.close
  end
end
