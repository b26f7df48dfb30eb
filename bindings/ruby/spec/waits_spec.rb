# frozen_string_literal: true

require "stringio"
require_relative "spec_helper"

RSpec.describe "What an application hears" do
  let(:log) { StringIO.new }

  before { Redlock::FFI.logger = Logger.new(log) }
  after { Redlock::FFI.logger = nil }

  def while_waiting(client, name, **request)
    thread = Thread.new { client.synchronize(name, **request) { nil } }
    yield
  ensure
    thread.kill.join
  end

  it "a wait for servers that do not answer says so after a moment" do
    client = connect(NOWHERE)
    while_waiting(client, "nightly") { eventually { log.string.match?(/WARN.*waiting for the lock "nightly".*refused/) } }
  end

  it "a wait for another client is no warning" do
    name = fresh
    other = connect(label: "web-3:812").lock!(name, ttl: 30)
    waiter = Thread.new { connect.lock!(name, wait: 60) { :mine } }
    eventually { log.string.match?(/INFO.*held by web-3:812 \(2\d\.\d s left\)/) }
    other.unlock
    expect(waiter.value).to eq :mine
    expect(log.string).not_to include "WARN"
  end

  it "a limited wait for oneself is a warning" do
    name = fresh
    client = connect
    thread = Thread.new { client.synchronize(name) { client.synchronize([fresh, name], wait: 600) { nil } } }
    eventually { log.string.match?(/WARN.*waiting for the lock "#{name}", which the same thread or fiber holds/) }
  ensure
    thread.kill.join
  end

  it "a wait for another thread, for a lease that was passed on, or for one of several permits is not taken for that" do
    client = connect
    busy, passed, permits = names = Array.new(3) { fresh }
    client.lock!(permits, ttl: 600, limit: 2)
    client.synchronize(busy) do
      threads = [-> { client.synchronize(busy) { nil } },
                 -> { client.lock!(passed, ttl: 600) && client.synchronize(passed) { nil } },
                 -> { client.synchronize(permits, limit: 2) { client.synchronize(permits, limit: 2) { nil } } }].map { |wait| Thread.new(&wait) }
      eventually { names.all? { |name| log.string.match?(/INFO.*waiting for the lock "#{name}"/) } }
      threads.each(&:kill).each(&:join)
    end
    expect(log.string).not_to include "for itself"
  ensure
    client.close(release: true, timeout: nil)
  end

  it "a wait for a key that never expires is a warning" do
    name = fresh
    Helpers.ask(URLS.first, "SET", name, "cache")
    while_waiting(connect(URLS.first), name) { eventually { log.string.match?(/WARN.*"#{name}".*never expires/) } }
  end

  it "the loss of many locks takes few lines, while an observer hears of each" do
    node = servers(1)
    lost = []
    observer = Object.new.tap { |inner| inner.define_singleton_method(:lost) { |name, _| lost << name } }
    client = connect(node.urls, observer: observer)
    leases = Array.new(500) { |index| client.lock!("many-#{index}", ttl: 6, auto_extend: true) }
    flush(node.urls)
    eventually(60) { lost.size == 500 && log.string.include?("lock lost") }
    # A closed client has its summary at once.
    client.close(release: true)
    eventually { log.string.match?(/WARN.* more locks were lost/) }
    # The background thread may still be logging a warning that it fetched before the close.
    eventually { log.string.lines.size >= 6 }
    expect(log.string.lines.size).to eq 6
    expect(lost).to match_array leases.map(&:resource)
  end

  it "the loss of a lock says why, also in the log, and comes after a warning" do
    node = servers(1)
    client = connect(node.urls)
    lost = Redlock::FFI::LostError
    expect { client.lock!("a") { |lease| Helpers.ask(node.urls[0], "DEL", "a") && lease.unlock } }.to raise_error(lost, /is missing or taken by another owner on node 1/)
    lease = client.lock!("b", ttl: 6, auto_extend: true)
    node.kill(0)
    eventually(60) { log.string.match?(/WARN.*the lock "b" could not be extended and ends in/) }
    expect(lease).to be_held
    lease.wait_lost
    expect { lease.check! }.to raise_error(lost, /too few nodes have extended it/)
    eventually { log.string.match?(/WARN.*too few nodes have extended it/) }
  end

  it "a stall while one loss is reported does not postpone the next report" do
    lost = Thread::Queue.new
    observer = Object.new
    observer.define_singleton_method(:lost) do |name, _|
      sleep 0.5 if name.start_with?("slow")
      lost << name
    end
    client = connect(observer: observer)
    client.lock!("slow-#{fresh}", ttl: 0.2, wait: nil)
    lost.pop
    client.lock!(fresh, ttl: 0.2, wait: nil)
    expect(seconds { lost.pop }).to be < 8
  end

  it "an inspection has all holders" do
    name = fresh
    client = connect
    leases = [client, connect(label: "reader")].map { |one| one.lock!(name, ttl: 30, shared: true) }
    found = client.inspect_lock(name).holders
    expect(found.map(&:token)).to match_array leases.map(&:token)
    expect(found.map { |holder| [holder.own, holder.label] }).to contain_exactly([true, end_with(":#{Process.pid}")], [false, "reader"])
    leases.each(&:unlock)
  end

  it "Puma does not warn that a thread exists before it forks" do
    connect.synchronize(fresh) do
      eventually { Thread.list.find { |thread| thread.name == "redlock waits" }&.thread_variable_get(:fork_safe) }
    end
  end

  it "a number of milliseconds where seconds are expected is reported once" do
    2.times { connect.lock(fresh, ttl: 10_000) { nil } }
    expect(log.string.scan("ttl: 10000 means 10000 seconds, which is 2.8 hours").size).to eq 1
  end
