# frozen_string_literal: true

require_relative "spec_helper"

RSpec.describe "The statistics in the test mode" do
  zero = { attempts: 0, acquired: 0, contended: 0, no_quorum: 0, released: 0, extended: 0, lost: 0, acquire_seconds: 0.0, nodes: [] }

  before do
    stub_const("ENV", ENV.to_h.except("REDLOCK_SERVERS", "REDIS_URL"))
    Redlock::FFI.testing_mode = :bypass
  end

  it "are zero for a client without a server" do
    client = Redlock::FFI::Client.new
    expect(client.synchronize(fresh) { client.stats.to_h }).to eql zero
    expect(client.nodes).to eq []
  end

  it "count a fake as one node" do
    client = connect({ driver: :memory })
    expect([client.stats.attempts, client.stats.nodes.size, client.nodes.size]).to eq [0, 1, 1]
  end

  it "list the nodes of a client that has a URL" do
    ENV["REDIS_URL"] = URLS.first
    clients = [connect(URLS.first), Redlock::FFI::Client.new]
    expect(clients.map { |client| client.stats.nodes.map(&:url) }).to all(eq([URLS.first]))
    ENV.delete("REDIS_URL")
    expect(clients.map(&:nodes)).to all(eq([URLS.first]))
  end

  it "are an error after the close, and after the test mode" do
    expect { Redlock::FFI::Client.new.tap(&:close).stats }.to raise_error(Redlock::FFI::ClosedError)
    Redlock::FFI.testing_mode = nil
    expect { Redlock::FFI::Client.new.stats }.to raise_error(Redlock::FFI::ConfigError, /no server is known/)
  end
end
