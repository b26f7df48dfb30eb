# frozen_string_literal: true

# Waits for a lock for a limited time, and reports the reason for a failure.
require "redlock/ffi"

# The client finds its servers in REDLOCK_SERVERS or REDIS_URL.
client = Redlock::FFI::Client.new
client.lock!("orders/42", ttl: 10) do
  waiter = Thread.new do
    client.lock!("orders/42", ttl: 10, wait: 1) { puts "never reached" }
  rescue Redlock::FFI::NotAcquiredError => e
    puts e.message
    puts "node 1: #{e.nodes.first.outcome}"
  end
  waiter.join
end
client.lock!("orders/42", ttl: 10, wait: 1) { puts "order shipped" }
