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

  after { client.close }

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
    catch { |tag| client.synchronize(name, ttl: 600) { stall && throw(tag) } }
    expect(now_ms - @begun_ms).to be < pause_ms
    await_release
  end

  it "so does a block in a fiber" do
    expect(Async { ends_early? { client.synchronize(name, ttl: 600) { stall && raise(Timeout::Error) } } }.wait).to be true
    await_release
  end

  it "a block that is left early still reports a loss" do
    allow(Redlock::FFI.const_get(:Grace)).to receive(:of).and_return(60.0)
    expect { client.lock!(name) { break Helpers.ask(URLS.first, "DEL", name) } }.to raise_error(Redlock::FFI::LostError)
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
