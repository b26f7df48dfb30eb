# frozen_string_literal: true

module Redlock
  module FFI
    # Starts the threads of this gem. Not part of the public interface.
    module Background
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
    end
    private_constant :Background
  end
end
