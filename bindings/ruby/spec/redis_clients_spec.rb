# frozen_string_literal: true

require "connection_pool"
require "json"
require "openssl"
require "redis"
require "redis/namespace"
require_relative "spec_helper"
require "redlock/compat"

# This runs with the first redis-rb on the load path. Version 5 and later are built on redis-client, which is then tested too.
REDIS_CLIENT = Redis::VERSION.to_i >= 5
require "redis/cluster" if REDIS_CLIENT

# Builds real clients from the settings of tests/conformance/clients.json. A builder returns nil for a setting that its library lacks.
module RedisClients
  FOLDER = File.expand_path("../../../tests/conformance", __dir__)
  CASES = JSON.parse(File.read("#{FOLDER}/clients.json"), symbolize_names: true).fetch(:cases)
  NAMES = { "address_map" => "fixed_hostname", "prefix" => "key_prefix", "tls_ca_pem" => "cert_store" }.freeze

  class << self
    def fill(value, values)
      case value
      when Hash then value.transform_values { |inner| fill(inner, values) }
      when Array then value.map { |inner| fill(inner, values) }
      when /\A\$\{([^}]*)\}\z/ then values.fetch($1)
      when String then value.gsub(/\$\{(.*?)\}/) { values.fetch($1).to_s }
      else value
      end
    end

    def hash_of(settings) = (options(settings) unless settings[:kind] == "double")&.then { |hash| { **hash, namespace: settings[:prefix]&.chomp(":") } }

    def redis(settings)
      return fake(settings) if settings[:kind] == "double"
      return if settings[:provider] && !callable_passwords?

      options = options(settings) or return
      client = REDIS_CLIENT ? (options[:nodes] ? Redis::Cluster : Redis).new(options) : Redis.new(redis_4_options(options))
      settings[:prefix] ? Redis::Namespace.new(settings[:prefix].chomp(":"), redis: client) : client
    end

    def pool(settings) = redis(settings)&.then { |client| ConnectionPool.new(size: 1) { client } }

    def redis_client(settings)
      return if settings[:kind] == "double" || settings[:prefix] || (settings[:provider] && !callable_passwords?)

      options = options(settings) or return
      RedisClient.public_send({ "sentinel" => :sentinel, "cluster" => :cluster }.fetch(settings[:kind], :config), **options).new_pool
    end

    # A client learns addresses with its first command. Returns false if it cannot send one: redis-rb 4 reads no certificate file.
    # With redis-rb 6, a cluster client speaks TLS to the plain ports of members that have both.
    def use(server, settings)
      return false if Hash === server || (settings[:tls_cert_file] && !REDIS_CLIENT)
      return false if settings[:members] && settings[:tls] && Redis::VERSION.to_i >= 6

      case server
      when ConnectionPool then server.with { |client| use(client, settings) }
      when Redis::Namespace then use(server.redis, settings)
      else server.call("PING")
      end
    end

    private

    def callable_passwords? = REDIS_CLIENT && Gem::Version.new(RedisClient::VERSION) >= Gem::Version.new("0.23")

    # fakeredis makes itself the default driver when it is loaded. It does not support later versions of redis-rb.
    def fake(settings)
      return if REDIS_CLIENT

      require "fakeredis"
      FakeRedis.disable
      Redis.new(**settings.slice(:host, :port), driver: Redis::Connection::Memory)
    end

    # An application decrypts a private key itself, so no client has a setting for the passphrase.
    def options(settings)
      return if settings[:tls_key_password]

      provider = settings[:provider]
      { **settings.slice(:url, :host, :port, :path, :db, :username, :password, :sentinels, :sentinel_password),
        **(provider ? { username: provider[:username], password: ->(user) { provider[:password] if user == provider[:username] } } : {}),
        name: settings[:master], role: settings[:role]&.to_sym, nodes: settings[:members], ssl: settings[:tls],
        fixed_hostname: ("127.0.0.1" if settings[:address_map]), ssl_params: (ssl_params(settings) if settings[:tls]) }.compact
    end

    def ssl_params(settings)
      { ca_file: settings[:tls_ca_file], verify_mode: (OpenSSL::SSL::VERIFY_NONE if settings[:tls_verify] == false),
        cert_store: settings[:tls_ca_pem]&.then { |pem| OpenSSL::X509::Store.new.add_cert(OpenSSL::X509::Certificate.new(pem)) },
        cert: settings[:tls_cert_file] || settings[:tls_cert_pem]&.then { |pem| OpenSSL::X509::Certificate.new(pem) },
        key: settings[:tls_key_file] || settings[:tls_key_pem]&.then { |pem| OpenSSL::PKey.read(pem) } }.compact
    end

    def redis_4_options(options)
      { **options.except(:name, :nodes, :sentinel_password), host: options[:name] || options[:host], cluster: options[:nodes],
        sentinels: options[:sentinels]&.map { |sentinel| { **sentinel, password: options[:sentinel_password] } } }.compact
    end
  end
