# frozen_string_literal: true

# Makes the calls of situations.toml with the layer for redlock-rb.
require "delegate"
require "redis"
require "redlock/compat"

# Each method is one call.
class Application
  def initialize(url, kind)
    @url = url
    @name = "job"
    @client = case kind
              when "url" then url
              when "cluster" then cluster_client
              else Redis.new(url: url)
              end
  end

  def names(name) = @name = name

  def lock(ttl = 60_000, retries = 0, delay = 200)
    @manager = Redlock::Client.new([@client], retry_count: retries, retry_delay: delay)
    @held = @manager.lock(@name, ttl)
  end

  def check = @manager.valid_lock?(@held)
  def extend = @manager.lock(@name, 60_000, extend: @held, extend_only_if_locked: true)
  def release = @manager.unlock(@held)
  def wrap = @client = SimpleDelegator.new(@client)

  def enter
    Redlock::Client.new([@client]).lock!(@name, 60_000) do
      puts "inside"
      $stdin.gets
    end
  end

  def jobs(count)
    count.times do
      client = Redis.new(url: @url)
      Redlock::Client.new([client]).lock!(@name, 60_000) { nil }
      client.close
    end
  end

  private

  def cluster_client
    return Redis.new(cluster: [@url]) if Redis::VERSION.to_i < 5

    require "redis/cluster"
    Redis::Cluster.new(nodes: [@url])
  end
end

$stdout.sync = true
application = Application.new(*ARGV.last(2))
puts "ready"
$stdin.each_line do |line|
  name, *words = line.split
  puts false.equal?(application.public_send(name, *words.map { |word| Integer(word, exception: false) || word })) ? "false" : "ok"
rescue StandardError => e
  warn e.inspect
  puts e.class.name.delete_prefix("Redlock::")
end
