# frozen_string_literal: true

require "async"
require_relative "spec_helper"

RSpec.describe "A wait for the caller's own lock" do
  let(:client) { connect(URLS.first) }
  let(:name) { fresh }

  def expect_deadlock(&) = expect(&).to(raise_error(ThreadError, /deadlock.*"#{name}".*Client#reentrant/))

  context "that can never end" do
    it "is refused in a nested block, which frees the lock" do
      expect_deadlock { client.synchronize(name) { client.synchronize([fresh, name.to_sym]) { nil } } }
      expect(client.try_lock(name) { :free }).to eq :free
    end

    it "is refused with another client for the same servers" do
      expect_deadlock { client.synchronize(name) { connect(URLS.first).lock(name, wait: nil) } }
    end

    it "is refused for a reader that wants to write, and for a writer that wants to read" do
      [true, false].each do |shared|
        expect_deadlock { client.synchronize(name, shared: shared) { client.synchronize(name, shared: !shared) { nil } } }
      end
    end

    it "is refused if it would stop the thread of a suspended block" do
      suspended = Fiber.new { client.synchronize(name) { Fiber.yield } }.tap(&:resume)
      expect_deadlock { client.synchronize(name) { nil } }
      suspended.resume
    end

    it "is refused in the same fiber under a scheduler" do
      Sync { client.synchronize(name) { expect_deadlock { client.synchronize(name) { nil } } } }
    end
  end

  context "that can end" do
    it "ends with its time limit or its retries" do
      client.synchronize(name) do
        expect([client.lock(name, wait: 0.1), client.lock(name, wait: nil, retries: 1)]).to eq [nil, nil]
        expect(connect(URLS.first, retry_count: 1).lock(name, wait: nil)).to be_nil
      end
    end

    it "gets a lock that the block has released, or that expires" do
      client.synchronize(name) { |lease| lease.unlock || client.synchronize(name) { nil } }
      [{ auto_extend: false }, { max_hold: 1 }].each do |request|
        entered = false
        expect { client.synchronize(name, ttl: 1, **request) { client.synchronize(name) { entered = true } } }
          .to raise_error(Redlock::FFI::LostError)
        expect(entered).to be true
      end
    end

    it "gets a lock whose key was just deleted" do
      rival = connect(URLS.first)
      entered = false
      expect { client.synchronize(name) { rival.force_unlock(name) && rival.synchronize(name) { entered = true } } }
        .to raise_error(Redlock::FFI::LostError)
      expect(entered).to be true
    end

    it "gets a lock that the block does not exclude" do
      [{ shared: true }, { limit: 2 }].each do |kind|
        expect(client.synchronize(name, **kind) { client.synchronize(name, **kind) { :inner } }).to eq :inner
      end
      [connect(URLS.first, key_prefix: "other:"), connect(URLS.last)].each do |other|
        expect(client.synchronize(name) { other.synchronize(name) { :inner } }).to eq :inner
      end
    end

    it "gets a lock whose lease another thread releases" do
      lease = connect(URLS.first).lock!(name)
      releasing = Thread.new { await_waiter(name) || lease.unlock }
      expect(client.synchronize(name) { :next }).to eq :next
      releasing.join
    end

    it "gets a lock that another fiber holds under a scheduler" do
      values = Sync { |task| Array.new(2) { task.async { client.synchronize(name) { sleep(0.05) && :done } } }.map(&:wait) }
      expect(values).to eq %i[done done]
    end
  end
end
