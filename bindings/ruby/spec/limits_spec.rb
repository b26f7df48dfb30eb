# frozen_string_literal: true

require "async"
require_relative "slow_proxy"
require_relative "spec_helper"
require "redlock/compat"

RSpec.describe "With the default timeouts and a slow server" do
  let(:proxy) { SlowProxy.new }
  let(:client) { Redlock::FFI::Client.new(proxy.url).wait_ready }
  let(:name) { "limits-#{rand(1 << 60)}" }
  # A patient call would outlast this pause.
  let(:pause_ms) { 900 }

  # A close gives up on a silent server only a moment after the pause. Its timeout helps only if a lock was granted.
  after do
    proxy.pause(0)
    client.wait_ready.close(timeout: 15)
  end

  def now_ms = Process.clock_gettime(Process::CLOCK_MONOTONIC, :millisecond)

  def stall
    @begun_ms = now_ms
    proxy.pause(pause_ms)
  end

  # Returns whether Timeout has ended the block during the pause.
  def ends_early?(&block)
    client
    expect(&block).to raise_error(Timeout::Error)
    now_ms - @begun_ms < pause_ms
  end

  def stalled(&block) = stall && Timeout.timeout(0.05, &block)
  def await_release = eventually { keys(name, URLS.take(1)).zero? }

  # Only the release can discover this loss.
  def lose_and_break(locks) = locks.lock!(name, ttl: 600) { break Helpers.ask(URLS.first, "DEL", name) }

  it "Timeout ends a single attempt" do
    expect(ends_early? { stalled { client.try_lock(name) } }).to be true
  end

  it "Timeout ends an inspection" do
    expect(ends_early? { stalled { client.locked?(name) } }).to be true
  end

  it "Timeout ends the wait for a release, which goes on" do
    lease = client.lock!(name, ttl: 600)
    expect(ends_early? { stalled { lease.unlock } }).to be true
    await_release
  end

  it "a block that Timeout has ended waits only briefly for its release" do
    expect(ends_early? { client.synchronize(name, ttl: 600) { stalled { sleep } } }).to be true
    await_release
  end

  it "so does a block that is ended by `throw`, as older versions of Timeout do" do
    log = capture_log
    catch { |tag| client.synchronize(name, ttl: 600) { stall && throw(tag) } }
    expect(now_ms - @begun_ms).to be < pause_ms
    expect(log.string).to match(/WARN.*not confirmed yet.*#{name}/)
    await_release
  end

  it "so does a block in a fiber" do
    expect(Async { ends_early? { client.synchronize(name, ttl: 600) { stall && raise(Timeout::Error) } } }.wait).to be true
    await_release
  end

  it "a block that is left early still reports a loss" do
    allow(Redlock::FFI.const_get(:C)).to receive(:release_grace_ms).and_return(60_000)
    expect { lose_and_break(client) }.to raise_error(Redlock::FFI::LostError)
  end

  it "so does one in a fiber" do
    allow(Redlock::FFI.const_get(:C)).to receive(:release_grace_ms).and_return(60_000)
    Async { expect { lose_and_break(client) }.to raise_error(Redlock::FFI::LostError) }.wait
  end

  it "an expired lock is reported although the server does not answer" do
    expect { client.lock!(name, ttl: 1, auto_extend: false) { |lease| break lease.wait_lost && stall } }.to raise_error(Redlock::FFI::LostError)
  end

  # Each of these threads keeps the GVL for 100 ms at a time, which is all the time that the release gets.
  it "the time that busy threads take does not count against a release" do
    direct = Redlock::FFI::Client.new(URLS.first).wait_ready
    busy = Array.new(2) { Thread.new { loop { nil } } }
    3.times { expect { lose_and_break(direct) }.to raise_error(Redlock::FFI::LostError) }
    Async { expect { lose_and_break(direct) }.to raise_error(Redlock::FFI::LostError) }.wait
  ensure
    busy&.each(&:kill)
    direct&.close
  end

  it "a block that is left early starts no thread" do
    client.lock!(name) do
      expect(Thread).not_to receive(:new)
      break
    end
    await_release
  end

  it "a timeout of 0 in a URL counts as none" do
    unset = Redlock::FFI::Client.new("#{proxy.url}?read_timeout=0").wait_ready
    expect(ends_early? { unset.synchronize(name) { stall && raise(Timeout::Error) } }).to be true
  ensure
    unset&.close(timeout: 15)
  end

  it "a release keeps an explicit timeout" do
    exact = Redlock::FFI::Client.new("#{proxy.url}?timeout=4s")
    expect(ends_early? { exact.synchronize(name) { stalled { sleep } } }).to be false
  ensure
    exact&.close
  end

  it "the interface of redlock-rb locks on a distant server" do
    expect(Redlock::Client.new([SlowProxy.new(150).url], retry_count: 0).lock(name, 10_000)).to include(resource: name)
  end
end
