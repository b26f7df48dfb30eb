# frozen_string_literal: true

require_relative "spec_helper"
require "async"

RSpec.describe "Fibers under a scheduler" do
  let(:client) { connect }
  let(:name) { fresh }

  def async(&block) = Async(&block).wait
  def without_scheduler(&block) = Fiber.new(blocking: true, &block).resume

  [false, true].each do |auto_extend|
    it "wait by the thousand for a few locks, in one thread, with auto_extend: #{auto_extend}" do
      inside = Hash.new(0)
      most = turns = 0
      threads = Thread.list.size
      async do |task|
        Array.new(1_000) do |index|
          task.async do
            client.lock!("#{name}-#{index % 20}", ttl: 60, wait: 60, auto_extend: auto_extend) do
              most = [most, inside[index % 20] += 1].max
              task.sleep(0) if (index % 3).zero?
              turns += 1
              inside[index % 20] -= 1
            end
          end
        end.tap { expect(Thread.list.size).to be <= threads + 1 }.each(&:wait)
        expect(Thread.list.size).to be <= threads + 1
      end
      expect([most, turns]).to eq [1, 1_000]
      20.times { |index| expect_no_key("#{name}-#{index}") }
    end
  end

  it "keep their places in the queue, and acquire and extend their locks, while the scheduler is busy" do
    # With several nodes, a client that is still connecting can join the queue on the wrong one, and be overtaken.
    node = URLS.take(1)
    held = connect(node).lock!(name, ttl: 600)
    order = []
    async do |task|
      waiter = task.async { connect(node).synchronize(name, ttl: 3) { |lease| order << :fiber if lease.check! } }
      await_waiter(name)
      rival = Thread.new { connect(node).synchronize(name) { order << :rival } }
      without_scheduler do
        # Each of these outlasts both the TTL and a place that nobody renews.
        sleep 4
        held.unlock
        sleep 4
      end
      waiter.wait
      rival.join
    end
    expect(order).to eq %i[fiber rival]
  end

  it "hear of a loss long before the first extension, although none of them waits for anything" do
    async do
      expect do
        client.synchronize(name, ttl: 600) do |lease|
          URLS.each { |url| Helpers.ask(url, "DEL", name) }
          eventually { lease.lost? }
        end
      end.to raise_error(Redlock::FFI::LostError)
    end
  end

  it "keep extending a lease after another call has failed and the scheduler has ended" do
    lease = async do |task|
      client.lock!(name, ttl: 3, auto_extend: true).tap do
        expect { task.with_timeout(0.05) { client.synchronize(name) { nil } } }.to raise_error(Async::TimeoutError)
      end
    end
    sleep 4
    expect { lease.unlock }.not_to raise_error
  end

  it "let others run while they wait" do
    other = connect.lock(name, ttl: 60)
    ticks = 0
    async do |task|
      waiter = task.async { client.lock(name, ttl: 60, wait: 30) { :mine } }
      20.times { task.sleep(0.01); ticks += 1 }
      other.unlock
      expect(waiter.wait).to eq :mine
    end
    expect(ticks).to eq 20
  end

  it "count the holders that force_unlock removes" do
    client.wait_ready
    client.lock(name, ttl: 30).detach
    counts = nil
    async { counts = Array.new(2) { client.force_unlock(name) } }
    expect(counts).to eq [1, 0]
  end

  it "do everything that threads do" do
    async do
      client.wait_ready
      lease = client.lock(name, ttl: 5, fence: true)
      expect(lease.fence).to be_positive
      expect(lease.extend(60).remaining).to be > 50
      expect(client.inspect_lock(name).token).to eq lease.token
      expect(client.try_lock(name)).to be_nil
      expect { client.lock!(name, wait: 0.05) }.to raise_error(Redlock::FFI::NotAcquiredError) { |e| expect(e.nodes.size).to eq 5 }
      client.extend_token(name, lease.token, 30)
      expect(lease.wait_lost(0.05)).to be false
      lease.unlock
      client.lock(name, ttl: 3, auto_extend: true) { |inner| sleep 3.2; inner.check! }
      token = client.lock(name, ttl: 30).detach[1]
      client.unlock_token(name, token)
      expect(client.locked?(name)).to be false
      expect { client.unlock_token(name, token) }.to raise_error(Redlock::FFI::LostError)
      expect(client.reentrant(name).then { |lock| lock.synchronize { lock.synchronize { lock.depth } } }).to eq 2
    end
  end

  it "leave no key when they are stopped or run out of time" do
    other = connect.lock(name, ttl: 600)
    async do |task|
      expect { task.with_timeout(0.1) { client.lock(name, ttl: 600, wait: nil) } }.to raise_error(Async::TimeoutError)
      waiters = Array.new(50) { task.async { client.lock(name, ttl: 600, wait: nil) { raise "held" } } }
      task.sleep(0.1)
      waiters.each(&:stop)
    end
    other.unlock
    expect_no_key(name)
  end

  # A fiber can be stopped only where it yields to the scheduler.
  it "leave no key, wherever they are stopped" do
    stop = Class.new(StandardError)
    [false, true].each do |auto_extend|
      (1..).each do |moment|
        seen = 0
        trace = nil
        async do
          fiber = Fiber.current
          trace = TracePoint.new(:c_call, :c_return) do |point|
            raise stop if Fiber.current == fiber && point.method_id == :pop && (seen += 1) == moment
          end
          trace.enable { client.lock!(name, ttl: 600, wait: 20, auto_extend: auto_extend) { nil } }
        rescue stop
          nil
        end
        expect_no_key(name)
        break expect(moment).to be > 4 if seen < moment
      end
    end
  end

  it "end their waits when the client is closed under a block" do
    async do |task|
      expect do
        client.synchronize(name) do
          waiters = [false, true].map { |extends| task.async { client.lock(name, wait: nil, auto_extend: extends) rescue $! } }
          client.close
          expect(waiters.map(&:wait)).to all(be_a(Redlock::FFI::ClosedError))
        end
      end.to raise_error(Redlock::FFI::ClosedError)
    end
    expect_no_key(name)
  end

  it "may release a lease after another task's close" do
    async do |task|
      lease = client.lock!(name, ttl: 600, auto_extend: true)
      task.async { client.close(timeout: nil) }.wait
      expect(lease).to be_lost
      expect { lease.unlock }.not_to raise_error
    end
    expect_no_key(name)
  end

  it "close their client and release its locks although the process has no thread left" do
    lease = client.lock!(name, ttl: 600, auto_extend: true)
    allow(Thread).to receive(:new).and_raise(ThreadError)
    async { client.close(release: true, timeout: Helpers::SOON) }
    expect(lease).to be_lost
    expect_no_key(name)
  end

  it "let others run while the client is closed" do
    hasty, patient = Array.new(2) { connect(node_timeout: 60, stall_timeout: 60) }
    async do |task|
      [hasty, patient].each { |one| one.lock(fresh, ttl: 60) }
      stopping(3) do
        expect { hasty.close(release: true, timeout: 0.1) }.to raise_error(Redlock::FFI::UnknownError)
        # The nodes confirm the release only if this task runs.
        task.async do |resuming|
          resuming.sleep(0.05)
          PIDS.each { |pid| Process.kill(:CONT, pid) }
        end
        expect { patient.close(release: true, timeout: Helpers::SOON) }.not_to raise_error
      end
    end
  end

  it "go on waiting when the task that began to wait first is stopped" do
    other = connect.lock(name, ttl: 600)
    async do |task|
      waiters = Array.new(4) { task.async { client.lock!(name, ttl: 60, wait: 30) { :mine } } }
      task.sleep(0.1)
      waiters.shift(2).each(&:stop)
      other.unlock
      expect(task.with_timeout(Helpers::SOON) { waiters.map(&:wait) }).to eq %i[mine mine]
    end
  end

  it "may wait for their children under a lock for which another task waits" do
    held = connect.lock!(name, ttl: 600)
    async do |parent|
      workers = Array.new(3) do
        parent.async do |task|
          client.synchronize(name, wait: Helpers::SOON) do
            task.async { sleep 0.01 }
            task.children.each(&:wait)
            :done
          end
        end
      end
      held.unlock
      expect(workers.map(&:wait)).to eq %i[done done done]
    end
  end

  it "go on waiting when a task is stopped just as the first wait ends" do
    names = Array.new(3) { fresh }
    other = connect
    held = names.map { |one| other.lock!(one, ttl: 600) }
    async do |task|
      last = nil
      first = task.async { client.lock!(names[0], ttl: 600, wait: nil).tap { last.stop } }
      middle, last = names.drop(1).map { |one| task.async { client.lock!(one, ttl: 600, wait: nil) } }
      held[0].unlock
      first.wait
      held[1].unlock
      expect(task.with_timeout(Helpers::SOON) { middle.wait }.resource).to eq names[1]
    end
  end

  it "may take and release a lock in a signal handler that interrupts them" do
    result = Thread::Queue.new
    client.wait_ready
    lock_name = name
    previous = trap(:USR1) { result << (client.synchronize(lock_name) { :done } rescue $!) }
    async { Process.kill(:USR1, Process.pid) }
    expect(result.pop).to eq :done
    expect_no_key(name)
  ensure
    trap(:USR1, previous)
  end

  it "release all the same where the release is stopped because nodes do not answer" do
    patient = connect(node_timeout: 60, stall_timeout: 60)
    async do |task|
      lease = patient.lock(name, ttl: 600)
      stopping(3) { expect { task.with_timeout(0.3) { lease.unlock } }.to raise_error(Async::TimeoutError) }
      expect(lease).to be_released
    end
    expect_no_key(name)
  end

  { "by its lease" => ->(_, lease) { lease.unlock },
    "by its token" => ->(client, lease) { client.unlock_token(*lease.detach) } }.each do |way, release|
    it "leave a failed release to the library, which repeats it although no fiber waits: #{way}" do
      node = servers(1)
      url = node.urls.first
      alone = connect(node.urls).wait_ready(Helpers::SOON)
      async do
        lease = alone.lock!(name, ttl: 600)
        Helpers.ask(url, "CONFIG", "SET", "min-replicas-to-write", "1")
        expect { release.call(alone, lease) }.to raise_error(Redlock::FFI::NoQuorumError)
      end
      expect(keys(name, node.urls)).to eq 1
      Helpers.ask(url, "CONFIG", "SET", "min-replicas-to-write", "0")
      eventually { keys(name, node.urls).zero? }
    end
  end

  it "share a client with threads and with the schedulers of other threads" do
    count = 0
    mutex = Mutex.new
    work = ->(task) { Array.new(20) { task.async { client.lock!(name, ttl: 60, wait: 60) { mutex.synchronize { count += 1 } } } }.each(&:wait) }
    threads = Array.new(3) { Thread.new { Async { |task| work.call(task) }.wait } } +
              Array.new(3) { Thread.new { 20.times { client.lock!(name, ttl: 60, wait: 60) { mutex.synchronize { count += 1 } } } } }
    threads.each(&:join)
    expect(count).to eq 120
  end

  it "never get each other's results while a debugger traces C calls" do
    handle = Redlock::FFI.const_get(:Handle)
    trace = TracePoint.new(:c_return) { sleep 0.001 }
    trace.enable
    tags = Array.new(4) { Thread.new { Array.new(20) { handle.next_tag } } }.flat_map(&:value)
    trace.disable
    expect(tags.uniq.size).to eq 80
  ensure
    trace&.disable
  end

  it "end with an error when too few nodes answer" do
    nowhere = connect([NOWHERE])
    async { expect { nowhere.lock(name, wait: 0) }.to raise_error(Redlock::FFI::NoQuorumError) }
  end
end
