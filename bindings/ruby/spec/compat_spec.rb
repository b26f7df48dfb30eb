# frozen_string_literal: true

require "tmpdir"
require_relative "spec_helper"
require "redlock/compat"

RSpec.describe Redlock::Client do
  let(:manager) { described_class.new(URLS) }
  let(:other) { described_class.new(URLS, retry_count: 0) }
  let(:name) { fresh }

  default_timeout = described_class::DEFAULT_REDIS_TIMEOUT

  # The servers may have to wait for a processor.
  before { stub_const("Redlock::Client::DEFAULT_REDIS_TIMEOUT", 2) }
  after { described_class.testing_mode = nil }

  it "gives a server that is listed twice one vote" do
    expect(described_class.new([URLS[0], URLS[0], URLS[1]]).lock(name, 30_000) { |info| info }).to be true
  end

  it "repeats the release of lock! on a new master, but not one whose token the program was given" do
    program = <<~RUBY
      locks = Redlock::Client.new([ENV["REDIS_URL"]])
      locks.lock!("hidden/a", 600_000) { locks.lock("seen/a", 600_000) { $stdout.syswrite("locked\\n") && $stdin.gets } }
      $stdin.gets
    RUBY
    check, lib = ["../../../tests/conformance/repeated-releases", "../lib"].map { |path| File.expand_path(path, __dir__) }
    expect(system(check, RbConfig.ruby, "-I", lib, "-r", "redlock/compat", "-e", program, out: File::NULL)).to be true
  end

  it "calls #lock and #unlock of a subclass from #lock!, and leaves #lock with the block's value" do
    calls = []
    subclass = Class.new(described_class) do
      define_method(:lock) { |*given, &block| (calls << given) && super(*given, &block).tap { calls << :returned } }
      define_method(:unlock) { |info| (calls << info[:resource]) && super(info) }
    end
    expect(subclass.new(URLS).lock!(name, 30_000) { |*given| [:value, *given] }).to eq [:value]
    expect(calls).to eq [[name, 30_000, {}], name]
  end

  it "has the version of redlock-rb" do
    expect(Redlock::VERSION).to start_with "2."
  end

  it "shares its connections with instances that have the same settings" do
    password = ->(_user) { "unused" }
    servers = -> { [URLS[0].dup, { url: URLS[1], username: "default", password: password }] }
    described_class.new(servers.call).lock!(name, 30_000) { nil }
    before = descriptors
    jobs = Array.new(50) { described_class.new(servers.call).tap { |job| job.lock!(name, 30_000) { nil } } }
    expect(descriptors).to be <= before + 2
    expect(described_class.new(servers.call, key_prefix: "other:").lock!(name, 30_000) { jobs.first.locked?(name) }).to be false
  end

  it "loads redis-client if it is installed, as redlock-rb does" do
    Dir.mktmpdir do |folder|
      File.write("#{folder}/redis-client.rb", "class RedisClient; end")
      expect(ruby("-I", folder, "-e", 'require "redlock/compat"; p RedisClient', &:read)).to eq "RedisClient\n"
    end
  end

  describe "#lock" do
    it "takes a duration of Active Support for what it says" do
      require "active_support"
      require "active_support/core_ext/numeric/time"
      info = manager.lock(name, 5.minutes)
      expect(info[:validity]).to be_between(250_000, 300_000)
      expect(manager.lock(name, 10.minutes, extend: info)[:validity]).to be_between(550_000, 600_000)
    end

    it "refuses a duration that may have been multiplied to get milliseconds" do
      require "active_support"
      require "active_support/core_ext/numeric/time"
      expect { manager.lock(name, 5.minutes * 1000) }.to raise_error(ArgumentError, /5000 minutes is ambiguous.* 300000\..* 300000000\z/)
      expect { manager.lock(name, 1000 * (1.hour + 0.5.seconds)) }.to raise_error(ArgumentError, /ambiguous/)
      expect { described_class.new(URLS, retry_delay: 1.second * 1000) }.to raise_error(ArgumentError, /ambiguous/)
      expect(described_class.new(URLS, retry_delay: 0.seconds).lock(name, 3600.seconds)[:validity]).to be > 3_000_000
    end

    it "does not ask who holds a busy lock" do
      url = servers(1).urls.first
      once = described_class.new([url], retry_count: 0, redis_timeout: 2)
      expect(once.lock(name, 30_000)).to be_truthy
      Helpers.ask(url, "CONFIG", "RESETSTAT")
      expect(once.lock(name, 30_000)).to be false
      commands = IO.popen(["redis-cli", "-u", url, "info", "commandstats"], &:read)
      expect(commands.scan(/cmdstat_(set|pttl|getrange):/).flatten).to eq ["set"]
    end

    it "takes a number as the name" do
      info = manager.lock(Process.pid, 30_000)
      expect([info[:resource], manager.valid_lock?(info), other.locked?(Process.pid.to_s)]).to eq [Process.pid, true, true]
      manager.unlock(manager.lock(Process.pid, 60_000, extend: info))
      expect(manager.locked?(Process.pid)).to be false
    end

    it "returns a Hash, or false where others hold the lock" do
      info = manager.lock(name, 30_000)
      expect(info).to match(resource: name, validity: be_between(20_000, 30_000), value: be_a(String))
      expect(other.lock(name, 30_000)).to be false
      manager.unlock(info)
      expect(other.lock(name, 30_000)).to be_a Hash
    end

    it "lasts until its time is over, whatever becomes of the Hash" do
      manager.lock(name, 3_000)
      GC.start
      expect(manager.locked?(name)).to be true
      eventually { !manager.locked?(name) }
    end

    it "yields in its block form, releases, and returns whether the lock was taken" do
      seen = nil
      expect(manager.lock(name, 30_000) { |info| seen = info }).to be true
      expect(seen[:resource]).to eq name
      expect(manager.locked?(name)).to be false
      expect { manager.lock(name, 30_000) { raise "inside" } }.to raise_error("inside")
      expect(manager.locked?(name)).to be false
      manager.lock(name, 30_000)
      expect(other.lock(name, 30_000) { |info| seen = info }).to be false
      expect(seen).to be false
    end

    it "tries retry_count + 1 times, with retry_delay as a number or as a Proc of the attempt" do
      manager.lock(name, 30_000)
      delays = []
      delay = ->(attempt) { delays << attempt; 1 }
      expect(described_class.new(URLS, retry_count: 2, retry_delay: delay, retry_jitter: 0).lock(name, 10_000)).to be false
      expect(delays).to eq [1, 2]
      expect(manager.lock(name, 10_000, retry_count: 4, retry_delay: delay, retry_jitter: 1)).to be false
      expect(delays).to eq [1, 2, 1, 2, 3, 4]
      expect(seconds { manager.lock(name, 10_000, retry_count: 2, retry_delay: 100, retry_jitter: 0) }).to be >= 0.2
    end

    it "makes no more attempts if the votes are split" do
      URLS.last(3).each_with_index { |url, rival| Helpers.ask(url, "SET", name, rival.to_s, "PX", "30000") }
      attempts = -> { other.__send__(:client).stats.attempts }
      expect { other.lock(name, 10_000, retry_count: 4, retry_delay: 1, retry_jitter: 0) }.to change(&attempts).by(5)
    end

    it "gets a lock that is released meanwhile" do
      info = manager.lock(name, 30_000)
      unlock_before_retry = lambda do |_attempt|
        manager.unlock(info)
        10
      end
      expect(other.lock(name, 10_000, retry_count: 200, retry_delay: unlock_before_retry)).to be_a Hash
    end

    it "extends" do
      info = manager.lock(name, 10_000)
      extended = manager.lock(name, 90_000, extend: info)
      expect(extended).to match(resource: name, value: info[:value], validity: be_between(80_000, 90_000))
      expect(manager.get_remaining_ttl_for_lock(info)).to be > 50_000
      expect(manager.lock(name, 90_000, extend: extended) { |again| again[:value] }).to be true
      expect(manager.locked?(name)).to be false
    end

    it "takes a lock anew that is over, but not with extend_only_if_locked or its old names" do
      info = manager.lock(name, 10_000)
      manager.unlock(info)
      %i[extend_only_if_locked extend_only_if_life extend_life].each do |option|
        expect(manager.lock(name, 10_000, extend: info, option => true)).to be false
      end
      expect(manager.locked?(name)).to be false
      expect(manager.lock(name, 30_000, extend: info)).to include(value: info[:value])
      expect(manager.valid_lock?(info)).to be true
    end

    it "does not extend another's lock" do
      info = manager.lock(name, 30_000)
      foreign = info.merge(value: "another's")
      expect(manager.lock(name, 60_000, extend: foreign)).to be false
      expect(manager.lock(name, 60_000, extend: foreign, extend_only_if_locked: true)).to be false
      expect(manager.get_remaining_ttl_for_lock(info)).to be <= 30_000
    end
  end

  describe "#lock!" do
    it "returns the block's value" do
      expect(manager.lock!(name, 30_000) { :value }).to eq :value
      expect(manager.locked?(name)).to be false
    end

    it "raises LockError where the lock is held, and needs a block" do
      manager.lock(name, 30_000)
      expect { other.lock!(name, 30_000) { raise "held" } }
        .to raise_error(Redlock::LockError, "failed to acquire lock on '#{name}'")
      expect { manager.lock!(name, 30_000) }.to raise_error("No block passed")
    end

    it "escapes control characters in the name that its error shows" do
      manager.lock("#{name}\n\e", 30_000)
      expect { other.lock!("#{name}\n\e", 30_000) { raise "held" } }.to raise_error("failed to acquire lock on '#{name}\\n\\u{1b}'")
    end
  end

  describe "#unlock" do
    it "releases only the lock of its Hash, and never raises" do
      info = manager.lock(name, 30_000)
      manager.unlock(info.merge(value: "another's"))
      expect(manager.locked?(name)).to be true
      manager.unlock(info)
      expect(manager.locked?(name)).to be false
      manager.unlock(info)
      expect { described_class.new([NOWHERE]).unlock(info) }.not_to raise_error
    end
  end

  describe "queries" do
    it "tell the remaining time of a lock and of a resource" do
      info = manager.lock(name, 30_000)
      foreign = info.merge(value: "another's")
      expect(manager.get_remaining_ttl_for_lock(info)).to be_between(20_000, 30_000)
      expect(manager.get_remaining_ttl_for_lock(foreign)).to be_nil
      expect(other.get_remaining_ttl_for_resource(name)).to be_between(20_000, 30_000)
      expect([manager.valid_lock?(info), manager.valid_lock?(foreign), other.locked?(name)]).to eq [true, false, true]
      manager.unlock(info)
      expect([manager.get_remaining_ttl_for_lock(info), manager.get_remaining_ttl_for_resource(name)]).to eq [nil, nil]
      expect([manager.valid_lock?(info), manager.locked?(name)]).to eq [false, false]
    end

    it "answer nil and false where too few nodes do" do
      nowhere = described_class.new([NOWHERE])
      expect([nowhere.get_remaining_ttl_for_resource(name), nowhere.locked?(name)]).to eq [nil, false]
    end
  end

  describe "errors" do
    it "are LockAcquisitionError with one error for each node that failed, in all calls that take or extend" do
      nowhere = described_class.new([NOWHERE, ELSEWHERE, URLS[0]], retry_count: 1, retry_delay: 1)
      [{}, { extend: { validity: 1, resource: name, value: "x" } }].each do |options|
        expect { nowhere.lock(name, 10_000, options) }.to raise_error(Redlock::LockAcquisitionError) { |error|
          expect(error).to be_a Redlock::LockError
          expect(error.message).to match(/\Afailed to acquire lock on '#{name}': #{NOWHERE}: .*refused.*; #{ELSEWHERE}: .*refused/)
          expect(error.errors.map(&:message)).to include(/#{NOWHERE}.*refused/, /#{ELSEWHERE}.*refused/)
        }
      end
      expect { nowhere.lock!(name, 10_000) { raise "held" } }.to raise_error(Redlock::LockAcquisitionError)
    end

    it "are not raised where a minority fails" do
      some = described_class.new(URLS.first(2) + [NOWHERE])
      expect(some.lock!(name, 30_000) { :two }).to eq :two
    end
  end

  describe "testing_mode" do
    it ":bypass grants every lock and asks no server" do
      described_class.testing_mode = :bypass
      nowhere = described_class.new([NOWHERE])
      info = nowhere.lock(name, 10_000)
      expect(info).to match(resource: name, validity: 10_000, value: be_a(String))
      expect(nowhere.lock(name, 10_000, extend: info)).to include(value: info[:value])
      expect(nowhere.lock!(name, 10_000) { :inside }).to eq :inside
      nowhere.unlock(info)
      expect(keys(name)).to eq 0
    end

    it ":fail grants none" do
      described_class.testing_mode = :fail
      expect(manager.lock(name, 10_000)).to be false
      expect { manager.lock!(name, 10_000) { raise "held" } }.to raise_error(Redlock::LockError)
      described_class.testing_mode = nil
      expect(manager.lock(name, 10_000)).to be_a Hash
    end

    it "is set for one client, before that of the class" do
      manager.testing_mode = :fail
      expect(manager.lock(name, 10_000)).to be false
      expect(other.lock(name, 10_000)).to be_a Hash
      expect([manager.testing_mode, other.testing_mode, described_class.testing_mode]).to eq [:fail, nil, nil]
    end

    it "is there after require \"redlock/testing\" as well" do
      expect(ruby("-e", 'require "redlock/testing"; Redlock::Client.testing_mode = :bypass; p Redlock::Client.testing_mode', &:read))
        .to eq ":bypass\n"
    end

    it "is there although redlock-rb is found first" do
      Dir.mktmpdir do |folder|
        Dir.mkdir("#{folder}/redlock")
        File.write("#{folder}/redlock/testing.rb", 'abort "the other gem"')
        program = '$LOAD_PATH.unshift(ARGV[0]); require "redlock/compat"; require "redlock/testing"; p Redlock::Client.testing_mode'
        expect(ruby("-e", program, folder, &:read)).to eq "nil\n"
      end
    end
  end

  describe "servers" do
    def taken_on(*servers)
      described_class.new(servers).lock!(name, 30_000) { keys(name) }
    end

    let(:ports) { URLS.map { |url| url[/\d+\z/] } }

    it "are URLs" do
      expect(taken_on(*URLS)).to be >= 3
      expect(taken_on("#{URLS[0]}/0")).to eq 1
    end

    it "are hashes as for a Redis client, with names as Symbols or Strings" do
      expect(taken_on({ host: "127.0.0.1", port: ports[0] })).to eq 1
      expect(taken_on({ "host" => "127.0.0.1", "port" => ports[0].to_i, "db" => 0 })).to eq 1
      expect(taken_on({ url: URLS[0] })).to eq 1
      expect(taken_on({ url: URLS[0], db: 3 })).to eq 0
    end

    it "may have IPv6 addresses" do
      silent = Socket.new(:INET6, :STREAM)
      silent.bind(Addrinfo.tcp("::1", 0))
      port = silent.local_address.ip_port
      manager = described_class.new([{ host: "::1", port: port }], retry_count: 0)
      expect { manager.lock(name, 10_000) }.to raise_error(Redlock::LockAcquisitionError, /\[::1\]:#{port}/)
    end
  end

  describe "defaults" do
    it "are those of redlock-rb" do
      expect(described_class::DEFAULT_REDIS_URLS).to eq ["redis://localhost:6379"]
      expect([described_class::DEFAULT_REDIS_HOST, described_class::DEFAULT_REDIS_PORT, default_timeout,
              described_class::DEFAULT_RETRY_COUNT, described_class::DEFAULT_RETRY_DELAY, described_class::DEFAULT_RETRY_JITTER,
              described_class::CLOCK_DRIFT_FACTOR]).to eq ["localhost", "6379", 0.1, 3, 200, 50, 0.01]
      expect(described_class.default_time_source.call).to be_a Integer
    end

    it "follow the environment" do
      host, port = URLS[0].delete_prefix("redis://").split(":")
      script = <<~RUBY
        require "redlock/compat"
        Redlock::Client.send(:remove_const, :DEFAULT_REDIS_TIMEOUT)
        Redlock::Client::DEFAULT_REDIS_TIMEOUT = 2
        puts Redlock::Client::DEFAULT_REDIS_URLS
        p Redlock::Client.new.lock!(#{name.dump}, 10_000) { 7 }
      RUBY
      expect(ruby({ "DEFAULT_REDIS_HOST" => host, "DEFAULT_REDIS_PORT" => port }, "-e", script, &:read)).to eq "#{URLS[0]}\n7\n"
    end

    it "take redis_timeout and time_source" do
      slow = described_class.new(URLS, redis_timeout: 0.2, retry_count: 0)
      eventually { slow.lock(fresh, 10_000) rescue false }
      stopping(3) { expect { slow.lock(fresh, 10_000) }.to raise_error(Redlock::LockAcquisitionError) }
      times = [0, 500]
      timed = described_class.new(URLS, time_source: -> { times.shift })
      info = timed.lock(fresh, 10_000)
      expect(timed.lock(info[:resource], 10_000, extend: info)[:validity]).to eq 10_000 - 500 - 100 - 2
    end
  end
end
