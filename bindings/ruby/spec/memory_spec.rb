# frozen_string_literal: true

require "async"
require_relative "spec_helper"
require "redlock/compat"

# The shared scenarios also run in memory, in conformance_spec.rb.
RSpec.describe "Locks in memory" do
  let(:url) { "memory://per-process/#{fresh}" }
  let!(:log) { capture_log }

  def count(counter)
    connect(url).synchronize("counter") do
      before = counter[0]
      sleep 0.001
      counter[0] = before + 1
    end
  end

  it "exclude the threads and fibers of other clients" do
    counter = [0]
    threads = Array.new(10) { Thread.new { count(counter) } }
    Sync { |task| Array.new(10) { task.async { count(counter) } }.each(&:wait) }
    threads.each(&:join)
    expect(counter).to eq [20]
  end

  it "outlive their client, and belong to one URL" do
    connect(url).tap { |client| client.lock!("job", ttl: 60).detach }.close
    expect([url, "#{url}-other"].map { |one| connect(one).locked?("job") }).to eq [true, false]
  end

  it "are gone in a forked child, and stay in its parent" do
    client = connect(url)
    client.synchronize("job") do
      in_child { client.try_lock("job") { true } }
      expect(client.try_lock("job")).to be_nil
    end
  end

  it "are gone on all nodes after a reset, but not after one in a forked child" do
    clients = [connect(url), connect("#{url}-other")]
    jobs = -> { clients.map { |client| client.try_lock("job", min_hold: 60) { :ran } } }
    expect(jobs.call).to eq %i[ran ran]
    in_child { Redlock::FFI.reset_memory.nil? }
    expect(jobs.call).not_to include :ran
    Redlock::FFI.reset_memory
    expect(jobs.call).to eq %i[ran ran]
  end

  it "outlast a reset with a wrong argument, and lose_lock" do
    client = connect(url)
    client.synchronize("job") do
      { "" => Redlock::FFI::InvalidError, "#{url}\0" => ArgumentError, client => TypeError, false => TypeError }.each do |wrong, error|
        expect { Redlock::FFI.reset_memory(wrong) }.to raise_error(error)
      end
      expect { Redlock::FFI.lose_lock("job") }.to raise_error(ArgumentError, /in memory, use Redlock::FFI.reset_memory/)
    end
  end

  it "give way to the test mode" do
    connect(url).synchronize("job") do
      Redlock::FFI.testing_mode = :bypass
      expect(connect(url).try_lock("job") { :granted }).to eq :granted
    end
  end

  it "are shared with redlock/compat, also through a Hash of settings" do
    servers = [url, "#{url}?min_replicas=0", { url: url }, { url: url, min_replicas: 0, db: 1, password: "unused" }]
    attempts = -> { servers.map { |server| Redlock::Client.new([server], retry_count: 0).lock("job", 60_000) { nil } } }
    expect(connect(url).synchronize("job") { attempts.call }).to all(be false)
    expect(attempts.call).to all(be true)
  end

  it "log one warning, although the process ends at once" do
    program = "require 'redlock/ffi'; %w[a b].each { |name| Redlock::FFI::Client.new.lock!(name) }; exit!(0)"
    output = ruby({ "REDLOCK_SERVERS" => url }, "-e", program, err: %i[child out], &:read)
    expect(output.lines).to match [include("no other process")]
  end
end
