# frozen_string_literal: true

require "json"
require_relative "slow_proxy"
require_relative "spec_helper"

# Runs the scenarios that all packages share. tests/conformance/README.md describes their steps.
class Scenario
  include RSpec::Matchers
  include Helpers

  TABLE = JSON.parse(File.read(File.expand_path("../../../tests/conformance/scenarios.json", __dir__)), symbolize_names: true)
  LANGUAGE = TABLE.dig(:languages, :ruby)
  RESULTS = { Redlock::FFI::NotAcquiredError => "not_acquired", Redlock::FFI::LostError => "lost", Redlock::FFI::ClosedError => "closed",
              Redlock::FFI::InvalidError => "invalid", ArgumentError => "invalid" }.freeze

  Thrown = Class.new(StandardError)
  # entered_with: the lease or term of each time that the block was entered. orders: how the block is to end.
  Call = Struct.new(:entered_with, :orders, :thread)

  class Observer
    attr_reader :calls
    attr_writer :broken

    def initialize = @calls = []

    %w[acquired released lost not_acquired].each do |event|
      define_method(event) do |name, *|
        @calls << [event, name]
        raise "the observer is broken" if @broken
      end
    end
  end

  def initialize(name, round_trip_ms)
    @proxy = round_trip_ms && SlowProxy.new(round_trip_ms)
    @name = name
    @observer = Observer.new
    @log = capture_log
    @clients = { "main" => new_client(observer: @observer), "other" => new_client(label: "web-3:812") }
    @calls = {}
  end

  def run(steps)
    steps.each do |step|
      fields = step.merge(step.dig(:except, :ruby).to_h).except(:do, :except, :why)
      send(:"step_#{step[:do]}", **fields)
    rescue StandardError, RSpec::Expectations::ExpectationNotMetError => e
      raise e, "#{JSON.generate(step)}: #{e.message}"
    end
  ensure
    @calls.each_value { |call| call.thread.kill.join }
    @clients.each_value(&:close)
  end

  private

  def new_client(**options) = @proxy ? Redlock::FFI::Client.new(@proxy.url, **options) : connect(URLS.first, **options)
  def main = @clients.fetch("main")
  def patiently(&block) = eventually(TABLE[:patience_ms] / 1000, &block)
  def ask(command) = Integer(Helpers.ask(URLS.first, command, @name).delete_prefix(":"))

  def request(options)
    options.except(:name).to_h { |name, value| name.end_with?("_ms") ? [name[..-4].to_sym, value / 1000r] : [name, value] }
  end

  def step_start(call:, form:, client: "main", options: {})
    method, fixed = { "block" => [:synchronize, {}], "skip" => [:try_lock, { auto_extend: true }], "lead" => [:lead, {}] }.fetch(form)
    state = @calls[call] = Call.new([], Thread::Queue.new)
    state.thread = Thread.new do
      @clients.fetch(client).public_send(method, options.fetch(:name, @name), **fixed.merge(request(options))) do |lease_or_term|
        state.entered_with << lease_or_term
        state.orders.pop == "throw" ? raise(Thrown) : :value
      end
    rescue StandardError => e
      e
    end
  end

  def step_entered(call:, times:) = patiently { @calls.fetch(call).entered_with.size == times }
  def step_finish(call:, by:) = @calls.fetch(call).orders << by
  def step_pause(ms:) = @proxy.pause(ms)
  def step_sleep(ms:) = sleep(ms / 1000.0)
  def step_acquire(options:) = @lease = main.lock!(@name, **request(options))
  def step_lease(action:) = @lease.public_send(action == "release" ? :unlock : action)
  def step_close(**release) = main.close(**release, timeout: 10)
  def step_inspect(held:) = expect(main.inspect_lock(@name).held?).to(be(held))
  def step_delete_key = ask("DEL")
  def step_logged(message:) = patiently { @log.string.lines.any? { |line| ["WARN", @name, message].all? { |part| line.include?(part) } } }
  def step_break_observer = @observer.broken = true
  def step_test_mode(mode:) = Redlock::FFI.testing_mode = mode.to_sym
  def step_lose = Redlock::FFI.lose_lock(@name)

  def step_pending(call:, ms:)
    step_sleep(ms: ms)
    expect(@calls.fetch(call)).to have_attributes(entered_with: [], thread: be_alive)
  end

  def step_told(call:)
    latest = @calls.fetch(call).entered_with.last
    patience = TABLE[:patience_ms] / 1000
    expect(latest.respond_to?(:stop?) ? latest.wait(patience) && latest.stop? : latest.wait_lost(patience) && latest.lost?).to be true
  end

  def step_result(call:, is:, message: nil)
    thread = @calls.fetch(call).thread
    patiently { !thread.alive? }
    result = thread.value
    expect({ value: "value", nil => "skipped" }[result] || { Thrown => "thrown", **RESULTS }.fetch(result.class, result)).to eq is
    expect(result.message).to include(message) if message
  end

  def step_key(is:)
    { "held" => true, "free" => false }.fetch(is) ? expect(ask("EXISTS")).to(eq(1)) : patiently { ask("EXISTS").zero? }
  end

  def step_key_ttl(default:)
    ttl_ms = LANGUAGE.fetch(default.to_sym)
    expect(ask("PTTL")).to be_between((ttl_ms / 3) + 1, ttl_ms)
  end

  def step_observed(events:)
    patiently { @observer.calls.size >= events.size }
    expect(@observer.calls).to eq events.product([@name])
  end
end

RSpec.describe "The shared scenario" do
  Scenario::TABLE.fetch(:scenarios).each do |scenario|
    next unless scenario.fetch(:when, {}) <= Scenario::LANGUAGE

    it("#{scenario[:id]}: #{scenario[:about]}") { Scenario.new(scenario[:id], scenario[:round_trip_ms]).run(scenario[:steps]) }
  end
end
