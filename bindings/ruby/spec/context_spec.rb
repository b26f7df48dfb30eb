# frozen_string_literal: true

require_relative "spec_helper"

RSpec.describe "The fiber storage of the first request", if: Fiber.respond_to?(:[]) do
  let(:name) { fresh }

  it "does not reach the observer of a later loss" do
    program = <<~RUBY
      require "redlock/ffi"
      seen = Thread::Queue.new
      observer = Object.new
      observer.define_singleton_method(:lost) { |*| seen << Fiber[:request] }
      client = Redlock::FFI::Client.new(observer: observer)

      Fiber[:request] = "first"
      client.synchronize(ARGV[0]) { print Fiber[:request], " " }
      Fiber[:request] = "second"
      lease = client.lock!(ARGV[0], auto_extend: true)
      Redlock::FFI::Client.new.unlock_token(ARGV[0], lease.token)
      p seen.pop
    RUBY
    expect(ruby({ "REDIS_URL" => PATIENT_URLS.first }, "-e", program, name, &:read)).to eq "first nil\n"
  end
end
