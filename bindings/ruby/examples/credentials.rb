# frozen_string_literal: true

# Logs in with a password that expires, such as a token of AWS IAM or Microsoft Entra ID.
require "redlock/ffi"

# Ask your identity service here. This runs in a thread of its own. Only the password is required, and may be a plain String.
provider = lambda do
  { username: "app", password: "token", expires_at: Time.now + 900 }
end

# If your servers have different logins, pass an array with one provider for each.
client = Redlock::FFI::Client.new(credentials: provider)
client.synchronize("orders/42") { puts "order shipped" }
