# frozen_string_literal: true

require_relative "spec_helper"

RSpec.describe "Kinds of locks" do
  let(:client) { connect }
  let(:other) { connect }
  let(:name) { fresh }

  describe "several names" do
    let(:names) { ["#{name}-b", "#{name}-a"] }

    it "are shown by their lease, and released by what it returns when it is detached" do
      client.lock!(names, ttl: 30) { |lease| expect(lease).to have_attributes(resources: names, resource: names[0], inspect: /-b", ".*-a"/) }
      resource, token = client.lock!(names, ttl: 30, fence: true).detach
      other.unlock_token(resource, token)
      expect(other.lock(names) { :both }).to eq :both
    end

    it "are refused if there are none or one of them is none" do
      expect { client.lock([]) }.to raise_error(ArgumentError, /empty/)
      expect { client.lock([name, nil]) }.to raise_error(TypeError)
      expect { client.lock((1..31).map(&:to_s)) }.to raise_error(Redlock::FFI::InvalidError, "31 names are too many")
    end

    it "can be locked again by their holder" do
      client.reentrant(names, wait: 0).synchronize { expect(client.reentrant(names.reverse, wait: 0).synchronize { :again }).to eq :again }
    end
  end

  it "a minimum hold time counts for max_ttl" do
    expect { connect(max_ttl: 60).lock(name, min_hold: 61) }.to raise_error(Redlock::FFI::InvalidError, /max_ttl/)
  end

  it "a lock whose block never began does not use up the interval" do
    observer = Class.new { def acquired(*) = raise(Interrupt) }.new
    expect { connect(observer: observer).lock!(name, ttl: 60, min_hold: 60) { raise "not reached" } }.to raise_error(Interrupt)
    expect(other.lock!(name, ttl: 60, min_hold: 60, wait: 30) { :free }).to eq :free
  end

  it "are known to the test mode" do
    Redlock::FFI.testing_mode = :bypass
    nowhere = Redlock::FFI::Client.new(NOWHERE)
    kinds = [{ shared: true }, { limit: 3 }, { min_hold: 50 }]
    expect(kinds.map { |kind| nowhere.lock!(name, **kind, &:resources) }).to eq [[name]] * 3
    expect(nowhere.lock!([name, "b"], &:resources)).to eq [name, "b"]
    expect { nowhere.lock(name, limt: 3) }.to raise_error(ArgumentError, /limt/)
  ensure
    Redlock::FFI.testing_mode = nil
  end

  it "a read lock passes a waiting writer only inside a block that reads all its names" do
    single = connect(URLS.first)
    writer = single.synchronize(name, shared: true) do
      waiting = Thread.new { single.synchronize(name) { :written } }
      eventually { keys("#{name}:redlock-queue:a-writer-waiting").positive? }
      expect(single.try_lock(name, shared: true) { :nested }).to eq :nested
      expect(single.try_lock([name, fresh], shared: true) { :wider }).to be_nil
      expect(Thread.new { single.try_lock(name, shared: true) { :stranger } }.value).to be_nil
      waiting
    end
    expect(writer.value).to eq :written
  end

  it "a forced unlock removes a foreign value only with any_token" do
    single = connect(URLS.first)
    Helpers.ask(URLS.first, "SET", name, '{"total": 120}')
    expect { single.force_unlock(name) }.to raise_error(Redlock::FFI::ConfigError, /any_token/)
    expect { single.force_unlock(name, any_token: "false") }.to raise_error(ArgumentError, /true or false/)
    expect(single.force_unlock(name, any_token: true)).to eq 1
  end

  it "a name cannot disturb the log" do
    log = capture_log
    client.lead("#{name}\u202E\u2028\u0085\u009B\x7F") { nil }
    expect(log.string).to include("leading \"#{name}").and be_ascii_only
    expect(log.string).not_to include("\x7F")
  end
end
