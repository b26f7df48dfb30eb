# frozen_string_literal: true

module Redlock
  module FFI
    # Closes and frees a handle of the C library when it is garbage-collected, or at the end of the process. Held leases are released.
    # A node may ignore releases that it has not read when the connection ends. Therefore the end of the process waits for them;
    # garbage collection must not. Not part of the public interface.
    class Finalizer
      # The default of close_timeout, and what a connected client gets after other clients have used up its time.
      DEFAULT_MS = 1_000
      # What any other client gets then. With 0, the library would not report the locks that it leaves behind.
      MINIMUM_MS = 10

      @collection_ms = 0
      at_exit { @collection_ms = DEFAULT_MS }

      class << self
        # How long garbage collection waits: only during at_exit hooks, when the process is about to end.
        attr_reader :collection_ms

        # When the exit began to close its first client.
        def exit_start = @exit_start ||= Seconds.now
      end

      def initialize(timeout_ms)
        @timeout_ms = timeout_ms || DEFAULT_MS
      end

      def call(pointer)
        # Ruby ends the main thread after the last at_exit hook. Minitest and Sinatra run a whole program in such a hook.
        wait_ms = Thread.main.alive? ? Finalizer.collection_ms : exit_wait_ms(pointer)
        C.close_from_finalizer(pointer, 1, wait_ms, nil)
        Watcher.flush(pointer) if wait_ms.positive?
      ensure
        C.free(pointer)
      end

      private

      # Clients are closed one after another, so their timeouts would add up if each had its own start.
      def exit_wait_ms(pointer)
        left_ms = Seconds.left(@timeout_ms, Finalizer.exit_start)
        left_ms = [@timeout_ms, DEFAULT_MS].min if left_ms < DEFAULT_MS && connected?(pointer)
        [left_ms, MINIMUM_MS].max
      end

      def connected?(pointer)
        out = ::FFI::MemoryPointer.new(:pointer)
        return false unless C.stats(pointer, out, nil) == C::OK

        nodes = Stats.read(out.read_pointer).nodes
        nodes.count(&:up) > nodes.size / 2
      end
    end
    private_constant :Finalizer
  end
end
