# frozen_string_literal: true

# Makes the calls of situations.toml with the layer for redlock-rb.
require "delegate"
require "redis"
require "redlock/compat"

# Each method is one call.
class Application
  def initialize(url)
    @url = url
    @client = Redis.new(url: url)
  end

  def lock(ttl = 60_000, retries = 0, delay = 200)
    @manager = Redlock::Client.new([@client], retry_count: retries, retry_delay: delay)
    @held = @manager.lock("job", ttl)
  end

  def check = @manager.valid_lock?(@held)
  def extend = @manager.lock("job", 60_000, extend: @held, extend_only_if_locked: true)
  def release = @manager.unlock(@held)
  def wrap = @client = SimpleDelegator.new(@client)

  def enter
    Redlock::Client.new([@client]).lock!("job", 60_000) do
      puts "inside"
      $stdin.gets
    end
  end

  def jobs(count)
    count.times do
      client = Redis.new(url: @url)
      Redlock::Client.new([client]).lock!("job", 60_000) { nil }
      client.close
    end
  end
end

$stdout.sync = true
application = Application.new(ARGV.last)
puts "ready"
$stdin.each_line do |line|
  name, *numbers = line.split
  puts false.equal?(application.public_send(name, *numbers.map { |number| Integer(number) })) ? "false" : "ok"
rescue StandardError => e
  warn e.inspect
  puts e.class.name.delete_prefix("Redlock::")
end
