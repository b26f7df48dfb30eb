# frozen_string_literal: true

require "objspace"
require "stringio"
require_relative "spec_helper"

RSpec.describe "Objects and memory" do
  let(:client) { connect }
  let(:name) { fresh }

  it "keeps a lock whose lease and client became garbage until the process ends" do
    script = <<~RUBY
      require "redlock/ffi"
      exit 3 unless Redlock::FFI::Client.new(ENV.fetch("REDLOCK_NODES").split(",")).try_lock("#{name}", ttl: 600)
      10.times { GC.start }
      $stdout.syswrite("at work\n")
      gets
    RUBY
    ruby("-e", script, in: (reader, writer = IO.pipe).first) do |io|
      expect(io.gets).to eq "at work\n"
      expect(client.try_lock(name)).to be_nil
      writer.puts
    end
    expect($?).to be_success
    expect_no_key(name)
  ensure
    [reader, writer].each(&:close)
  end

  it "warns if nothing refers to a lease that is being extended, which max_hold ends" do
    log = StringIO.new
    Redlock::FFI.logger = Logger.new(log)
    # Some objects are still on the stack.
    10.times { |index| client.try_lock("#{name}-#{index}", ttl: 3, max_hold: 3) }
    eventually { GC.start; log.string.include?(%(the lock "#{name}-)) }
    expect(keys("#{name}-0")).to be >= 3
    eventually { (0...10).sum { |index| keys("#{name}-#{index}") }.zero? }
  ensure
    Redlock::FFI.logger = nil
  end

  it "warns of a dropped lease that was given no TTL, but not of one that is meant to expire" do
    log = capture_log
    10.times { |index| client.try_lock("#{name}-throttle-#{index}", ttl: 600) }
    10.times { |index| client.try_lock("#{name}-#{index}") }
    eventually { GC.start; log.string.match?(/WARN.*the lock "#{name}-\d" is held, but its lease is gone/) }
    expect(log.string).not_to include "throttle"
  ensure
    client.close(release: true, timeout: nil)
  end

  it "collects detached leases that extended themselves" do
    script = <<~RUBY
      #{WITH_CLIENT}
      200.times { |index| client.lock!("#{name}-\#{index}", ttl: 30, auto_extend: true).detach }
      10.times { GC.start }
      puts "done"
    RUBY
    ruby("-e", script) { |io| expect(io.read).to eq "done\n" }
    expect($?).to be_success
  end

  it "finalizes clients and leases in any order, under stress" do
    script = <<~RUBY
      require "redlock/ffi"
      GC.stress = 1 # Collects young objects at every moment; all would take minutes.
      10.times do |index|
        client = Redlock::FFI::Client.new(ENV.fetch("REDLOCK_NODES").split(","))
        lease = client.lock("#{name}-\#{index}", ttl: 600, wait: nil, fence: true)
        begin
          client.lock!("#{name}-\#{index}", ttl: 600, wait: 0)
        rescue Redlock::FFI::NotAcquiredError => e
          raise unless e.nodes.size == 5
        end
        raise unless client.inspect_lock("#{name}-\#{index}").token == lease.token
        client.stats
        index.even? ? client = nil : lease = nil
        GC.start
      end
      puts "done"
    RUBY
    ruby("-e", script) { |io| expect(io.read).to eq "done\n" }
    expect($?).to be_success
  end

  it "survives the end of a process in which everything is still held" do
    script = <<~RUBY
      require "redlock/ffi"
      clients = Array.new(5) { Redlock::FFI::Client.new(ENV.fetch("REDLOCK_NODES").split(",")) }
      $leases = clients.flat_map.with_index { |client, i| Array.new(5) { |j| client.lock("#{name}-\#{i}-\#{j}", ttl: 600, auto_extend: j.odd?) } }
      $leases.each { |lease| lease.on_lost { } }
      clients.shuffle!
      puts $leases.size
    RUBY
    ruby("-e", script) { |io| expect(io.read).to eq "25\n" }
    expect($?).to be_success
  end

  it "releases a thousand leases at the end of the process" do
    script = <<~RUBY
      #{WITH_CLIENT}
      $leases = Array.new(1_000) { |index| client.lock!("#{name}-\#{index}", ttl: 600) }
      puts $leases.size
    RUBY
    expect(ruby("-e", script, &:read)).to eq "1000\n"
    eventually { (0...1_000).step(7).sum { |index| keys("#{name}-#{index}") }.zero? }
  end

  it "leaks neither memory nor descriptors over 10 000 cycles" do
    client = connect(URLS.first)
    cycle = lambda do |index|
      next client.lock(name, ttl: 30, &:held?) if index.odd?

      client.lock(name, ttl: 30) do
        client.try_lock(name, ttl: 30) if (index % 10).zero?
        client.inspect_lock(name) if (index % 50).zero?
      end
    end
    3_000.times(&cycle)
    GC.start
    before = [descriptors, resident_kb]
    10_000.times(&cycle)
    GC.start
    expect(descriptors).to be <= before[0]
    # 10 000 leaks of a single lease (0.5 kB) are 5 MB.
    expect(resident_kb - before[1]).to be < 4_000
    expect(ObjectSpace.each_object(Redlock::FFI::Lease).count).to be < 200
  end

  it "leaves no descriptors of clients" do
    GC.start
    before = { sockets: sockets, all: descriptors }
    30.times { connect.tap { |inner| inner.lock(name, ttl: 30) {} }.close(timeout: nil) }
    expect(sockets).to be <= before[:sockets]
    # A closed client keeps up to two eventfds until it is collected, and Ruby keeps any object whose address is still on a stack.
    # A leak would leave at least 30.
    eventually { GC.start; descriptors <= before[:all] + 6 }
  end

  it "refuses Ractors, with a clear error" do
    warnings = $VERBOSE
    $VERBOSE = nil
    urls = Ractor.make_shareable(URLS.map(&:dup))
    ractor = Ractor.new(urls) do |inner|
      Redlock::FFI::Client.new(inner)
    rescue StandardError => e
      [e.class.name, e.message]
    end
    # Ruby 4.0 has replaced Ractor#take.
    expect(ractor.respond_to?(:value) ? ractor.value : ractor.take).to match ["Redlock::FFI::Error", /main Ractor/]
    expect { Ractor.make_shareable(client) }.to raise_error(TypeError, /another Ractor/)
    expect { Ractor.new(client) { |inner| inner } }.to raise_error(TypeError, /another Ractor/)
    lease = client.lock(name, ttl: 30)
    expect { Ractor.make_shareable(lease) }.to raise_error(TypeError, /another Ractor/)
    lease.unlock
    expect(client.lock(name, ttl: 30) { :usable }).to eq :usable
  ensure
    $VERBOSE = warnings
  end
end
