# frozen_string_literal: true

module Redlock
  module FFI
    # Tells a Timeout from `break` and `return`. Before Ruby 3.3, it ends its block with `throw`, which no `rescue` clause sees.
    # Not part of the public interface.
    class ThrownTimeouts
      # Begins to count the timeouts of the current thread.
      def initialize
        @count = 0
        @traces = []
        return unless defined?(::Timeout::Error) && ::Timeout::Error.respond_to?(:catch)

        trace(:call, ::Timeout::Error.instance_method(:exception)) { |point| @count += 1 if point.self.thread.equal?(Thread.current) }
        # Only a timeout that this call has caught gives it a value.
        trace(:return, ::Timeout::Error.method(:catch)) { |point| @count -= 1 if point.return_value }
      end

      # Stops counting, and returns whether a timeout is on its way to a `Timeout.timeout` that has begun earlier.
      def finish
        @traces.each(&:disable)
        @count.positive?
      end

      private

      def trace(event, target)
        thread = Thread.current
        @traces << TracePoint.new(event) { |point| yield point if Thread.current.equal?(thread) }
        @traces.last.enable(target:)
      end
    end
    private_constant :ThrownTimeouts
  end
end
