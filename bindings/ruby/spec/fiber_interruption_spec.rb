# frozen_string_literal: true

require_relative "spec_helper"
require "async"

RSpec.describe "Fibers that are interrupted" do
  let(:client) { connect(URLS.first).wait_ready(Helpers::SOON) }
  let(:name) { fresh }

  # A key that is gone was released by the code under test, and not by a finalizer.
  around do |example|
    GC.disable
    example.run
  ensure
    GC.enable
  end

  def in_gem?(point) = point.path.include?("lib/redlock/ffi")

  # Returns how often the block has switched fibers, by whether an interrupt mask of the gem was in effect.
  def count_switches(&block)
    thread = Thread.current
    masks = 0
    switches = { masked: 0, unmasked: 0 }
    trace = TracePoint.new(:c_call, :c_return, :fiber_switch) do |point|
      next unless Thread.current == thread

      if point.event == :fiber_switch
        switches[masks.zero? ? :unmasked : :masked] += 1
      elsif point.method_id == :handle_interrupt && in_gem?(point)
        masks += point.event == :c_call ? 1 : -1
      end
    end
    trace.enable(&block)
    switches
  end

  it "never switch under an interrupt mask, even if their observer waits" do
    observer = Object.new
    %i[acquired released not_acquired].each { |call| observer.define_singleton_method(call) { |*| sleep 0.001 } }
    observed = connect(observer: observer)
    switches = count_switches do
      Sync do
        observed.synchronize(name) { observed.try_lock(name) }
        %i[unlock unlock_nowait detach].each { |ending| observed.lock!(fresh).public_send(ending) }
      end
    end
    expect(switches).to match(masked: 0, unmasked: be > 10)
  end

  it "never switch under an interrupt mask, even if the logger waits" do
    Redlock::FFI.const_get(:Seconds).instance_variable_set(:@has_warned, false)
    expect(Redlock::FFI.logger).to receive(:warn).with(/means 5000 seconds/) { sleep 0.001 }
    expect(count_switches { Sync { client.synchronize(name, ttl: 5_000) { nil } } }).to match(masked: 0, unmasked: be_positive)
  end

  it "leave no key if they run out of time and are stopped too, while the schedulers of other threads use their client" do
    names = Array.new(4) { fresh }
    locks = client
    round = lambda do |parent|
      tasks = Array.new(20) do
        parent.async do |task|
          task.with_timeout(rand * 0.05) { locks.synchronize(names.sample, ttl: 600) { sleep 0.001 } }
        rescue Async::TimeoutError
          nil
        end
      end
      sleep rand * 0.03
      tasks.sample(10).each(&:stop)
    end
    Array.new(3) { Thread.new { 40.times { Sync(&round) } } }.each(&:join)
    names.each { |one| expect_no_key(one) }
  end

  it "go on waiting when the first and the last of them are stopped together" do
    held = connect.lock!(name, ttl: 600)
    locks = client
    Sync do |task|
      first, middle, last = Array.new(3) { task.async { locks.lock!(name, ttl: 600, wait: nil) } }
      [first, last].each(&:stop)
      held.unlock
      expect(task.with_timeout(Helpers::SOON) { middle.wait }.resource).to eq name
    ensure
      middle&.stop
    end
  end

  it "do not each search all waiting calls when a crowd of them is stopped" do
    connect.lock!(name, ttl: 600)
    locks = client
    searches = 0
    trace = TracePoint.new(:c_call) { |point| searches += 1 if point.method_id == :values && in_gem?(point) }
    Sync do |task|
      crowd = Array.new(200) { task.async { locks.lock!(name, ttl: 600, wait: nil) } }
      trace.enable
      crowd.each(&:stop)
    end
    expect(searches).to be_between(1, 20)
  ensure
    trace&.disable
  end

  %w[Async Sync].each do |start|
    it "are stopped by a SIGTERM that comes just before a release: #{start}" do
      script = <<~RUBY
        #{WITH_CLIENT}
        require "async"
        #{start} do |task|
          task.async do
            sleep #{Helpers::SOON}
          ensure
            $stdout.syswrite("stopped")
          end
          client.synchronize(#{name.dump}, ttl: 600) { Process.kill(:TERM, Process.pid) }
          sleep #{Helpers::SOON}
        end
      RUBY
      Timeout.timeout(Helpers::SOON) { expect(ruby("-e", script, &:read)).to eq "stopped" }
      expect($?.termsig).to eq Signal.list.fetch("TERM")
      expect_no_key(name)
    end
  end

  [false, true].each do |auto_extend|
    it "leave no key if they are stopped together after their locks were granted, with auto_extend: #{auto_extend}" do
      names = Array.new(2) { fresh }
      locks = client
      # Its answers come only when the scheduler can no longer read them.
      Helpers.ask(URLS.first, "CLIENT", "PAUSE", "500")
      Sync do |task|
        request = task.async do |parent|
          names.map { |one| parent.async { locks.lock(one, ttl: 600, auto_extend: auto_extend) { sleep 600 } } }.each(&:wait)
        end
        sleep 0
        Fiber.new(blocking: true) { eventually { names.all? { |one| keys(one) == 1 } } }.resume
        request.stop
      end
      names.each { |one| expect_no_key(one) }
    end
  end

  # Runs the block, and raises an exception at the given return in the gem's code, as another thread would. The returns are counted
  # either in the calling fiber or in the gem's own. Returns whether there were that many.
  def interrupt_at(moment, in_caller)
    thread = Thread.current
    fiber = Fiber.current
    trace = TracePoint.new(:return, :b_return, :c_return) do |point|
      next unless Thread.current == thread && (Fiber.current == fiber) == in_caller && in_gem?(point)

      thread.raise(IOError) if (moment -= 1).zero?
    end
    begin
      trace.enable
      yield
    rescue IOError
      nil
    ensure
      trace.disable
    end
    moment <= 0
  end

  [[:unlock, true], [:unlock, false], [:unlock_nowait, true]].each do |release, in_caller|
    it "release and can go on, wherever an exception arrives during #{release} in #{in_caller ? 'the calling' : "the gem's"} fiber" do
      # Async logs the exception that ends the gem's fiber.
      allow(Console.logger).to receive(:enabled?).and_return(false)
      moments = (1..).take_while do |moment|
        lease = client.lock!(fresh, ttl: 600, auto_extend: true)
        Sync do |task|
          was_reached = interrupt_at(moment, in_caller) { lease.public_send(release) }
          task.with_timeout(Helpers::SOON) { eventually { !client.locked?(lease.resource) } }
          was_reached
        end
      end
      expect(moments.size).to be > 10
    end
  end
end
