# frozen_string_literal: true

module Redlock
  module FFI
    # Owns a lease of the C library. The library writes the address of the lease into native memory that is also the finalizer of
    # this object, so the lease has an owner from its first moment, wherever an exception arrives. Not part of the public interface.
    class Cell
      # The place for the address.
      class Memory < ::FFI::MemoryPointer
        # A lease that has run out is not released, because another process may have extended the lock by its token.
        def call(_id)
          lease = read_pointer
          return if lease.null?

          C.unlock_nowait(lease) if !@leaves_lock && C.lease_state(lease) == C::LEASE_HELD
          free_lease(lease)
        end

        # A long has the size of a pointer, and reading it allocates no object.
        def filled? = read_ulong != 0

        # Keeps the finalizer from releasing the lock.
        def leave_lock = @leaves_lock = true

        def free_lease(lease = read_pointer)
          clear
          C.lease_free(lease)
        end
      end

      attr_reader :memory

      def initialize
        @memory = Memory.new(Handle::POINTER_SIZE)
        ObjectSpace.define_finalizer(self, @memory)
      end
    end
    private_constant :Cell
  end
end
