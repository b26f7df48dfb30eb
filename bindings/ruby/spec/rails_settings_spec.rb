# frozen_string_literal: true

require "active_support"
require "active_support/core_ext/hash/indifferent_access"
require "active_support/ordered_options"
require "redlock/compat"
require_relative "spec_helper"

RSpec.describe "The settings that Rails reads with config_for" do
  let(:name) { fresh }
  let(:url) { "#{URLS.first}/2" }
  let(:settings) { ActiveSupport::OrderedOptions.new.update(url: url, reconnect_attempts: 1) }
  let(:other) { connect(url) }

  it "name the server and the database of a client" do
    [settings, [settings], settings.with_indifferent_access].each do |given|
      expect(connect(given).synchronize(name) { other.locked?(name) }).to be true
    end
  end

  it "name those of the interface of redlock-rb" do
    [settings, [settings]].each do |given|
      expect(Redlock::Client.new(given, redis_timeout: 2).lock!(name, 30_000) { other.locked?(name) }).to be true
    end
  end

  it "may also describe Sentinels" do
    sentinel = { host: "127.0.0.1", port: Integer(NOWHERE[/\d+\z/]) }
    nodes = ->(one) { connect({ name: "main", sentinels: [one] }).then { |client| client.nodes.tap { client.close } } }
    expect(nodes.call(ActiveSupport::OrderedOptions.new.update(sentinel))).to eq nodes.call(sentinel)
    expect(nodes.call(sentinel.with_indifferent_access)).to eq nodes.call(sentinel)
  end
end
