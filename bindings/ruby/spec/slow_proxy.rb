# frozen_string_literal: true

require "socket"
require "uri"

# A slow connection to the first server. tests/conformance/README.md describes it.
class SlowProxy
  def initialize(round_trip_ms = 0) = @port = ask("PROXY #{round_trip_ms}")
  def url = "redis://127.0.0.1:#{@port}"
  def pause(ms) = ask("PAUSE #{@port} #{ms}")

  private

  def ask(command)
    address = URI(ENV.fetch("REDLOCK_TEST_NETWORK"))
    TCPSocket.open(address.host, address.port) do |socket|
      socket.puts(command)
      Integer(socket.gets.delete_prefix(":"))
    end
  end
end
