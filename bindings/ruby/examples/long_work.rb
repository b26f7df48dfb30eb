# frozen_string_literal: true

# Work that takes longer than the ttl. The lease is extended automatically, each step checks it, and a loss is reported at once.
# Work that reads must store its fencing token first, or a late write can come between its read and its write.
require "redlock/ffi"

# The client finds its servers in REDLOCK_SERVERS or REDIS_URL.
client = Redlock::FFI::Client.new
client.lock!("reports/2024", ttl: 3, max_hold: 60, fence: true) do |lease|
  lease.on_lost { warn "lost: stop" }
  5.times do |step|
    lease.check!
    sleep 0.7
    puts "step #{step} written with fence #{lease.fence.positive?}"
  end
end
puts "report done"
