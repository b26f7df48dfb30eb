# frozen_string_literal: true

module Redlock
  module FFI
    # Keeps signals away from a thread, because each of them would end its wait. Not part of the public interface.
    module Signals
      extend ::FFI::Library
      ffi_lib ::FFI::Library::CURRENT_PROCESS
      attach_function :sigfillset, %i[pointer], :int
      attach_function :sigdelset, %i[pointer int], :int
      attach_function :pthread_sigmask, %i[int pointer pointer], :int

      SIG_SETMASK = ::FFI::Platform.mac? ? 3 : 2
      # The largest sigset_t, that of Linux.
      SET_BYTES = 128
      # Ruby interrupts a thread with the first, and the others report faults.
      UNBLOCKED_SIGNALS = Signal.list.values_at("VTALRM", "SEGV", "BUS", "FPE", "ILL").freeze

      # The block must contain nothing but a call of the library. A thread that it started would inherit the mask, and Ruby would later
      # reuse that native thread for the application. For the same reason, the mask is restored after the block.
      def self.with_signals_blocked
        mask, before = Array.new(2) { ::FFI::MemoryPointer.new(SET_BYTES) }
        sigfillset(mask)
        UNBLOCKED_SIGNALS.each { |number| sigdelset(mask, number) }
        Thread.handle_interrupt(Object => :never) do
          pthread_sigmask(SIG_SETMASK, mask, before)
          Thread.handle_interrupt(Object => :immediate) { yield }
        ensure
          pthread_sigmask(SIG_SETMASK, before, nil)
        end
      end
    end
    private_constant :Signals
  end
end