end

RSpec.describe "The test mode" do
  after { Redlock::FFI.testing_mode = nil }

  let(:client) { Redlock::FFI::Client.new(NOWHERE) }

  it "grants every lock without a server" do
    Redlock::FFI.testing_mode = :bypass
    expect(client.wait_ready).to be client
    expect(client.lock!("a", fence: true) { |lease| client.lock!("a") { lease.check! && lease.fence } }).to be_positive
    lease = client.try_lock("a", ttl: 5)
    expect(lease).to have_attributes(held?: true, remaining: 5.0, resource: "a", token: /\A\h{32}\z/, extend: lease)
    expect(lease.wait_lost(0.01)).to be false
    waiting = Thread.new { lease.wait_lost }
    eventually { waiting.stop? }
    lease.unlock
    expect(waiting.value).to be true
    expect { lease.check! }.to raise_error(Redlock::FFI::LostError)
    expect(client.locked?("a")).to be false
  end

  it "shows who holds a lock, and loses it on demand" do
    Redlock::FFI.testing_mode = :bypass
    lost = Thread::Queue.new
    lose = lambda do
      client.lock!(%w[a b]) do |lease|
        lease.on_lost { |one| lost << one }
        expect(client.inspect_lock("b")).to have_attributes(held?: true, token: lease.token)
        Redlock::FFI.lose_lock("b")
        expect(lost.pop).to be lease
        expect(lease).to have_attributes(lost?: true, held?: false, remaining: 0.0, wait_lost: true)
        lease.check!
      end
    end
    expect(&lose).to raise_error(Redlock::FFI::LostError, /lost/)
    expect { client.lock!("a") { Redlock::FFI.lose_lock("a") } }.to raise_error(Redlock::FFI::LostError)
    expect { Redlock::FFI.lose_lock("a") }.to raise_error(ArgumentError, /nobody holds the lock "a"/)
  end

  it "grants none" do
    Redlock::FFI.testing_mode = :fail
    expect(client.lock("a") { raise "not reached" }).to be_nil
    expect { client.lock!("a") { nil } }.to raise_error(Redlock::FFI::NotAcquiredError)
    expect { Redlock::FFI.testing_mode = :bypas }.to raise_error(ArgumentError, /:bypass/)
  end
end
