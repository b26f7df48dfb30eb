# frozen_string_literal: true

module Redlock
  module FFI
    # What the observer of a client is told about one lease. Not part of the public interface.
    class Observation
      CALLBACKS = %i[acquired released lost not_acquired].freeze

      def self.check_observer(observer)
        return if observer.nil? || CALLBACKS.any? { |call| observer.respond_to?(call) }

        raise ArgumentError, "an observer needs one of the methods #{CALLBACKS.join(', ')}: #{observer.class}"
      end

      def initialize(names)
        @name = names.join(", ")
      end

      def acquired(observer, waited_ms)
        @since_ms = Seconds.now_ms
        call_observer(@observer = observer, :acquired, waited_ms / 1000.0)
      end

      # +error+ is nil if Thread#kill or `throw` has ended the call.
      def not_acquired(observer, waited_ms, error)
        return if error.is_a?(InvalidError) || error.is_a?(ClosedError) || error.is_a?(ArgumentError) || error.is_a?(TypeError)

        call_observer(observer, :not_acquired, waited_ms / 1000.0, error ? error.message : "the wait was interrupted")
      end

      # Several threads may notice the end. One of them tells it.
      def released = call_observer(take_observer, :released, (Seconds.now_ms - @since_ms.to_i) / 1000.0)
      def lost(why) = call_observer(take_observer, :lost, why)

      private

      def take_observer
        Thread.handle_interrupt(Object => :never) { @observer.tap { @observer = nil } }
      end

      def call_observer(observer, call, *details)
        observer.public_send(call, @name, *details) if observer.respond_to?(call)
      rescue StandardError => e
        FFI.logger.error("the observer has failed: #{e.full_message(highlight: false)}")
      end
    end
    private_constant :Observation
  end
end
