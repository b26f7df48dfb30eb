# frozen_string_literal: true

# A job that several machines start at the same time. The first one runs it, and the others skip it.
require "redlock/ffi"

# The client finds its servers in REDLOCK_SERVERS or REDIS_URL.
client = Redlock::FFI::Client.new
ran = client.lock("jobs/nightly", wait: 5, min_hold: 50, max_hold: 3600) do |lease|
  puts "job runs with token #{lease.token[0, 8]}..."
  true
end
puts ran ? "job done" : "somebody else runs it"
