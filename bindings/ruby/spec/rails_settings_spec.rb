# frozen_string_literal: true

require "active_support"
require "active_support/core_ext/hash/indifferent_access"
require "active_support/ordered_options"
require "json"
require "redlock/compat"
require_relative "spec_helper"

RSpec.describe "The settings that Rails reads with config_for" do
  let(:name) { fresh }
  let(:url) { "#{URLS.first}/2" }
  let(:settings) { ActiveSupport::OrderedOptions.new.update(url: url, reconnect_attempts: 1) }
  let(:other) { connect(url) }

  it "name the server and the database of a client" do
    [settings, [settings], settings.with_indifferent_access].each do |given|
      expect(connect(given).synchronize(name) { other.locked?(name) }).to be true
    end
  end

  it "name those of the interface of redlock-rb" do
    [settings, [settings]].each do |given|
      expect(Redlock::Client.new(given, redis_timeout: 2).lock!(name, 30_000) { other.locked?(name) }).to be true
    end
  end

  it "may also describe Sentinels" do
    sentinel = { host: "127.0.0.1", port: Integer(NOWHERE[/\d+\z/]) }
    nodes = ->(one) { connect({ name: "main", sentinels: [one] }).then { |client| client.nodes.tap { client.close } } }
    expect(nodes.call(ActiveSupport::OrderedOptions.new.update(sentinel))).to eq nodes.call(sentinel)
    expect(nodes.call(sentinel.with_indifferent_access)).to eq nodes.call(sentinel)
  end

  context "with parameters in their url" do
    before(:all) do
      @fixture = IO.popen([File.expand_path("../../../tests/conformance/client-servers", __dir__)], "r+")
      @values = JSON.parse(@fixture.gets)
    end
    after(:all) { @fixture.close }

    let(:trust) { "ssl_ca_certs=#{value('ca_file')}" }

    def value(key) = @values.fetch(key)
    def tls_address(server) = "127.0.0.1:#{value("#{server}.tls_port")}"

    def expect_lock(settings)
      [settings, settings.with_indifferent_access].each do |given|
        client = connect(given)
        expect(client.synchronize(fresh, wait: 20) { :locked }).to be :locked
      ensure
        client&.close(timeout: nil)
      end
    end

    it "keep the url's way to verify the server beside a database or an empty login" do
      [trust, "ssl_cert_reqs=none", "skip_verify=true", "verifyPeer=NONE"].product([{ db: 1 }, { password: nil }]) do |query, login|
        expect_lock(url: "rediss://#{tls_address('open')}?#{query}", **login)
      end
    end

    it "keep the url's client certificate beside a password" do
      identity = "ssl_certfile=#{value('cert_file')}&ssl_keyfile=#{value('key_file')}"
      expect_lock(url: "rediss://#{tls_address('secured')}?#{trust}&#{identity}", password: value("password"))
    end

    it "do not send their password without TLS if a parameter of the url asks for TLS" do
      ["ssl=true", "tls=true", trust, "ssl_ciphers=HIGH"].each do |query|
        expect { connect({ url: "#{NOWHERE}?#{query}", password: "sesame" }) }
          .to raise_error(Redlock::FFI::ConfigError, /write rediss|ssl_ciphers/) { |error| expect(error.message).not_to include "sesame" }
      end
    end

    it "name the same cluster, Sentinels or socket in a HashWithIndifferentAccess" do
      servers = Redlock.const_get(:Servers)
      [{ cluster: [NOWHERE] }, { name: "main", sentinels: [NOWHERE] }, { url: value("open.control"), db: 2 }].each do |plain|
        expect(servers.convert([plain.with_indifferent_access], {})).to eq servers.convert([plain], {})
      end
    end
  end
end
