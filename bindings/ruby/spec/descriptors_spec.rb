# frozen_string_literal: true

require_relative "spec_helper"

RSpec.describe "A process without file descriptors" do
  it "is told so, also in a fiber" do
    program = <<~RUBY
      require "async"
      require "redlock/ffi"
      lock = lambda do
        client = Redlock::FFI::Client.new(ARGV)
        client.lock!("job", wait: 0) { true }
      ensure
        client&.close
      end
      Async do
        lock.call # Loading files needs descriptors too.
        (3..100).find do |limit|
          Process.setrlimit(:NOFILE, limit, 100)
          lock.call
        rescue Redlock::FFI::Error => e
          puts e.inspect
        end
      end.wait
    RUBY
    errors = ruby("-e", program, "memory://per-process", err: File::NULL, &:readlines)
    expect(errors).to include(/InternalError/).and all(match(/descriptor|many open files/))
  end
end
