# frozen_string_literal: true

require_relative "spec_helper"

RSpec.describe "A client" do
  let(:name) { fresh }
  let(:variables) { %w[REDLOCK_SERVERS REDIS_URL REDLOCK_PASSWORD] }

  around do |example|
    before = ENV.to_h.slice(*variables)
    variables.each { |variable| ENV.delete(variable) }
    example.run
  ensure
    variables.each { |variable| ENV[variable] = before[variable] }
  end

  after { Redlock::FFI.testing_mode = nil }

  it "without arguments reads the environment when it needs a server" do
    client = Redlock::FFI::Client.new
    expect { client.lock(name) }.to raise_error(Redlock::FFI::ConfigError, /set REDLOCK_SERVERS or REDIS_URL/)
    Redlock::FFI.testing_mode = :bypass
    expect(client.lock(name) { :mine }).to be :mine
    Redlock::FFI.testing_mode = nil
    ENV["REDIS_URL"] = PATIENT_URLS[0]
    client.lock!(name) { expect(client.nodes).to eq URLS.first(1) }
    ENV["REDLOCK_SERVERS"] = "'#{URLS[0]}; #{URLS[1]}'"
    ENV["REDLOCK_PASSWORD"] = "s\n"
    expect(Redlock::FFI::Client.new.nodes).to eq URLS.first(2)
    expect { Redlock::FFI::Client.new(nil) }.to raise_error(Redlock::FFI::ConfigError, /no URL/)
  end

  it "takes a lock that is free but granted too late for an error" do
    expect { connect.try_lock(name, ttl: 0.001) { raise "not reached" } }
      .to raise_error(Redlock::FFI::NoQuorumError, /too late for a ttl of 1 ms/)
  end

  describe "with an observer" do
    let(:told) { [] }
    let(:observer) do
      told = self.told
      Object.new.tap do |inner|
        %i[acquired released lost not_acquired].each { |call| inner.define_singleton_method(call) { |*words| told << [call, *words] } }
      end
    end

    it "tells it of locks, and how long they took" do
      other = connect.lock!(name, ttl: 30)
      releasing = Thread.new do
        await_waiter(name)
        sleep 0.25
        other.unlock
      end
      connect(observer: observer).lock!([name, "other"], ttl: 30, wait: nil) { sleep 0.1 }
      releasing.join
      expect(told).to match [[:acquired, "#{name}, other", a_value > 0.2], [:released, "#{name}, other", a_value >= 0.1]]
    end

    it "tells it of a loss while the work goes on" do
      client = connect(observer: observer)
      lease = client.lock!(name, ttl: 1)
      eventually { told.size == 2 }
      expect(told.last).to match [:lost, name, /lost: .* its ttl of 1\.0 s has passed/]
      expect { lease.unlock }.to raise_error(Redlock::FFI::LostError)
      expect { client.lock!(name, ttl: 30) { |mine| client.unlock_token(name, mine.token) } }.to raise_error(Redlock::FFI::LostError)
      expect(told.map(&:first)).to eq %i[acquired lost acquired lost]
    end

    it "tells it once of each call that ends without the lock" do
      client = connect(observer: observer)
      connect.lock!(name, ttl: 30)
      expect(client.lock(name, wait: 0.2)).to be_nil
      expect { Timeout.timeout(0.1) { client.synchronize(name) { nil } } }.to raise_error(Timeout::Error)
      expect { connect(NOWHERE, observer: observer).try_lock(name) }.to raise_error(Redlock::FFI::NoQuorumError)
      expect { client.try_lock(name, ttl: 0) }.to raise_error(Redlock::FFI::InvalidError)
      expect(told).to match [[:not_acquired, name, a_value >= 0.19, /is held/], [:not_acquired, name, anything, /expired|interrupted/],
                             [:not_acquired, name, anything, /refused/]]
    end

    it "goes on if the observer fails, and refuses what is none" do
      log = StringIO.new
      Redlock::FFI.logger = Logger.new(log)
      broken = Object.new.tap { |inner| inner.define_singleton_method(:acquired) { |*| raise "no collector" } }
      expect(connect(observer: broken).lock!(name) { :done }).to be :done
      expect(log.string).to include "no collector"
      expect { connect(observer: Object.new) }.to raise_error(ArgumentError, /acquired, released, lost/)
    ensure
      Redlock::FFI.logger = nil
    end
  end
end
