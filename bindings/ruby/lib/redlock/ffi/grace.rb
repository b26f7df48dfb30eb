# frozen_string_literal: true

module Redlock
  module FFI
    # With the default timeouts, the library waits longer for a node that the quorum needs. A block that Timeout may have ended
    # does not wait for that. Not part of the public interface.
    module Grace
      # The default node timeouts without the added time, in seconds.
      SHORT = 0.1
      SHORT_WITH_REPLICAS = 0.3
      TIMEOUT = /[?&]((socket_|read_)?timeout|(command|socket)Timeout)=[^&]/
      REPLICAS = /[?&]min_replicas=[1-9]/

      class << self
        # Returns how long such a release may take, or nil if the program has set the timeout, which is then exact.
        def of(urls, node_timeout, min_replicas)
          text = urls.map(&:b).join("&")
          return if node_timeout || TIMEOUT.match?(text)

          min_replicas.to_i.positive? || REPLICAS.match?(text) ? SHORT_WITH_REPLICAS : SHORT
        end

        # Runs a release, and returns whether it has ended in time. Otherwise it finishes in the background.
        def within(seconds)
          thread = Background.start("redlock release") do
            yield
          rescue Error => e
            e
          end
          return false unless ends?(thread, seconds)

          thread.value.is_a?(Error) ? raise(thread.value) : true
        rescue ThreadError
          # No thread can start while the process exits.
          yield
          true
        end

        private

        # Under a fiber scheduler, Thread#join ignores its limit in Ruby 3.1.
        def ends?(thread, seconds)
          return thread.join(seconds) unless Fiber.current_scheduler

          end_ms = Seconds.now + Seconds.to_ms(seconds)
          sleep 0.001 while thread.alive? && Seconds.now < end_ms
          !thread.alive?
        end
      end
    end
    private_constant :Grace
  end
end
