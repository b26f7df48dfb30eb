# frozen_string_literal: true

module Redlock
  module FFI
    # Starts the threads of this gem. Not part of the public interface.
    module Background
      # How often {await_end} looks at its thread.
      CHECK_SECONDS = 0.002

      # A thread inherits its creator's Thread.handle_interrupt, which could keep it, and thereby the process, from ending.
      def self.start(name, &work)
        thread = Thread.new { Thread.handle_interrupt(Object => :immediate) { work.call } }
        thread.name = name
        # Puma warns about other threads that exist before it forks. A child starts its own.
        thread.thread_variable_set(:fork_safe, true)
        thread
      end

      # Starts a thread that serves all requests. Since Ruby 3.2, it would inherit the fiber storage of the one that starts it.
      def self.start_shared_thread(name, &work)
        start(name) do
          Fiber.current.storage&.each_key { |key| Fiber[key] = nil } if Fiber.respond_to?(:[]=)
          work.call
        end
      end

      # Like Thread#join, which in Ruby 3.1 ignores its limit under a fiber scheduler.
      def self.join(thread, limit_ms)
        return thread.join(limit_ms && (limit_ms / 1000.0)) unless limit_ms && Fiber.current_scheduler

        await_end(thread, limit_ms)
        thread.join unless thread.alive?
      end

      # Waits until a thread has ended, and yields before each pause.
      def self.await_end(thread, limit_ms)
        end_ms = Seconds.now_ms + limit_ms
        while thread&.alive? && !thread.equal?(Thread.current) && Seconds.now_ms < end_ms
          yield thread if block_given?
          sleep CHECK_SECONDS
        end
      end
    end
    private_constant :Background
  end
end
