# frozen_string_literal: true

# A client of the soak test that uses the Ruby gem. client.rs describes the environment variable, record.rs the records,
# and store.rs the two scripts of the store.

require "logger"
require "redlock/ffi"
require "socket"

# Anything on standard error fails the run, and warnings about the servers are expected.
Redlock::FFI.logger = Logger.new(nil)

NUMBER, INCARNATION, SEED, URLS, PORT, LOG, CALM, READ, WRITE, PATIENCE_MS = ENV.fetch("REDLOCK_SOAK_CLIENT").split
PREFIX = ENV.fetch("REDLOCK_SOAK_PREFIX")

def now = Process.clock_gettime(Process::CLOCK_BOOTTIME, :nanosecond)

# One process that locks, updates registers, and records what it did. Times are in seconds, those of records in nanoseconds.
class SoakClient
  def initialize
    @random = Random.new(SEED.to_i ^ NUMBER.to_i << 32 ^ INCARNATION.to_i)
    @log = File.open(LOG, "a").tap { |log| log.sync = true }
    @store = TCPSocket.new("127.0.0.1", PORT.to_i)
    @client = Redlock::FFI::Client.new(URLS.split(","), key_prefix: PREFIX, max_ttl: 3, restart_guard: :strict)
    @id = NUMBER.to_i << 56 | INCARNATION.to_i << 32
  end

  def run
    record("ready")
    until File.exist?(CALM)
      work(@random.rand(3), [0.3, 1, 3].sample(random: @random), [0, 0.5, 2.5].sample(random: @random), @random.rand < 0.3)
      sleep(@random.rand(0.02))
    end
    3.times { |resource| record("calm", resource, work(resource, 1, 20) ? "Ok" : "NotAcquired") }
    @client.close
    record("done")
  end

  private

  def record(*fields) = @log.write("#{fields.join(' ')}\n")

  def record_call(kind, called, wait, status)
    record("call", kind, called, now, (wait * 1000).to_i + PATIENCE_MS.to_i, status)
  end

  # Returns false if the store has seen a larger fencing token, else what the script returns.
  def ask_store(*words)
    @store.write("#{words.join(' ')}\r\n")
    first = @store.gets
    return Array.new(first[1..].to_i) { @store.gets && @store.gets.to_i } if first.start_with?("*")

    { ":1\r\n" => true, "$-1\r\n" => false }.fetch(first)
  end

  # Returns whether the lock was acquired.
  def work(resource, ttl, wait, auto_extend = false)
    kind, called, status = "lock", now, "Ok"
    begin
      @client.lock!("resource/#{resource}", ttl: ttl, wait: wait, fence: true, auto_extend: auto_extend) do |lease|
        record("lease", @id += 1, resource, called, now, valid_until(lease), lease.fence)
        record_call(kind, called, wait, status)
        update_register(lease, "Fenced:#{resource}")
        kind, called, wait = "unlock", now, 0
        record("over", @id, called)
      end
    rescue Redlock::FFI::Error => e
      status = e.class.name[/(\w+)Error\z/, 1]
    end
    record_call(kind, called, wait, status)
    kind == "unlock"
  end

  def valid_until(lease)
    asked, remaining = now, lease.remaining
    remaining.positive? ? asked + (remaining * 1e9).to_i : 0
  end

  # Reads the register, thinks for a while, and writes the next value if the lock is still held.
  def update_register(lease, register)
    seen = ask_store("EVALSHA", READ, 1, register, lease.fence)
    think(lease, 4 * @random.rand**16) # usually a moment, sometimes seconds
    return unless seen && lease.remaining > 0.005

    value, writer = seen
    record("write", @id, valid_until(lease))
    is_stored = ask_store("EVALSHA", WRITE, 2, register, "#{register}:history", lease.fence, value + 1, @id, writer)
    record("wrote", @id, now, !is_stored)
  end

  def think(lease, seconds)
    end_ns = now + (seconds * 1e9)
    known_until = valid_until(lease)
    while lease.held? && now < end_ns
      sleep(0.01)
      later = valid_until(lease)
      record("until", @id, known_until = later) if later > known_until
    end
  end
end

SoakClient.new.run
