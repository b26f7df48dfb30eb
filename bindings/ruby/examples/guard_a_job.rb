# frozen_string_literal: true

# A job that several machines start at the same time. One runs it, and the others stand by in case that one dies.
require "redlock/ffi"

# The client finds its servers in REDLOCK_SERVERS or REDIS_URL.
client = Redlock::FFI::Client.new
ran = client.once("jobs/nightly", every: 86_400) do |lease|
  puts "job runs with token #{lease.token[0, 8]}..."
  true
end
puts ran ? "job done" : "somebody else runs it"
