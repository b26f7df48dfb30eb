# frozen_string_literal: true

require_relative "spec_helper"

RSpec.describe "The keys of a lock" do
  let(:name) { fresh }

  it "stay when a worker has extended the lock by its token, whatever the first process does with its expired lease" do
    script = <<~RUBY
      #{WITH_CLIENT}
      lease = client.lock!(#{name.dump}, ttl: 3)
      worker = Redlock::FFI::Client.new(ENV.fetch("REDLOCK_NODES").split(","))
      worker.extend_token(lease.resource, lease.token, 600)
      sleep 0.05 while lease.held?
      puts lease.remaining
      if ARGV[0] == "collect"
        lease = nil
        sleep 0.05 while Thread.list.size > 1
        3.times { GC.start }
        client.close(timeout: nil)
      end
    RUBY
    %w[collect exit].map do |ending|
      Thread.new { ruby("-e", script.gsub(name, "#{name}-#{ending}"), ending, &:read) }
    end.each { |thread| expect(thread.value).to eq "0.0\n" }
    expect([keys("#{name}-collect"), keys("#{name}-exit")]).to all(be >= 3)
  end

  it "stay on the remaining nodes until the block of a lost lease has ended" do
    capture_log
    client = connect.wait_ready
    lose = lambda do |&work|
      client.synchronize(name, ttl: 600) do |lease|
        eventually { lease.extend && keys(name) == 5 }
        URLS.first(3).each { |url| Helpers.ask(url, "DEL", name) }
        expect { lease.extend }.to raise_error(Redlock::FFI::LostError)
        work.call(lease)
        GC.start
        sleep 0.2
        expect(keys(name, URLS.last(2))).to eq 2
      end
    end
    expect { lose.call { nil } }.to raise_error(Redlock::FFI::LostError)
    expect_no_key(name)
    lose.call(&:detach)
  end

  it "stay on the remaining nodes if a lost lease is garbage" do
    log = capture_log
    client = connect.wait_ready
    Thread.new { client.lock!(name, ttl: 600, auto_extend: true).then { |lease| eventually { lease.extend && keys(name) == 5 } } }.join
    URLS.first(3).each { |url| Helpers.ask(url, "DEL", name) }
    eventually { log.string.include?("lock lost") }
    3.times { GC.start || sleep(0.1) }
    expect(keys(name, URLS.last(2))).to eq 2
    client.close(release: true, timeout: nil)
    expect_no_key(name)
  end

  it "stay until the block has ended if a signal handler closes the client inside it" do
    client = connect
    before = trap(:USR2) { client.close }
    told = Thread::Queue.new
    other = client.lock!("#{name}-other", ttl: 600)
    expect do
      client.synchronize(name, ttl: 600) do |lease|
        lease.on_lost { told << :stop }
        Process.kill(:USR2, Process.pid)
        expect(told.pop).to be :stop
        expect { lease.check! }.to raise_error(Redlock::FFI::ClosedError)
        expect { lease.extend }.to raise_error(Redlock::FFI::ClosedError)
        expect([keys(name), keys(other.resource)]).to all(be >= 3)
        other.unlock
      end
    end.to raise_error(Redlock::FFI::ClosedError)
    expect_no_key(name)
  ensure
    trap(:USR2, before || "DEFAULT")
  end

  it "are released when a process ends while a thread leads" do
    script = "#{WITH_CLIENT}leads = Queue.new; Thread.new { client.lead(#{name.dump}, ttl: 600) { |term| leads << 1; term.wait } }; p leads.pop"
    expect(ruby("-e", script, &:read)).to eq "1\n"
    expect_no_key(name)
  end
end
