# frozen_string_literal: true

# Takes a lease and releases it. The lock is not extended, so the work must end within its TTL.
require "redlock/ffi"

client = Redlock::FFI::Client.new
lease = client.lock!("orders/42", ttl: 30)
begin
  puts "order shipped"
ensure
  begin
    lease.unlock
  rescue Redlock::FFI::NoQuorumError, Redlock::FFI::UnknownError => e
    warn e.message # The library repeats the release. Only LostError means that the work was unprotected.
  end
end
