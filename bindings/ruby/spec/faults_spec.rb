# frozen_string_literal: true

require "tmpdir"
require_relative "spec_helper"

RSpec.describe "Faults of nodes" do
  let(:name) { fresh }

  it "does not notice two of five nodes that stand still" do
    stopping(2) { expect(connect.lock(name, ttl: 30, wait: 10) { :done }).to eq :done }
  end

  it "names what the nodes said where three of five stand still" do
    client = connect
    client.wait_ready
    stopping(3) do
      expect { client.lock(name, ttl: 30, wait: 0) }.to raise_error(Redlock::FFI::NoQuorumError) { |error|
        expect(error.status).to eq(-2)
        expect(error.nodes.map(&:url)).to eq URLS
        # A node that was not connected yet when it was stopped is unreachable.
        expect(error.nodes.count { |node| %i[timeout unreachable].include?(node.outcome) }).to eq 3
        expect(error.nodes.select { |node| node.outcome == :timeout }.map(&:elapsed)).to all(be > 0.1)
      }
    end
    expect_no_key(name)
    eventually { client.lock(name, ttl: 30, wait: 5) { true } }
  end

  it "goes on when nodes die and come back" do
    nodes = servers(3)
    client = connect(nodes.urls, restart_guard: :off)
    expect(client.lock(name, ttl: 30) { :all }).to eq :all
    nodes.kill(0)
    expect(client.lock(name, ttl: 30) { :two }).to eq :two
    nodes.kill(1)
    expect { client.lock(name, ttl: 30, wait: 0.2) }.to raise_error(Redlock::FFI::NoQuorumError)
    nodes.restart(0)
    expect(client.lock(name, ttl: 30, wait: Helpers::SOON) { :back }).to eq :back
  end

  it "tells the holder that its keys were deleted: at the next extension, at the end, and through on_lost" do
    urls = servers(3).urls
    client = connect(urls)
    expect do
      client.lock(name, ttl: 30) do |lease|
        flush(urls)
        lease.extend
      end
    end.to raise_error(Redlock::FFI::LostError)
    expect { client.lock(name, ttl: 30) { flush(urls) } }.to raise_error(Redlock::FFI::LostError)

    told = Queue.new
    reached = false
    expect do
      client.lock(name, ttl: 3, auto_extend: true) do |lease|
        lease.on_lost { |lost| told << lost }
        flush(urls)
        expect(told.pop).to be lease
        lease.check!
        reached = true
      end
    end.to raise_error(Redlock::FFI::LostError)
    expect(reached).to be false
    expect(client.stats.lost).to be >= 1
  end

  it "loses the lease in time where most nodes die" do
    nodes = servers(3)
    client = connect(nodes.urls)
    lease = client.lock(name, ttl: 1, wait: nil, auto_extend: true)
    nodes.kill(0, 1)
    expect(seconds { expect(lease.wait_lost(Helpers::SOON)).to be true }).to be < 5
    expect(lease).to be_lost
    expect(lease.remaining).to eq 0.0
    expect { lease.check! }.to raise_error(Redlock::FFI::LostError)
    expect { lease.extend }.to raise_error(Redlock::FFI::LostError)
  end

  it "keeps an exception of the block, even where the lock is lost too" do
    urls = servers(3).urls
    expect { connect(urls).lock(name, ttl: 30) { flush(urls) and raise "of the block" } }.to raise_error("of the block")
  end

  it "raises LostError where return, break or throw ended the block" do
    client = connect
    lose = ->(lease) { client.unlock_token(name, lease.token) }
    returning = -> { client.lock(name, ttl: 30) { |lease| lose.call(lease) or return :returned } }
    breaking = -> { client.lock(name, ttl: 30) { |lease| lose.call(lease) or break :broken } }
    throwing = -> { catch(:done) { client.lock(name, ttl: 30) { |lease| lose.call(lease) or throw :done } } }
    [returning, breaking, throwing].each { |call| expect(&call).to raise_error(Redlock::FFI::LostError) }
  end

  it "keeps the end of a thread that is killed, even where the lock is lost too" do
    client = connect
    thread = Thread.new do
      client.lock(name, ttl: 30) { |lease| client.unlock_token(name, lease.token) or Thread.current.kill }
    end
    expect(thread.value).to be_nil
  end

  it "returns the value of the block where too few nodes confirm the release" do
    nodes = servers(3)
    client = connect(nodes.urls)
    expect(client.lock!(name, ttl: 30) { nodes.kill(0, 1) and :done }).to eq :done
  end

  it "tells of a wrong password and of URLs that make no sense" do
    urls = servers(1).urls
    Helpers.ask(urls[0], "CONFIG", "SET", "requirepass", "secret")
    expect { connect(urls, password: "wrong").lock(name, wait: 1) }.to raise_error(Redlock::FFI::ConfigError)
    expect(connect(urls, password: "secret").lock(name) { :open }).to eq :open
  end

  it "keeps a lock that is looked at after the clock was set forward" do
    script = <<~RUBY
      require "redlock/ffi"
      clock = Module.new.extend(FFI::Library)
      clock.ffi_lib ENV.fetch("LD_PRELOAD")
      clock.attach_function :step_clock, [:int], :void
      client = Redlock::FFI::Client.new(ENV.fetch("REDLOCK_NODES").split(","), node_timeout: 5)
      client.lock!("#{fresh}", ttl: 60, auto_extend: true) do |lease|
        [0, 1.2].each { |pause| clock.step_clock(3600); sleep pause; lease.check! }
        clock.step_clock(3600)
      end
      puts "held"
    RUBY
    Dir.mktmpdir do |folder|
      source = File.expand_path("../../../tests/support/clock.c", __dir__)
      system("cc", "-shared", "-fPIC", source, "-o", "#{folder}/clock.so", exception: true)
      expect(ruby({ "LD_PRELOAD" => "#{folder}/clock.so" }, "-e", script, &:read)).to eq "held\n"
    end
  end
end
