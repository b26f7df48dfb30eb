# frozen_string_literal: true

require_relative "spec_helper"
require_relative "slow_proxy"
require "redis"
require "redlock/compat"

RSpec.describe "A new connection of Redlock::Client" do
  def connect_timeout(server, **options)
    found = nil
    allow(Redlock::FFI::Client).to receive(:new) { |_urls, given| found = given[:connect_timeout] }
    Redlock::Client.new([server], key_prefix: fresh, **options)
    found
  end

  it "may be slow if the Redis client allows it" do
    proxy = SlowProxy.new
    proxy.pause(800)
    client = Redlock::Client.new([{ url: proxy.url, timeout: 3 }], retry_count: 0, redis_timeout: 0.7)
    expect(client.lock!(fresh, 30_000) { :held }).to eq :held
  end

  it "keeps the read timeout of a Redis client, which redis_timeout does not shorten" do
    proxy = SlowProxy.new
    [{ url: proxy.url, timeout: 3 }, Redis.new(url: proxy.url, timeout: 0.9)].each do |server|
      client = Redlock::Client.new([server], retry_count: 0, redis_timeout: 0.1)
      held = client.lock(fresh, 30_000, retry_count: 20)
      proxy.pause(300)
      expect(client.valid_lock?(held)).to be true
    end
  end

  it "keeps a short node timeout if the program has chosen it for every server" do
    found = []
    allow(Redlock::FFI::Client).to receive(:new) { |_urls, given| found << given[:node_timeout] }
    [URLS[0], { url: URLS[0], timeout: 0.05 }, { url: URLS[0], read_timeout: 0.4 }, { url: URLS[0] }].each do |server|
      Redlock::Client.new([server], key_prefix: fresh, redis_timeout: 0.1)
    end
    expect(found).to eq [0.1, 0.1, 0.4, nil]
  end

  it "gets twice redis_timeout, up to two seconds" do
    expect([nil, 0.1, 0.3, 1.5, 5].map { |time| connect_timeout(URLS[0], redis_timeout: time) }).to eq [nil, 0.5, 0.6, 2, 5]
    expect(connect_timeout(URLS[0].sub("redis", "rediss"), redis_timeout: 0.3)).to eq 0.6
  end

  it "outlives its attempt with TLS, unless the program has chosen a short connect timeout" do
    library = Redlock::FFI.module_eval("C", __FILE__, __LINE__)
    allow(library).to receive(:options_keep_handshakes).and_call_original
    Redlock::Client.new([{ url: URLS[0], connect_timeout: 0.7 }], key_prefix: fresh, redis_timeout: 0.2)
    expect(library).not_to have_received(:options_keep_handshakes)
    [URLS[0], Redis.new(url: URLS[0])].each { |server| Redlock::Client.new([server], key_prefix: fresh, redis_timeout: 0.2) }
    expect(library).to have_received(:options_keep_handshakes).twice
  end

  it "gets no extra time if another Sentinel or cluster member can be tried" do
    expect(%w[redis+sentinel://a/master redis://a,b].map { |url| connect_timeout(url, redis_timeout: 0.4) }).to all(eq(0.5))
  end

  it "follows the timeouts of a Redis client, to which redlock-rb does not apply redis_timeout" do
    { { timeout: 5 } => 2, { timeout: 0.1 } => 0.5, { read_timeout: 0.4 } => 0.8, { connect_timeout: 0.7 } => 0.7,
      { connect_timeout: 0.6, read_timeout: 0.6 } => 0.6 }.each do |timeouts, expected|
      settings = { url: URLS[0], **timeouts }
      expect([settings, Redis.new(**settings)].map { |server| connect_timeout(server, redis_timeout: 0.2) }).to all(eq(expected))
    end
  end
end
