# frozen_string_literal: true

module Redlock
  module FFI
    # A lease as the thread of {Waits} sees it: without the object of the program, which may become garbage. Not part of the public
    # interface.
    class Watched
      def initialize(pointer, resources, owner, report, extends)
        @pointer = pointer
        @resources = resources
        @owner = owner
        @report = report
        @extends = extends
        @pid = Process.pid
        # The calls that use the pointer.
        @users = {}
      end

      # Whether somebody wants to know of its loss.
      def watched? = @extends || !@report.nil?

      def held? = use { |lease| C.lease_state(C.current(lease)) == C::LEASE_HELD }

      # Tells the observer and the log what has happened since the last look. Returns whether the lease must be looked after.
      def look
        state = use { |lease| C.lease_state(C.current(lease)) }
        return warn_of_loss if state == C::LEASE_HELD
        return false unless state == C::LEASE_LOST
        # A program that notices the loss by itself within a moment needs no warning.
        return @was_lost = true unless @was_lost

        why = use { |lease| Error.why_lost(lease).message }.to_s
        FFI.logger.warn(why) if @extends
        @report&.lost(why)
        false
      end

      # Whether this thread or fiber holds the lock of a token.
      def held_by?(owner, token)
        return false unless @owner.equal?(owner)

        use { |lease| C.lease_state(C.current(lease)) == C::LEASE_HELD && C.bytes(:lease_token, lease) == token }
      end

      # Called by another thread before it frees the lease.
      def leave
        @pointer = nil
        sleep 0.001 until @users.empty?
      end

      private

      def use
        user = Object.new
        @users[user] = true
        pointer = @pointer
        yield pointer if pointer && @pid == Process.pid
      ensure
        @users.delete(user)
      end

      def warn_of_loss
        return true if @has_warned || !@extends

        left_ms = nil
        why = use do |lease|
          left_ms = C.lease_remaining_ms(C.current(lease))
          Error.take(C.lease_extension_error(lease))
        end
        return true unless why

        @has_warned = true
        FFI.logger.warn("the lock #{@resources.map(&:inspect).join(', ')} could not be extended and ends in " \
                        "#{(left_ms / 1000.0).round(1)} s, unless this changes: #{why.message}")
        true
      end
    end
    private_constant :Watched
  end
end
