# frozen_string_literal: true

# Takes a lease and releases it. The lock is extended until then, so release it in an `ensure` clause.
require "redlock/ffi"

client = Redlock::FFI::Client.new
lease = client.lock!("orders/42")
begin
  puts "order shipped"
ensure
  begin
    lease.unlock
  rescue Redlock::FFI::NoQuorumError, Redlock::FFI::UnknownError => e
    warn e.message # The library repeats the release. Only LostError means that the work was unprotected.
  end
end
