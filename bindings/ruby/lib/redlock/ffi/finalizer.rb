# frozen_string_literal: true

module Redlock
  module FFI
    # Closes and frees a handle of the C library when it is garbage-collected, or at the end of the process. Held leases are released.
    # A node may ignore releases that it has not read when the connection ends. Therefore the end of the process waits for them;
    # garbage collection must not. Not part of the public interface.
    class Finalizer
      # The default of close_timeout, and what a client gets after other clients have used up its time.
      DEFAULT_TIMEOUT_MS = 1_000
      # What it gets instead if its servers are gone. With 0, the library would not report the locks that it leaves behind.
      MIN_TIMEOUT_MS = 10

      @failed_servers = []
      @gc_wait_ms = 0
      at_exit { @gc_wait_ms = DEFAULT_TIMEOUT_MS }

      class << self
        # How long garbage collection waits: only during at_exit hooks, when the process is about to end.
        attr_reader :gc_wait_ms
        # The hashes of the lists of URLs with which a close has failed during the exit.
        attr_reader :failed_servers

        # When the exit began to close its first client.
        def exit_start_ms = @exit_start_ms ||= Seconds.now_ms
      end

      def initialize(urls, timeout_ms)
        # Ruby prints this object if a signal interrupts it, and URLs can contain passwords.
        @urls_hash = urls.hash
        @timeout_ms = timeout_ms || DEFAULT_TIMEOUT_MS
        @release = 1
      end

      # Keeps the close from releasing the held leases.
      def leave_locks = @release = 0

      def call(pointer)
        # Ruby ends the main thread after the last at_exit hook. Minitest and Sinatra run a whole program in such a hook.
        wait_ms = Thread.main.alive? ? Finalizer.gc_wait_ms : exit_wait_ms(pointer)
        status = C.close_from_finalizer(pointer, @release, wait_ms, nil)
        Finalizer.failed_servers << @urls_hash if status == C::E_UNKNOWN && !Thread.main.alive?
        Watcher.log_reports(pointer) if wait_ms.positive?
      ensure
        C.free(pointer) if Owned.may_free?
      end

      private

      # Clients are closed one after another, so their timeouts would add up if each had its own start.
      def exit_wait_ms(pointer)
        left_ms = Seconds.left_ms(@timeout_ms, Finalizer.exit_start_ms)
        left_ms = [@timeout_ms, DEFAULT_TIMEOUT_MS].min if left_ms < DEFAULT_TIMEOUT_MS && !servers_gone?(pointer)
        [left_ms, MIN_TIMEOUT_MS].max
      end

      # A missing connection alone proves nothing, because a healthy server may close idle ones.
      def servers_gone?(pointer) = Finalizer.failed_servers.include?(@urls_hash) && !quorum_connected?(pointer)

      def quorum_connected?(pointer)
        out = ::FFI::MemoryPointer.new(:pointer)
        return false unless C.stats(pointer, out, nil) == C::OK

        nodes = Stats.read(out.read_pointer).nodes
        nodes.count(&:up) > nodes.size / 2
      end
    end
    private_constant :Finalizer
  end
end
