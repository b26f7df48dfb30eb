# frozen_string_literal: true

# Observes the locks of a client, as you would for metrics. Each method is optional.
require "redlock/ffi"

class Metrics
  def acquired(name, waited) = puts("#{name}: waited #{waited.floor} s")
  def released(name, held) = puts("#{name}: held #{held.floor} s")
  def lost(name, why) = warn("#{name}: #{why}")
end

client = Redlock::FFI::Client.new(observer: Metrics.new)
client.synchronize("orders/42") { puts "order shipped" }