end

RSpec.describe "A Redis client of the application (redis-rb #{Redis::VERSION})" do
  before(:all) do
    @fixture = IO.popen(["#{RedisClients::FOLDER}/client-servers"], "r+")
    @values = JSON.parse(@fixture.gets)
  end
  after(:all) { @fixture.close }

  let(:name) { fresh }
  let!(:log) { capture_log }

  def value(key) = @values.fetch(key)
  def address(server) = "127.0.0.1:#{value("#{server}.port")}"
  def nodes(*servers) = connect(servers).nodes

  def exists?(server, key, db = 0)
    login = server == "open" ? {} : { "REDISCLI_AUTH" => value("password") }
    IO.popen([login, "redis-cli", "-s", value("#{server}.control"), "-n", db.to_s, "exists", key], &:read) == "1\n"
  end

  def expect_lock(server, expected, **options)
    client = connect(server, **options)
    expected.fetch(:masters, { "" => expected[:server] }).each do |tag, master|
      key = "#{expected[:key_prefix]}#{tag}#{name}"
      client.synchronize("#{tag}#{name}", wait: 20) { expect(exists?(master, key, expected.fetch(:db, 0))).to be true }
    end
    client.close(timeout: nil)
  end

  def check(server, expected, **options)
    setting = expected[:setting]
    words = Regexp.new(Regexp.union([expected[:mentions], RedisClients::NAMES.fetch(setting, setting)].compact).source, Regexp::IGNORECASE)
    case expected.fetch(:result)
    when "refused" then expect { connect(server) }.to raise_error(ArgumentError, words)
    when "fails"
      client = connect(server)
      refusal = expected[:mentions] ? [ArgumentError, words] : [Redlock::FFI::Error]
      expect { client.try_lock(name) }.to raise_error(*refusal) { |error| expect(error.message).not_to include "not-the-secret" }
    else
      expect_lock(server, expected, **options)
      expect(log.string).not_to include "WARN"
    end
  end

  RedisClients::CASES.product([:hash_of, :redis, :pool, *(:redis_client if REDIS_CLIENT)]) do |entry, builder|
    it "#{builder}: #{entry[:name]}" do
      settings = RedisClients.fill(entry[:settings], @values)
      server = RedisClients.public_send(builder, settings) or skip "this client has no such setting"
      expected = entry.dig(:differences, :ruby, :expect) || entry[:expect]
      check(server, expected)
      check(server, expected) if expected[:result] == "locks" && RedisClients.use(server, settings)
      expect_lock(server, entry[:expect], tls_ca_pem: settings[:tls_ca_pem]) if settings[:tls_ca_pem]
    end
  end

  it "keeps the server of a URL, whatever stands beside it" do
    path = value("secured.path").sub(" ", "%20")
    { { url: "unix://#{path}?db=2" } => "unix://#{path}?db=2", { url: value("secured.path") } => "unix://#{path}",
      { url: "redis://#{address('open')}/3?db=3" } => "redis://#{address('open')}/3",
      { url: "valkeys://#{address('open')}/1", db: 0 } => "rediss://#{address('open')}",
      { url: "redis://#{address('open')}/1", ssl: true } => "rediss://#{address('open')}/1",
      { url: "redis://#{address('open')}", port: value("secured.port") } => "redis://#{address('secured')}",
      { url: "redis+sentinel://#{address('sentinel')}/main/4" } => "redis+sentinel://#{address('sentinel')}/main/4" }.each do |settings, url|
      [nil, "p@ss/word"].each { |password| expect(nodes({ **settings, password: password })).to eq [url] }
    end
    expect_lock({ url: "unix://#{path}?db=2&pass=old", password: value("password") }, { server: "secured", db: 2 })
  end

  it "is refused if a setting makes no sense or cannot be honoured" do
    here = { host: "127.0.0.1", port: value("closed_port") }
    { { url: address("open"), password: "x" } => /scheme/, { **here, host: "x@127.0.0.1" } => /host/,
      { path: "redis://:secret@#{address('open')}" } => /\Apath must be that of a Unix socket: pass a URL as url:\z/,
      { sentinels: [here] } => /name of their master/, { sentinels: [], name: "main" } => /sentinels is empty/,
      { sentinels: [here, { **here, password: "x" }], name: "main" } => /same username, password/,
      { sentinels: [here], name: "main", sentinel_password: ->(_) { "x" } } => /sentinel_password/,
      { **here, ssl: true, ssl_params: { ciphers: "HIGH" } } => /ciphers is not supported/,
      { **here, ssl: true, ssl_params: { verify_hostname: false } } => /verify_hostname/,
      { **here, ssl: true, ssl_params: { key: "no such file" } } => /key must be/,
      Object.new => /not a server: Object/ }.each do |server, message|
      expect { connect([server]) }.to raise_error(ArgumentError, message)
    end
    [{ url: "redis://#{address('open')}?nonsense=1" }, { url: "redis://:#{value('closed_port')}?x@#{address('open')}", db: 1 }].each do |settings|
      expect { connect(settings) }.to raise_error(Redlock::FFI::ConfigError)
    end
    require "redis/distributed"
    expect { connect(Redis::Distributed.new([NOWHERE])) }.to raise_error(ArgumentError, /Redis::Distributed/)
  end

  it "uses TLS if any of its settings asks for that" do
    url, params = "redis://127.0.0.1:#{value('open.tls_port')}", { ssl_params: { ca_file: value("ca_file") } }
    [{ url: url, ssl: true }, { url: url.sub("redis", "rediss") }].each do |settings|
      [settings.merge(params), Redis.new(**settings, **params)].each { |server| expect_lock(server, { server: "open" }) }
    end
    expect_lock({ url: url.sub("redis", "rediss"), ssl: false, **params }, { server: "open" })
  end

  it "keeps min_replicas of its URL" do
    url, member = "redis://#{address('open')}?min_replicas=1", "redis://#{address('cluster')}?min_replicas=1"
    cluster = REDIS_CLIENT ? Redis::Cluster.new(nodes: [member], password: value("password")) : Redis.new(cluster: [member], password: value("password"))
    [Redis.new(url: url), ConnectionPool.new { Redis.new(url: url) }, { url: url, db: 1 }, cluster].each do |server|
      expect { connect(server).try_lock(fresh) }.to raise_error(Redlock::FFI::NoQuorumError, /replica/)
    end
  end

  it "may be a cluster client whose members are down", if: REDIS_CLIENT do
    member = "redis://127.0.0.1:#{value('closed_port')}"
    cluster = Redis::Cluster.new(nodes: [member])
    config = RedisClient.cluster(nodes: [member])
    [cluster, ConnectionPool.new { cluster }, config.new_pool, ConnectionPool::Wrapper.new { config.new_client }].each do |server|
      expect(nodes(server)).to eq [member]
      expect { Redlock::Client.new([server]) }.not_to raise_error
    end
  end

  it "may be a cluster client that returns to its configured endpoint, as locks do" do
    settings = { nodes: ["redis://#{address('cluster')}"], password: value("password"), connect_with_original_config: true }
    clients = REDIS_CLIENT ? [Redis::Cluster.new(**settings), RedisClient.cluster(**settings).new_client] : []
    [settings, *clients].each do |server|
      expect_lock(server, { server: "cluster" })
      expect { Redlock::Client.new([server]) }.not_to raise_error
    end
  end

  it "may have discovered further Sentinels", if: REDIS_CLIENT do
    sentinel = { host: "localhost", port: value("sentinel.port"), password: value("sentinel.password") }
    config = RedisClient.sentinel(name: "main", sentinels: [sentinel], password: value("password"))
    # Sentinels learn of each other from such messages.
    hello = ["127.0.0.1", value("closed_port"), "a" * 40, 0, "main", "127.0.0.1", value("secured.port"), 0].join(",")
    RedisClient.new(**sentinel).call("PUBLISH", "__sentinel__:hello", hello)
    config.new_client.call("PING")
    expect(config.sentinels.map(&:port)).to include value("closed_port")
    expect_lock(config.new_client, { server: "secured" })
  end

  it "gives locks only its configured Sentinels if it is from redis-rb", if: REDIS_CLIENT do
    sentinel = { host: "localhost", port: value("sentinel.port") }
    redis = Redis.new(name: "main", sentinels: [sentinel], sentinel_password: value("sentinel.password"), password: value("password"))
    hello = ["127.0.0.1", value("closed_port"), "a" * 40, 0, "main", "127.0.0.1", value("secured.port"), 0].join(",")
    RedisClient.new(**sentinel, password: value("sentinel.password")).call("PUBLISH", "__sentinel__:hello", hello)
    redis.ping
    expect(redis._client.config.sentinels.map(&:port)).to include value("closed_port")

    [redis, ConnectionPool.new { redis }].each do |given|
      locks = Redlock::FFI::Client.new(given)
      expect(locks.nodes.first.scan(/:(\d+)/).flatten).to eq [sentinel[:port].to_s]
      locks.close
    end
    expect_lock(redis, { server: "secured" })
  end

  it "may have a certificate chain and a key as PEM text" do
    params = { ca_file: value("ca_file"), cert: value("cert_file"), extra_chain_cert: [OpenSSL::X509::Certificate.new(value("ca_pem"))],
               key: value("key_pem"), min_version: OpenSSL::SSL::TLS1_2_VERSION }
    expect_lock({ url: "rediss://127.0.0.1:#{value('secured.tls_port')}", password: value("password"), ssl_params: params }, { server: "secured" })
  end

  it "has the parameters of its URL followed or refused, also beside a login" do
    url = "redis://#{address('open')}/2"
    expect_lock({ url: "#{url}?pool_size=3", password: nil }, { server: "open", db: 2 })
    expect { connect({ url: "#{url}?namespace=shop", password: nil }) }.to raise_error(Redlock::FFI::ConfigError, /namespace.*key_prefix/)
    expect { connect({ url: "#{url}?virtual_host=3", password: nil }) }.to raise_error(ArgumentError, /virtual_host/)
  end

  it "is refused if a parameter of its URL names a database that Redis clients may not use" do
    { "/2?db=5" => 2, "?database=5" => 0 }.each do |ending, other|
      expect { connect({ url: "redis://#{address('open')}#{ending}" }) }
        .to raise_error(ArgumentError, %r{database 5 for locks.*may use database #{other}:.*the path /5})
    end
  end

  it "may name a database twice if all clients agree" do
    url = "redis://#{address('open')}"
    [{ url: "#{url}/5?db=5" }, { url: "#{url}/5?db=2", password: nil }, { url: "#{url}/2?db=3", db: 5 }].each do |settings|
      expect_lock(settings, { server: "open", db: 5 })
    end
  end

  it "is refused if a cluster's first node names another database" do
    url = "redis://#{address('open')}"
    { { nodes: ["#{url}/3", url] } => [0, 3], { cluster: [{ url: url, db: 4 }] } => [0, 4],
      { nodes: ["#{url}/0"], db: 5 } => [5, 0] }.each do |settings, (used, other)|
      expect { connect(settings) }.to raise_error(ArgumentError, /database #{used} for locks.*may use database #{other}:/)
    end
  end

  it "may name a database on which a cluster's first node and the other settings agree" do
    url = "redis://#{address('open')}"
    [{ nodes: ["#{url}/0"] }, { nodes: [url], db: 3 }, { nodes: ["#{url}/3"], db: 3 }].each do |settings|
      expect_lock(settings, { server: "open", db: settings.fetch(:db, 0) })
    end
  end

  it "is refused if its settings name no host, unless a port means localhost for every Redis client" do
    convert = lambda do |settings, variable|
      stub_const("ENV", ENV.to_h.merge("REDIS_URL" => variable).compact)
      Redlock.const_get(:Servers).convert([settings], {}).first
    end
    port = value("open.port")
    [nil, "redis://#{address('secured')}"].each { |variable| expect(convert.call({ port: port }, variable)).to eq ["redis://localhost:#{port}"] }
    { { url: nil, db: 2 } => nil, { port: port } => "redis://127.0.0.2:#{port}" }.each do |settings, variable|
      expect { convert.call(settings, variable) }.to raise_error(ArgumentError, /no url, host or path/)
    end
  end

  it "is refused if it has a connector" do
    expect { connect({ url: NOWHERE, connector: Object }) }.to raise_error(ArgumentError, /connector/)
  end

  it "gets the prefix of its namespace from key_prefix, also with the interface of redlock-rb" do
    shop = Redis::Namespace.new("shop", redis: Redis.new(url: "redis://#{address('open')}"))
    expect_lock(shop, { server: "open", key_prefix: "shop:" }, key_prefix: "shop:")
    expect_lock(shop, { server: "open" }, key_prefix: "")
    expect { Redlock::Client.new([shop]) }.to raise_error(ArgumentError, /key_prefix: "".*key_prefix: "shop:"/)
    manager = Redlock::Client.new([shop], key_prefix: "shop:", redis_timeout: 2)
    expect(manager.lock!(name, 30_000) { exists?("open", "shop:#{name}") }).to be true
    expect(log.string).not_to include "WARN"
  end

  it "may be a test double, which only a call outside the test mode refuses" do
    client, manager = connect({ driver: :memory }), Redlock::Client.new([{ driver: :memory }])
    [-> { client.try_lock(name) }, -> { manager.lock(name, 1_000) }, -> { manager.locked?(name) }].each do |call|
      expect(&call).to raise_error(ArgumentError, %r{test double.*memory://per-process.*testing_mode.*TCP server})
    end
    manager.testing_mode = :bypass
    expect([manager.lock!(name, 1_000) { :mine }, manager.locked?(name)]).to eq [:mine, false]
    Redlock::FFI.testing_mode = :bypass
    expect([client.synchronize(name) { :mine }, client.nodes]).to eq [:mine, ["unix:///dev/null"]]
  end

  it "lets subclasses of Redlock::Client send commands of their own through @servers, as with redlock-rb" do
    url = "redis://#{address('open')}"
    given = [Redis.new(url: url), *([url, { path: value("secured.path"), password: value("password") }] if REDIS_CLIENT)]
    given.each do |server|
      connections = Redlock::Client.new([server], redis_timeout: 2).instance_variable_get(:@servers)
      expect(connections.map { |connection| connection.synchronize { |client| client.call("PING") } }).to eq ["PONG"]
    end
  end
end
