# frozen_string_literal: true

require_relative "spec_helper"

# Waits that are interrupted from outside leave no key behind. Locks last 10 minutes here, so a key that is gone was
# released.
RSpec.describe "Interrupted waits" do
  let(:name) { fresh }
  let(:client) { connect(node_timeout: 60, stall_timeout: 60) }

  # Garbage collection must not release any leases.
  around do |example|
    GC.disable
    example.run
  ensure
    GC.enable
  end

  # The method in which a waiter blocks.
  let(:place) { "lock_request" }

  def waiter(&block)
    thread = Thread.new do
      Thread.current.report_on_exception = false
      block.call
    end
    await_blocking(thread, place)
    thread
  end

  ways = {
    "Timeout.timeout" => lambda do |wait, _spec|
      -> { Timeout.timeout(0.3) { wait.call } }
    end,
    "Thread#kill" => lambda do |wait, spec|
      lambda do
        thread = spec.waiter(&wait)
        thread.kill.join(Helpers::SOON) or raise "still waits"
        raise "killed" unless thread.value
      end
    end,
    "Thread#raise" => lambda do |wait, spec|
      lambda do
        thread = spec.waiter(&wait)
        thread.raise("enough")
        thread.join(Helpers::SOON) or raise "still waits"
      end
    end
  }
  messages = { "Timeout.timeout" => "execution expired", "Thread#kill" => "killed", "Thread#raise" => "enough" }

  ways.each do |way, make|
    it "end by #{way} while somebody else holds the lock" do
      other = connect.lock(name, ttl: 600)
      taken = seconds do
        expect(&make.call(-> { client.lock(name, ttl: 600, wait: nil) { raise "held" } }, self))
          .to raise_error(messages[way])
      end
      expect(taken).to be < Helpers::SOON
      other.unlock
      expect_no_key(name)
      expect(client.try_lock(name, ttl: 600) { :free }).to eq :free
    end

    it "end by #{way} while the nodes do not answer" do
      client.wait_ready
      stopping(3) do
        taken = seconds do
          expect(&make.call(-> { client.lock(name, ttl: 600, wait: nil) { raise "held" } }, self))
            .to raise_error(messages[way])
        end
        expect(taken).to be < Helpers::SOON
      end
      expect_no_key(name)
    end

    context "in a block" do
      let(:place) { "sleep" }

      it "end by #{way}, which releases the lock" do
        expect(&make.call(-> { client.lock(name, ttl: 600) { sleep } }, self)).to raise_error(messages[way])
        expect_no_key(name)
      end
    end
  end

  # The exception is pending before the call starts. The first blocking operation raises it, which is the call of the C
  # function.
  def with_pending_exception(&block)
    ready = false
    thread = Thread.new do
      Thread.current.report_on_exception = false
      Thread.handle_interrupt(RuntimeError => :on_blocking) do
        ready = true
        nil until Thread.pending_interrupt?
        block.call
      end
    end
    Thread.pass until ready
    thread.raise("pending")
    expect { thread.join }.to raise_error("pending")
  end

  it "release all the same where the exception was pending before the release began" do
    lease = client.lock(name, ttl: 600)
    with_pending_exception { lease.unlock }
    expect(lease).to be_released
    expect_no_key(name)
    expect { with_pending_exception { client.lock(name, ttl: 600) } }.not_to raise_error
    expect_no_key(name)
  end

  it "release by token all the same where the exception was pending before the release began" do
    _, token = client.lock(name, ttl: 600).detach
    with_pending_exception { client.unlock_token(name, token) }
    expect_no_key(name)
  end

  it "raise nothing in a section that defers exceptions, which then runs to its end" do
    reached = []
    thread = Thread.new do
      Thread.current.report_on_exception = false
      Thread.handle_interrupt(RuntimeError => :never) do
        reached << :section
        nil until Thread.pending_interrupt?
        lease = client.lock!(name, ttl: 600)
        reached << :locked
        lease.unlock
        reached << :released
        client.lock!(name, ttl: 600) { reached << :block }
        reached << :end
      end
    end
    Thread.pass until reached.any?
    thread.raise("deferred")
    expect { thread.join }.to raise_error("deferred")
    expect(reached).to eq %i[section locked released block end]
    expect_no_key(name)
  end

  it "release a block's lock where the exception arrives at its end" do
    ready = false
    thread = Thread.new do
      Thread.current.report_on_exception = false
      Thread.handle_interrupt(RuntimeError => :on_blocking) do
        client.lock(name, ttl: 600) do
          ready = true
          nil until Thread.pending_interrupt?
        end
      end
    end
    Thread.pass until ready
    thread.raise("at the end")
    expect { thread.join }.to raise_error("at the end")
    expect_no_key(name)
  end

  it "release all the same where the release is interrupted because nodes do not answer" do
    lease = connect(node_timeout: 2.5).lock(name, ttl: 600)
    # A release waits at most for its node timeout, and is not cut short.
    taken = seconds do
      stopping(3) { expect { Timeout.timeout(0.3) { lease.unlock } }.to raise_error(Timeout::Error) }
    end
    expect(taken).to be < Helpers::SOON
    expect(lease).to be_released
    expect_no_key(name)
  end

  it "go on after a signal whose handler returns" do
    handled = Queue.new
    before = trap(:USR2) { handled << true }
    other = connect.lock(name, ttl: 600)
    thread = waiter { client.lock(name, ttl: 600, wait: nil) { :mine } }
    5.times { Process.kill(:USR2, Process.pid); handled.pop }
    expect(thread).to be_alive
    other.unlock
    expect(thread.value).to eq :mine
  ensure
    trap(:USR2, before || "DEFAULT")
  end

  it "keep their turn after signals whose handler returns" do
    other = connect.lock(name, ttl: 600)
    handled = 0
    before = trap(:USR2) { handled += 1 }
    order = []
    rival = Thread.new do
      sleep 0.01 until Thread.list.any? { |thread| thread.name == "redlock call" }
      # That thread looks blocked before it has reached the library, so wait for its place in the queue. The round trip
      # lets the nodes first remove the place that the main thread has given up.
      client.inspect_lock(name)
      await_waiter(name)
      second = waiter { client.lock(name, ttl: 600, wait: nil) { order << :second } }
      Process.kill(:USR2, Process.pid) && sleep(0.02) while handled < 5
      other.unlock
      second.join
    end
    client.synchronize(name, ttl: 600, wait: 30) { order << :first }
    rival.join
    expect(order).to eq %i[first second]
  ensure
    rival&.kill
    trap(:USR2, before || "DEFAULT")
  end

  it "leave no thread behind whose signals are blocked" do
    other = connect.lock(name, ttl: 600)
    script = <<~RUBY
      #{WITH_CLIENT}
      $stdout.sync = true
      # The watcher starts during the wait, and ends after it. Ruby then reuses the native threads.
      client.lock!(#{name.dump}, wait: nil) { nil }
      sleep 0.05 until Thread.list.one?
      masks = Array.new(4) { Thread.new { sleep(0.1) && File.read("/proc/thread-self/status")[/SigBlk:\\s+(\\h+)/, 1].hex } }
      puts masks.map(&:value).count { |mask| mask[Signal.list["TERM"] - 1] == 1 }
    RUBY
    ruby("-e", script) do |io|
      await_waiter(name)
      sleep 0.5
      other.unlock
      expect(io.read).to eq "0\n"
    end
  end

  it "fail with the backtrace of the caller, although another thread has waited" do
    connect.lock(name, ttl: 600) do
      expect { client.synchronize(name, wait: 0.5) { nil } }
        .to raise_error(Redlock::FFI::NotAcquiredError) { |error| expect(error.backtrace.join).to include __FILE__ }
    end
  end

  it "end by Ctrl-C, and the process with them" do
    other = connect.lock(name, ttl: 600)
    script = <<~RUBY
      #{WITH_CLIENT}
      $stdout.sync = true
      puts "waiting"
      begin
        client.lock(#{name.dump}, ttl: 600, wait: nil) { puts "held" }
      rescue Interrupt
        puts "interrupted"
      end
    RUBY
    taken = nil
    ruby("-e", script) do |io|
      expect(io.gets).to eq "waiting\n"
      await_waiter(name)
      Process.kill(:INT, io.pid)
      taken = seconds { expect(Timeout.timeout(Helpers::SOON) { io.read }).to eq "interrupted\n" }
    end
    expect(taken).to be < Helpers::SOON
    other.unlock
    expect_no_key(name)
  end

  it "let other threads count on: the GVL is released" do
    other = connect.lock(name, ttl: 600)
    waiters = Array.new(16) { waiter { client.lock(name, ttl: 600, wait: nil) { :mine } } }
    count = 0
    counter = Thread.new { count += 1 while count < 1_000_000 }
    expect(counter.join(Helpers::SOON)).to be counter
    expect(waiters).to all(be_alive)
    other.unlock
    expect(waiters.map(&:value)).to all(eq(:mine))
  end
end
