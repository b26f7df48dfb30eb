# frozen_string_literal: true

require_relative "spec_helper"

RSpec.describe "The end of a client" do
  [true, false].product([true, false]).each do |release, auto_extend|
    it "logs a block that outlives its lock once, with release: #{release} and auto_extend: #{auto_extend}" do
      log = capture_log
      client = connect
      outlive = lambda do
        client.lock!(fresh, ttl: 1, auto_extend: auto_extend) do
          client.close(release: release)
          eventually { log.string.include?("lock lost") }
          sleep 1.2
        end
      end
      expect(&outlive).to raise_error(Redlock::FFI::Error)
      expect(log.string.lines).to match [/WARN.*lock lost: "ruby-/]
    end
  end

  it "logs a block that ends just after its lock, although its own exception hides the loss" do
    log = capture_log
    client = connect
    allow(Redlock::FFI.const_get(:Watcher)).to receive(:round)
    outlive = lambda do
      client.synchronize(fresh, ttl: 1) do
        client.close
        sleep 1
        raise "failed"
      end
    end
    expect(&outlive).to raise_error("failed")
    expect(log.string.lines).to match [/WARN.*lock lost/]
  end

  it "logs no loss for a block that ends in time" do
    log = capture_log
    client = connect
    expect { client.synchronize(fresh, ttl: 600) { client.close } }.to raise_error(Redlock::FFI::ClosedError)
    expect(log.string).to be_empty
  end
end
