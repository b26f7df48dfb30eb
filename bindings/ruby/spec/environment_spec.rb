# frozen_string_literal: true

require "json"
require_relative "spec_helper"
require "redlock/compat"

RSpec.describe "REDLOCK_MIN_REPLICAS and REDLOCK_TTL" do
  table = ->(file) { JSON.parse(File.read(File.expand_path("../../../tests/conformance/#{file}.json", __dir__)), symbolize_names: true) }
  language = table.call("scenarios").dig(:languages, :ruby)

  let(:name) { fresh }
  let!(:log) { capture_log }

  around do |example|
    before = ENV.to_h
    %w[REDLOCK_MIN_REPLICAS REDLOCK_TTL REDLOCK_RESTART_GUARD].each { |variable| ENV.delete(variable) }
    example.run
  ensure
    ENV.replace(before)
  end

  def remaining_ms = Integer(Helpers.ask(URLS.first, "PTTL", name).delete_prefix(":"))
  def in_seconds(options) = options.to_h { |key, value| key.end_with?("_ms") ? [key[..-4].to_sym, value / 1000r] : [key, value] }

  def hold(entry, in_memory)
    # A call waits for a replica until its timeout.
    timeout = entry[:expect][:no_quorum] ? 0.5 : 2
    url = in_memory ? "memory://per-process/#{name}" : URLS.first
    client = connect("#{url}#{entry[:url_query]}", node_timeout: timeout, **in_seconds(entry.fetch(:options, {})))
    request = in_seconds(entry.fetch(:lock, {}))
    left = proc { in_memory ? client.inspect_lock(name).remaining * 1000 : remaining_ms }
    entry[:form] == "lead" ? client.lead(name, **request, &left) : client.synchronize(name, wait: 0, **request, &left)
  end

  table.call("environment").fetch(:cases).product([false, true]).each do |given, in_memory|
    entry = in_memory ? given.merge(expect: given[:expect_in_memory] || given[:expect]) : given

    it "#{entry[:id]}#{', in memory' if in_memory}: #{entry[:about]}" do
      entry[:variables].each { |variable, value| ENV[variable.to_s] = value }
      case entry[:expect]
      in { ttl_ms: }
        ttl_ms = language.fetch(entry[:form] == "lead" ? :leader_ttl_ms : :ttl_ms) if ttl_ms == "default"
        expect(hold(entry, in_memory)).to be_between((ttl_ms * 3 / 4) + 1, ttl_ms)
      in { no_quorum: true } then expect { hold(entry, in_memory) }.to raise_error(Redlock::FFI::NoQuorumError)
      in { error: } then expect { hold(entry, in_memory) }.to raise_error(Redlock::FFI::ConfigError, include(error))
      end
      expect(log.string.lines.grep(/WARN/)).to match([*entry[:expect][:warning]].map { |text| include(text) }) unless in_memory
    end
  end

  describe "and REDLOCK_RESTART_GUARD" do
    def outcome(client)
      client.synchronize("job", wait: 0) { "acquired the lock" }
    rescue Redlock::FFI::Error => e
      e.message
    end

    def order(server, line)
      server.puts(line)
      expect(server.gets).to eq "ok\n"
    end

    table.call("environment").fetch(:restarts).each do |entry|
      it "#{entry[:id]}: #{entry[:about]}" do
        ENV.update(entry[:variables].transform_keys(&:to_s))
        IO.popen([File.expand_path("../../../tests/conformance/own-server", __dir__)], "r+") do |server|
          client = connect(server.gets.chomp, **entry.fetch(:options, {}))
          order(server, "take")
          eventually { outcome(client).include?("held") }
          %w[free kill start].each { |line| order(server, line) }
          eventually { outcome(client).include?(entry[:outcome]) }
        ensure
          client&.close
        end
      end
    end

    it "is read by redlock/compat" do
      ENV["REDLOCK_RESTART_GUARD"] = "no"
      expect { Redlock::Client.new(URLS.first(1), redis_timeout: 0.502).lock(name, 30_000) }.to raise_error(/REDLOCK_RESTART_GUARD/)
    end
  end

  it "replace the TTL in every form of a lock" do
    ENV["REDLOCK_TTL"] = "2m"
    client = connect
    ttls = %i[synchronize lock lock! try_lock].map { |form| client.public_send(form, fresh) { |lease| lease.ttl } }
    expect([*ttls, client.reentrant(name).synchronize { |lease| lease.ttl }]).to all(eq(120))
  end

  it "may be loaded after a client without URLs is created" do
    first, second = Array.new(2) { Redlock::FFI::Client.new }
    ENV.update("REDLOCK_SERVERS" => PATIENT_URLS.first, "REDLOCK_TTL" => "2m")
    expect(first.synchronize(name) { remaining_ms }).to be > 90_000
    ENV.update("REDLOCK_SERVERS" => "#{URLS.first}?timeout=500ms", "REDLOCK_MIN_REPLICAS" => "1")
    expect { second.try_lock(name, ttl: 5) }.to raise_error(Redlock::FFI::NoQuorumError)
  end

  it "reach a Hash of settings, and redlock/compat follows only the first" do
    ENV["REDLOCK_MIN_REPLICAS"] = "1"
    expect { connect({ url: URLS.first }, node_timeout: 0.5).try_lock(fresh) }.to raise_error(Redlock::FFI::NoQuorumError)
    ENV["REDLOCK_TTL"] = "nonsense"
    manager = Redlock::Client.new(URLS.first(1), redis_timeout: 0.501, retry_count: 0)
    expect { manager.lock(name, 30_000) }.to raise_error(Redlock::LockAcquisitionError)
  end

  it "have an option, and wrong numbers get a helpful error" do
    expect { connect(default_ttl: 0) }.to raise_error(Redlock::FFI::InvalidError, /default_ttl/)
    expect { connect(ttl: 30) }.to raise_error(ArgumentError, /did you mean default_ttl/)
    expect { connect.lock(name, limit: 129) }.to raise_error(Redlock::FFI::InvalidError, /\Alimit is out of range: 129; it must be 1 to 128/)
  end

  it "a forked child keeps the servers that its parent has read" do
    ENV["REDLOCK_SERVERS"] = PATIENT_URLS.first
    client = Redlock::FFI::Client.new
    client.synchronize(name) do
      ENV["REDLOCK_SERVERS"] = PATIENT_URLS.last
      in_child { client.try_lock(name) { :second_holder }.nil? }
    end
  end
end
