# frozen_string_literal: true

require "tmpdir"
require_relative "spec_helper"

RSpec.describe Redlock::FFI::Lease do
  let(:client) { connect }
  let(:name) { fresh }

  it "is what lock returns without a block, until it is unlocked" do
    lease = client.lock(name, ttl: 30)
    expect(lease).to have_attributes(resource: name, ttl: 30.0, held?: true, lost?: false, released?: false, fence: nil,
                                     node_count_held: be_between(3, 5), ours?: true)
    expect(lease.check!).to be_between(20, 30)
    expect(lease.inspect).to match(/#{name}.* s>/)
    expect(keys(name)).to be >= 3
    lease.unlock
    expect(lease).to have_attributes(held?: false, lost?: false, released?: true, remaining: 0.0)
    expect(lease.inspect).to include "released"
    expect { lease.check! }.to raise_error(Redlock::FFI::LostError)
    lease.unlock
    expect_no_key(name)
  end

  it "outlasts its block, also if the parameter is optional, while blocks without one reuse their memory" do
    token = nil
    lease = client.lock!(name) { |optional = nil| optional.tap { token = optional.token } }
    3.times { client.lock!(name) { nil } }
    client.lock!(name) { expect(lease).to have_attributes(token: token, released?: true, ours?: true) }
  end

  it "costs one request to lock and one to release around a short block, also in a fiber" do
    require "async"
    one = connect(URLS.first, default_ttl: 60)
    cost = lambda do |form|
      before = one.stats.nodes.first.requests
      one.public_send(form, name) { sleep 0 }
      one.stats.nodes.first.requests - before
    end
    # At most every 5 ms, a release also asks whether others wait. A busy machine may take that long for many blocks.
    is_cheap = -> { %i[synchronize lock!].all? { |form| 2_000.times.any? { cost.call(form) == 2 } } }
    expect([is_cheap.call, Async { is_cheap.call }.wait]).to eq [true, true]
  end

  it "may be released inside its block" do
    %i[unlock unlock_nowait].each do |release|
      expect(client.lock!(name, ttl: 30) { |lease| lease.public_send(release) || :done }).to eq :done
    end
  end

  it "takes ttl as Integer, Float and Rational" do
    [30, 30.5, 61r / 2].each { |ttl| expect(client.lock(name, ttl: ttl, &:remaining)).to be_between(25, 30.6) }
    expect { client.lock(name, ttl: "soon") }.to raise_error(ArgumentError)
    expect { client.lock(name, ttl: -1) }.to raise_error(ArgumentError)
    expect { client.lock(name, unknown: 1) }.to raise_error(ArgumentError, /unknown keyword: unknown/)
    expect { connect(unknown: 1) }.to raise_error(ArgumentError, /unknown option/)
  end

  it "extends" do
    client.lock(name, ttl: 5) do |lease|
      expect(lease.extend(60)).to be lease
      expect(lease.remaining).to be > 50
    end
  end

  it "extends itself, and not beyond max_hold" do
    lease = client.lock(name, ttl: 3, auto_extend: true, max_hold: 4)
    eventually { client.stats.extended.positive? }
    expect(lease).to be_held
    expect(lease.wait_lost(Helpers::SOON)).to be true
    expect(lease).to be_lost
  end

  it "is lost when its time is over, and on_lost is not called after a release" do
    told = Queue.new
    released = client.lock("#{name}-released", ttl: 30)
    released.on_lost { told << :released }
    released.unlock
    lease = client.lock(name, ttl: 0.2, wait: nil)
    lease.on_lost { told << :lost }
    expect(told.pop).to eq :lost
    expect(lease.wait_lost(0)).to be true
    sleep 0.1
    expect(told).to be_empty
  end

  it "reports every exception of an on_lost block, and refuses to go without a block" do
    lease = client.lock(name, ttl: 0.2, wait: nil)
    told = lambda do
      lease.on_lost { raise Redlock::FFI::ClosedError, "in the block" }
      eventually { $stderr.string.include?("in the block") }
    end
    expect(&told).to output(/redlock on_lost.*in the block/m).to_stderr
    expect { lease.on_lost }.to raise_error(ArgumentError, "on_lost requires a block")
  end

  it "waits for its loss no longer than told" do
    lease = client.lock(name, ttl: 30)
    expect(lease.wait_lost(0.05)).to be false
    lease.unlock
  end

  it "is given up by detach, also while others watch it, and the lock stays" do
    lease = client.lock(name, ttl: 30, auto_extend: true)
    told = Queue.new
    lease.on_lost { told << true }
    watcher = Thread.new { lease.wait_lost rescue $!.class }
    await_blocking(watcher, "lease_wait_lost_cancellable")
    resource, token = lease.detach
    expect(resource).to eq name
    expect(watcher.value).to be Redlock::FFI::ClosedError
    expect { lease.remaining }.to raise_error(Redlock::FFI::ClosedError)
    lease = nil
    GC.start
    expect(client.locked?(name)).to be true
    client.unlock_token(name, token)
    expect_no_key(name)
    expect(told).to be_empty
  end

  it "is not freed by detach while another thread extends it" do
    lease = connect(node_timeout: 60).lock(name, ttl: 600)
    threads = stopping(3) do
      extending = Thread.new { lease.extend }
      await_blocking(extending, "checked")
      detaching = Thread.new { lease.detach }
      await_blocking(detaching, "sleep")
      [extending, detaching]
    end
    expect(threads.map(&:value)).to match [be(lease), [name, String]]
  end

  it "can be released by a signal handler" do
    lease = client.lock(name, ttl: 600)
    before = trap(:USR2) { lease.unlock }
    Process.kill(:USR2, Process.pid)
    eventually { lease.released? }
    expect_no_key(name)
  ensure
    trap(:USR2, before || "DEFAULT")
  end

  it "carries a token of one's own, and any bytes" do
    binary = "\xff\x00\n#{name}".b
    client.lock!(binary, ttl: 30, token: "mine \x00") do |lease|
      expect(lease.token.b).to eq "mine \x00".b
      expect(client.inspect_lock(binary).token.b).to eq "mine \x00".b
    end
  end

  it "fences with growing tokens across clients" do
    tokens = Array.new(4) { connect.lock(name, ttl: 30, fence: true, &:fence) }
    expect(tokens).to eq tokens.uniq.sort
  end

  it "cannot be copied" do
    lease = client.lock(name, ttl: 30)
    expect { lease.dup }.to raise_error(TypeError)
    expect { client.clone }.to raise_error(TypeError)
    lease.unlock
  end
end

RSpec.describe Redlock::FFI::Client do
  let(:client) { connect }
  let(:name) { fresh }

  it "inspects" do
    expect(client.inspect_lock(name)).to have_attributes(held?: false, token: nil, node_count_held: 0)
    client.lock!(name, ttl: 30) do |lease|
      inspection = connect.inspect_lock(name)
      expect(inspection).to have_attributes(held?: true, token: lease.token, remaining: be_between(20, 30),
                                            node_count_held: be >= 3)
      expect(inspection.nodes.map(&:url)).to eq URLS
      expect(inspection.nodes.count { |node| node.token == lease.token && node.remaining > 20 }).to be >= 3
    end
  end

  it "releases and extends by token, and refuses wrong ones" do
    lease = client.lock(name, ttl: 30)
    client.extend_token(name, lease.token, 600)
    expect(client.inspect_lock(name).remaining).to be > 30
    expect { client.unlock_token(name, "another's") }.to raise_error(Redlock::FFI::LostError)
    client.unlock_token(name, lease.token)
    expect(client.locked?(name)).to be false
  end

  it "applies the settings of each call, although it uses requests again" do
    token = +"first"
    seen = [{ ttl: 600, fence: true }, { ttl: 600 }, { ttl: 30 }].map { |request| client.lock(name, **request) { |lease| [lease.remaining > 30, !lease.fence.nil?] } }
    expect(seen).to eq [[true, true], [true, false], [false, false]]
    expect([client.lock(name, token: token, &:token), client.lock(name, token: token.replace("second"), &:token)]).to eq %w[first second]
    client.lock(name) do
      expect([0, 0.3, 0].map { |wait| seconds { client.lock(name, wait: wait) } }).to match [be < 4, be >= 0.3, be < 4]
    end
    client.lock([name, "#{name}-2"]) { nil }
    client.lock(name) { expect(client.locked?("#{name}-2")).to be false }
  end

  it "counts a grant only when min_replicas replicas have confirmed it" do
    expect { connect(URLS.first, min_replicas: 1, node_timeout: 4).lock(name, ttl: 30, wait: 0) }
      .to raise_error(Redlock::FFI::NoQuorumError, /0 of 1 replicas/)
  end

  it "accepts only true and false for tls_insecure" do
    ["false", "true", "0", "", 0, 1].each do |value|
      expect { connect(tls_insecure: value) }.to raise_error(ArgumentError, "tls_insecure must be true or false")
    end
  end

  it "counts" do
    eventually { client.inspect_lock(name) && client.stats.nodes.all?(&:up) }
    client.lock!(name, ttl: 30) do |lease|
      lease.extend
      connect.try_lock(name)
      client.try_lock(name)
    end
    stats = client.stats
    expect(stats).to have_attributes(acquired: 1, released: 1, extended: 1, contended: be >= 1, lost: 0, no_quorum: 0,
                                     attempts: be >= 2, acquire_seconds: be_between(0, 60))
    expect(stats.nodes).to all(have_attributes(up: true, requests: be >= 2, errors: be >= 0))
    expect(stats.nodes.map(&:url)).to eq URLS
  end

  it "takes each option" do
    options = { stall_timeout: 3, connect_timeout: 4, retry_delay: 0.01, retry_jitter: 0.01, max_ttl: 60, retry_count: nil,
                drift_ppm: 10_000, spin_us: 0, restart_guard: :off, protocol: :resp2, wake: true, avoid_lua: false,
                tls_insecure: false, key_prefix: "ruby:", client_name: "spec" }
    connect(**options).lock(name, ttl: 30) { expect([keys(name), keys("ruby:#{name}")]).to match [0, be >= 3] }
    [:resp9, 4].each { |wrong| expect { connect(protocol: wrong) }.to raise_error(ArgumentError, /protocol must be one of/) }
    expect { connect(drift_ppm: 10**12) }.to raise_error(Redlock::FFI::InvalidError, "the option drift_ppm has an invalid value")
    expect { connect(password: "secret\xff") }.to raise_error(Redlock::FFI::InvalidError, "the option password has an invalid value")
    expect { connect(node_timeout: "secret") }.to raise_error(ArgumentError, /\Anode_timeout must be a number of seconds/) { |e| expect(e.full_message).not_to include '"secret"' }
    expect { connect(min_replicas: "secret") }.to raise_error(ArgumentError, "min_replicas must be an Integer")
  end

  it "takes nil as the default of an option, as from a variable that is not set" do
    kinds = { node_timeout: nil, drift_ppm: nil, restart_guard: nil, key_prefix: nil, password: nil, wake: nil }
    expect(Redlock::FFI::Client.new(URLS, **kinds).lock!(name, wait: nil) { :default }).to eq :default
    expect { Redlock::FFI::Client.new([ENV["UNSET"]]) }.to raise_error(TypeError, "no implicit conversion of nil into String")
  end

  it "refuses arguments that a call does not have or that are out of range, by name" do
    expect { client.synchronize(name) }.to raise_error(ArgumentError, "synchronize requires a block")
    expect { connect(["gopher://x"]) }.to raise_error(Redlock::FFI::ConfigError)
    expect { client.try_lock(name, wait: 3) }.to raise_error(ArgumentError, "unknown keyword: wait")
    expect { client.lock(name, wait: "5") }.to raise_error(ArgumentError, 'not a number of seconds: "5"')
    expect { client.lock("") }.to raise_error(Redlock::FFI::InvalidError, "resource is out of range: 0 bytes")
    expect { client.lock(name, ttl: 0) }.to raise_error(Redlock::FFI::InvalidError, "ttl is out of range: 0")
    expect { connect(max_ttl: 5).lock(name, ttl: 7.5) }
      .to raise_error(Redlock::FFI::InvalidError, "invalid argument: ttl is 7.5; max_ttl is 5")
    expect { connect(stall_timeout: 1) }
      .to raise_error(Redlock::FFI::InvalidError, "invalid argument: stall_timeout is smaller than node_timeout")
  end

  it "waits until it is ready, and names its nodes without passwords" do
    expect(client.wait_ready(Helpers::SOON)).to be client
    expect(client.nodes).to eq URLS
    expect(Redlock::FFI::Client.new([NOWHERE.sub("//", "//u:secret@")]).then { |c| c.nodes.join + c.inspect })
      .not_to include("secret")
    expect { connect([NOWHERE]).wait_ready(0.1) }.to raise_error(Redlock::FFI::NoQuorumError)
  end

  it "returns texts that can be joined with others" do
    folder = Dir.mktmpdir
    client = connect(["unix://#{folder}/é.sock"])
    expect { client.lock(name, wait: 0) }.to raise_error(Redlock::FFI::NoQuorumError) { |error|
      texts = [error.message, error.nodes[0].text, client.stats.nodes[0].note]
      expect(texts.map { |text| "é #{text}" }).to all(match(/é .*é.sock/))
    }
  ensure
    Dir.rmdir(folder)
  end
end

RSpec.describe Redlock::FFI::ReentrantLock do
  let(:client) { connect }
  let(:name) { fresh }

  it "is taken again by its thread, and released at the end of the outermost block, also by an exception" do
    lock = client.reentrant(name, ttl: 30, wait: 0)
    expect { lock.synchronize { lock.synchronize { |lease| expect(lease).to be lock.lease; raise "inner" } } }
      .to raise_error("inner")
    expect(lock).to have_attributes(depth: 0, lease: nil)
    expect_no_key(name)
  end

  it "keeps other threads out" do
    lock = client.reentrant(name, ttl: 30, wait: 0)
    lock.synchronize do
      thread = Thread.new { [lock.depth, lock.lease, (lock.synchronize {} rescue $!.class)] }
      expect(thread.value).to eq [0, nil, Redlock::FFI::NotAcquiredError]
      expect(lock.depth).to eq 1
    end
    expect(Thread.new { lock.synchronize { :next } }.value).to eq :next
  end

  it "is the same lock for every call with its name" do
    client.reentrant(name, ttl: 30, token: "secret").synchronize do |lease|
      expect(client.reentrant(name, token: "secret").inspect).to eq "#<Redlock::FFI::ReentrantLock \"#{name}\" depth 1>"
      client.reentrant(name.to_sym, wait: 0).synchronize { |inner| expect(inner).to be lease }
      expect { connect.reentrant(name, wait: 0).synchronize {} }.to raise_error(Redlock::FFI::NotAcquiredError)
    end
    expect_no_key(name)
  end

  it "tells a thread that its lease was lost, while the next thread holds the lock" do
    lock = client.reentrant(name, ttl: 1, auto_extend: false)
    held = Queue.new
    go_on = Queue.new
    expect do
      lock.synchronize do |lease|
        lease.wait_lost
        other = Thread.new do
          client.reentrant(name, ttl: 30).synchronize do
            held << true
            go_on.pop
            lock.depth
          end
        end
        held.pop
        expect { lock.synchronize { raise "entered" } }.to raise_error(Redlock::FFI::LostError)
        go_on << true
        expect(other.value).to eq 1
      end
    end.to raise_error(Redlock::FFI::LostError)
    expect(lock.depth).to eq 0
  end

  it "raises on entering an inner block when the lease is lost" do
    lock = client.reentrant(name, ttl: 30)
    entered = false
    expect do
      lock.synchronize do |lease|
        lease.unlock
        lock.synchronize { entered = true }
      end
    end.to raise_error(Redlock::FFI::LostError)
    expect(entered).to be false
  end

  context "in fibers without a scheduler" do
    let(:lock) { client.reentrant(name, ttl: 600) }

    # Runs the block in a fiber until it pauses, inside an outermost block that then ends.
    def left_behind(&block) = lock.synchronize { Fiber.new(&block).tap(&:resume) }

    it "is taken again inside an Enumerator" do
      depths = Enumerator.new { |values| 2.times { lock.synchronize { values << lock.depth } } }
      seen = []
      lock.synchronize { loop { seen << depths.next } }
      expect(seen).to eq [2, 2]
      expect_no_key(name)
    end

    {
      "normally" => ->(lock) { lock.synchronize { Fiber.yield } },
      "with break" => ->(lock) { lock.synchronize { break Fiber.yield } },
      "with return" => ->(lock) { lock.synchronize { return Fiber.yield } },
      "with throw" => ->(lock) { catch(:done) { lock.synchronize { throw :done, Fiber.yield } } }
    }.each do |ending, work|
      it "raises if an inner block ends #{ending} after the outermost one" do
        fiber = left_behind { work.call(lock) }
        expect { fiber.resume }.to raise_error(Redlock::FFI::LostError, /another fiber released .*#{name}/)
        expect(lock).to have_attributes(depth: 0, lease: nil)
      end
    end

    it "raises even if the thread has acquired the lock anew, and leaves that lease alone" do
      fiber = left_behind { lock.synchronize { Fiber.yield } }
      lock.synchronize do
        expect { fiber.resume }.to raise_error(Redlock::FFI::LostError)
        expect(lock).to have_attributes(depth: 1, lease: be_held)
      end
    end

    it "does not replace the exception of a block that was left behind" do
      fiber = left_behind { lock.synchronize { raise Fiber.yield } }
      expect { fiber.resume("its own") }.to raise_error("its own")
    end

    it "lets a thread end in a block that was left behind" do
      expect(Thread.new { left_behind { lock.synchronize { Fiber.yield || Thread.exit } }.resume }.value).to be_nil
    end
  end
end
