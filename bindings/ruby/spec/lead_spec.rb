# frozen_string_literal: true

require_relative "spec_helper"

RSpec.describe "Leadership" do
  let(:client) { connect }
  let(:name) { fresh }
  let(:told) { [] }

  it "logs the beginning of a term, whose wait ends with its timeout" do
    log = capture_log
    expect(client.lead(name) { |term| [term.stop?, term.wait(0.01)] }).to eq [false, false]
    expect(log.string).to match(/INFO.*leading "#{name}"$/)
  end

  it "ends by exceptions that its own loop could take for a signal, and frees the lock" do
    [StopIteration, Redlock::FFI::LostError].each do |error|
      told.clear
      expect { client.lead(name, ttl: 600, on_change: told.method(:<<)) { raise error } }.to raise_error(error)
      expect(told).to eq [true, false]
      expect_no_key(name)
    end
  end

  it "leaves no key if a campaign or the block is interrupted" do
    other = connect.lock!(name, ttl: 600)
    expect { Timeout.timeout(0.3) { client.lead(name, ttl: 600) { raise "leads" } } }.to raise_error(Timeout::Error)
    other.unlock
    expect { Timeout.timeout(1) { client.lead(name, ttl: 600, &:wait) } }.to raise_error(Timeout::Error)
    expect_no_key(name)
  end

  it "ends a limited wait although a test has frozen time" do
    allow(Process).to receive(:clock_gettime).and_return(0)
    expect(client.lead(name) { |term| term.wait(0.05) }).to be false
  end

  it "lets other fibers run" do
    require "async"
    ticks = 0
    Async do |task|
      ticker = task.async { loop { task.sleep(0.01); ticks += 1 } }
      await_tick = lambda do |term|
        before = ticks
        term.wait(0.1) while ticks == before
        term.stop?
      end
      leaders = Array.new(3) { task.async { client.lead(name, ttl: 600, &await_tick) } }
      expect(leaders.map(&:wait)).to eq [false] * 3
      ticker.stop
    end.wait
  end

  it "refuses what could not be called later" do
    expect { client.lead(name) }.to raise_error(ArgumentError, "lead requires a block")
    expect { client.lead(name, on_change: 1) { nil } }.to raise_error(ArgumentError, /on_change/)
  end

  it "has a term that waits in the mode :bypass" do
    Redlock::FFI.testing_mode = :bypass
    expect(Redlock::FFI::Client.new(NOWHERE).lead(name) { |term| term.wait(0.01) }).to be false
  end
end
