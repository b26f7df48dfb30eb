# frozen_string_literal: true

# The Ruby contestants of benches/languages, which describes the protocol: benchmark.rb CONTESTANT

RELEASE = 'if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) end'
RETRY_MS = ENV["BENCH_RETRY_MS"].to_f
# The pause between two attempts, in seconds. The default is that of redlock-rb.
RETRY_DELAY = RETRY_MS.zero? ? 0.2..0.25 : (RETRY_MS * 0.0005)..(RETRY_MS * 0.0015)

def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

# Returns a function that holds a lock for its block, on one server after the other. That is the least that redlock-rb does, and
# Debian has no package of it. Each caller gets its own connections, as from a pool.
def by_hand(name)
  nodes = ENV.fetch("REDLOCK_NODES").split(",").map { |url| Redis.new(url: url) }
  digest = nodes.map { |node| node.script(:load, RELEASE) }.first
  release = ->(token) { nodes.each { |node| node.evalsha(digest, keys: [name], argv: [token]) } }
  lambda do |&work|
    token = SecureRandom.uuid
    until nodes.count { |node| node.set(name, token, nx: true, px: 10_000) } > nodes.size / 2
      release.call(token)
      sleep rand(RETRY_DELAY)
    end
    work.call
    release.call(token)
  end
end

# Returns the description of a contestant, and a function that makes the function of the caller with a lock name.
def contestant(which)
  if which == "redis-rb"
    require "redis"
    require "securerandom"
    return ["by hand on redis-rb #{Redis::VERSION}", method(:by_hand)]
  end
  require "redlock/ffi"
  client = Redlock::FFI::Client.new
  case which
  when "synchronize" then ["libredlock", ->(name) { ->(&work) { client.synchronize(name, &work) } }]
  when "lock!" then ["libredlock", ->(name) { ->(&work) { client.lock!(name, ttl: 10, wait: 60, &work) } }]
  else abort "no contestant is named #{which.inspect}"
  end
end

def repeat(hold, deadline)
  locks = 0
  while locks.zero? || now < deadline
    hold.call { Thread.pass }
    locks += 1
  end
  locks
end

# The first caller is the main thread, and the round begins when all threads exist.
def free(callers, seconds)
  deadlines = Queue.new
  others = callers.drop(1).map { |hold| Thread.new { repeat(hold, deadlines.pop) } }
  Thread.pass until deadlines.num_waiting == others.size
  begun = now
  others.each { deadlines << (begun + seconds) }
  [repeat(callers.first, begun + seconds) + others.sum(&:value), now - begun]
end

def contended(hold, pause, seconds)
  begun = now
  times = []
  while times.empty? || now < begun + seconds
    times << (now - begun)
    hold.call do
      times << (now - begun)
      sleep pause
    end
    sleep pause
  end
  times
end

$stdout.sync = true
description, new_caller = contestant(ARGV.fetch(0))
callers = Hash.new { |known, name| known[name] = new_caller.call(name) }
puts description
$stdin.each_line do |line|
  case line.split
  in ["free", name, count, seconds] then puts free(Array.new(Integer(count)) { callers["#{name}/#{_1}"] }, Float(seconds)).join(" ")
  in ["contended", name, pause, seconds] then puts contended(callers[name], Float(pause), Float(seconds)).join(" ")
  end
end
