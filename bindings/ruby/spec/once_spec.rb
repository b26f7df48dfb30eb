# frozen_string_literal: true

require "async"
require "timeout"
require_relative "spec_helper"

# The shared scenarios have the rules for runs, and these examples what only Ruby has.
RSpec.describe "A scheduled job" do
  let!(:client) { connect }
  let!(:name) { fresh }

  def state(key = name, asked = client) = asked.inspect_lock(key).last_run&.state
  def run_once(key = name, **options, &block) = client.once(key, every: 3600, ttl: 600, **options, &block)

  it "refuses mistakes before a run begins" do
    expect { run_once }.to raise_error(ArgumentError, /requires a block/)
    expect { run_once(every: -1) { nil } }.to raise_error(ArgumentError, /negative/)
    expect { run_once(resume: "no") { nil } }.to raise_error(ArgumentError, /resume must be true or false/)
    expect { run_once(stop: true) { nil } }.to raise_error(ArgumentError, /stop must be a function/)
    %i[min_hold shared limit].each { |option| expect { run_once(option => 2) { nil } }.to raise_error(ArgumentError, /#{option}/) }
    expect(state).to be_nil
  end

  it "gets a lease that it cannot release" do
    fence = run_once(fence: true) do |lease|
      %i[unlock unlock_nowait detach drop_min_hold].each do |call|
        expect { lease.public_send(call) }.to raise_error(Redlock::FFI::InvalidError, /only once/)
      end
      lease.check! && lease.fence
    end
    expect(fence).to be_positive
    expect(client.inspect_lock(name).last_run.last_success).to be_within(3600).of(Time.now)
  end

  it "succeeds by break, fails by any error, and is stopped by an exit or the end of its thread" do
    run_once("#{name}-break") { break }
    expect { run_once("#{name}-error") { raise NotImplementedError } }.to raise_error(NotImplementedError)
    expect { run_once("#{name}-exit") { exit } }.to raise_error(SystemExit)
    Thread.new { run_once("#{name}-kill") { Thread.current.kill } }.join
    eventually { %w[break error exit kill].map { |ending| state("#{name}-#{ending}") } == %i[done failed stopped stopped] }
  end

  it "fails by a Timeout around it, but not by one that it has rescued or that is another thread's" do
    expect { Timeout.timeout(2) { run_once { sleep } } }.to raise_error(Timeout::Error)
    time_out = -> { expect { Timeout.timeout(0.01) { sleep } }.to raise_error(Timeout::Error) }
    run_once("#{name}-inner") { time_out.call && break }
    run_once("#{name}-other") { Thread.new(&time_out).join && break }
    Timeout.timeout(600) { run_once("#{name}-in-time") { Timeout.timeout(600) { nil } || break } }
    expect([state, *%w[inner other in-time].map { |ending| state("#{name}-#{ending}") }]).to eq %i[failed done done done]
  end

  it "is stopped even if its clean-up fails, but not by an exit that has begun before it" do
    job = proc do
      exit
    ensure
      raise IOError
    end
    expect { run_once(&job) }.to raise_error(IOError)
    begin
      exit
    rescue SystemExit
      expect { run_once(resume: true) { raise IOError } }.to raise_error(IOError)
    end
    expect(state).to eq :failed
  end

  it "goes on after a stop, which ends its standby" do
    stopping = false
    value = run_once(stop: -> { stopping }) do |lease|
      standby = Thread.new { run_once(stop: -> { stopping }) { :repeated } }
      await_waiter(name)
      stopping = true
      expect(standby.value).to be_nil
      lease.check! && :done
    end
    expect(value).to eq :done
    expect(run_once(fresh, stop: -> { true }) { :begun }).to be_nil
  end

  it "is left to another machine by a standby that gets it just after its stop" do
    stopping = false
    standby = nil
    job = proc do
      standby = Thread.new { run_once(stop: -> { stopping }) { :begun } }
      await_waiter(name)
      stopping = true
      exit
    end
    expect { run_once(&job) }.to raise_error(SystemExit)
    expect(standby.value).to be_nil
    expect(run_once(resume: true) { :again }).to eq :again
  end

  it "has not failed if it raises an error after a stop" do
    stopping = false
    job = proc do
      stopping = true
      raise IOError
    end
    expect { run_once(stop: -> { stopping }, &job) }.to raise_error(IOError)
    expect(run_once(resume: true) { :again }).to eq :again
  end

  %i[stop close signal exit kill].each do |ending|
    it "has not failed if it raises an error just before its #{ending}" do
      stopped = connect
      stopping = false
      failed = Queue.new
      call = Thread.new do
        stopped.once(name, every: 3600, ttl: 600, stop: -> { stopping }) { (failed << true) && raise(IOError) }
      rescue IOError, SignalException, SystemExit
        nil
      end
      failed.pop
      { stop: -> { stopping = true }, close: -> { stopped.close }, signal: -> { call.raise(SignalException, "TERM") },
        exit: -> { call.raise(SystemExit) }, kill: -> { call.kill } }.fetch(ending).call
      call.join
      expect(run_once(resume: true) { :again }).to eq :again
    end
  end

  it "has not failed if it raises an error just before its task is stopped" do
    Sync do |task|
      failed = Queue.new
      call = task.async { run_once { (failed << true) && raise(IOError) } }
      failed.pop
      call.stop
    end
    expect(run_once(resume: true) { :again }).to eq :again
  end

  it "has failed if a Timeout follows its error" do
    expect { Timeout.timeout(2) { run_once { (sleep 1.85) && raise(IOError) } } }.to raise_error(StandardError)
    expect(state).to eq :failed
  end

  it "is taken over by another fiber if its task is stopped" do
    Sync do |task|
      begun = stopping = false
      first = task.async { run_once { (begun = true) && sleep(600) } }
      eventually { begun }
      quitter = task.async { run_once(stop: -> { stopping }) { :wrong } }
      standby = task.async { run_once { :done } }
      stopping = true
      expect(quitter.wait).to be_nil
      first.stop
      expect(standby.wait).to eq :done
    end
  end

  it "counts as done after the loss of its lock, which its observer hears of once" do
    events = []
    single = connect(URLS.first, observer: Class.new { %i[released lost].each { |call| define_method(call) { |*| events << call } } }.new)
    expect { single.once(name, every: 3600) { |lease| Helpers.ask(URLS.first, "DEL", name) && lease.wait_lost(30) } }
      .to raise_error(Redlock::FFI::LostError)
    expect([state(name, single), events]).to eq [:done, [:lost]]
  end

  %i[restart stop close].each do |ending|
    it "waits for the confirmation of its end in an outage, until a #{ending}" do
      log = capture_log
      node = servers(1)
      single = Redlock::FFI::Client.new(node.urls)
      stopping = killed = false
      call = Thread.new { single.once(name, every: 3600, ttl: 600, stop: -> { stopping }) { (killed = node.kill(0)) && :done } }
      eventually { killed }
      expect(call.join(4)).to be_nil
      { restart: -> { node.restart(0) }, stop: -> { stopping = true }, close: -> { single.close } }.fetch(ending).call
      expect(call.value).to eq :done
      ending == :restart ? expect(state(name, single)).to(eq(:done)) : expect(log.string).to(include("may run the job again"))
    end
  end

  it "stops waiting for that confirmation if its thread is killed" do
    node = servers(1)
    killed = false
    call = Thread.new { Redlock::FFI::Client.new(node.urls).once(name, every: 3600, ttl: 600) { killed = node.kill(0) } }
    eventually { killed }
    expect(call.join(2)).to be_nil
    expect(call.kill.join(30)).to be call
  end

  it "is left to a standby if SIGTERM ends its process" do
    script = "#{WITH_CLIENT}client.once(#{name.dump}, every: 3600, ttl: 600) { Process.kill(:TERM, Process.pid) && sleep }"
    ruby("-e", script, &:read)
    expect(run_once(resume: true) { :taken_over }).to eq :taken_over
  end
end
