# frozen_string_literal: true

module Redlock
  module FFI
    # One thread that passes the library's reports to the log, and tells observers of lost leases. It runs only while there are
    # waits, locks or reports. Because it refers to their handles, a lock also outlasts a client that has become garbage. Not part of the
    # public interface.
    module Watcher
      # How long a wait lasts before the library reports it, in milliseconds.
      MOMENT_MS = 2_000
      # The shortest pause between two rounds, in milliseconds.
      PAUSE_MS = 500
      # A pause is also at least this many times the CPU time of the last round, so that many leases cannot slow down the
      # application. The elapsed time would turn a short stall of the machine into a long silence.
      PAUSE_FACTOR = 20

      @handles = {}.compare_by_identity

      class << self
        # Called after a handle has got a wait or a lock.
        def notice(handle)
          @handles[handle] = true
          start unless @thread&.alive?
        end

        private

        def start
          @thread = Background.start("redlock waits") { watch }
        rescue ThreadError
          # The process is ending, or has no thread left. Locks work without this one.
          nil
        end

        def watch
          sleep PAUSE_MS / 1000.0
          # If two calls have started a thread at the same time, the last one stays.
          while @thread.equal?(Thread.current)
            start_ms = cpu_ms
            round
            return finish if @handles.empty?

            sleep [PAUSE_MS, PAUSE_FACTOR * (cpu_ms - start_ms)].max.clamp(..10_000) / 1000.0
          end
        end

        def cpu_ms = Seconds::CLOCK.call(Process::CLOCK_THREAD_CPUTIME_ID, :millisecond)

        # A call may have come after the last round, and have seen this thread alive.
        def finish
          @thread = nil
          start unless @handles.empty?
        end

        def round
          @handles.keys.each do |handle|
            # Removing it first cannot undo a notice that comes in between.
            @handles.delete(handle)
            next unless handle.pid == Process.pid && (handle.busy? || C.expects_reports(handle.pointer) == 1)

            @handles[handle] = true
            log_reports(handle)
            handle.holdings.each(&:review)
          end
        end

        def log_reports(handle)
          until (report = C.next_report(handle.pointer)).null?
            begin
              explain(handle, report)
            ensure
              C.wait_report_free(report)
            end
          end
        end

        def explain(handle, report)
          if waits_for_itself?(handle, report)
            name = C.bytes(:wait_report_resource, report).inspect
            return handle.warn("calls were waiting for their own lock",
                               "waiting for the lock #{name}, which the same thread or fiber holds: it waits for itself")
          end

          case C.wait_report_level(report)
          when C::LEVEL_INFO then FFI.logger.info(C.wait_report_message(report))
          when C::LEVEL_WARNING then FFI.logger.warn(C.wait_report_message(report))
          end
        end

        # Only a block shows who holds a lock. A lease without one may have been passed to another thread.
        def waits_for_itself?(handle, report)
          return false unless C.wait_report_reason(report) == C::WAIT_HELD_BY_HANDLE

          waiter = handle.waits.key(C.wait_report_tag(report)) or return false
          own = handle.blocks.keys.filter_map { |holding| holding.token_held_by(waiter.owner) }
          tokens = Array.new(C.wait_report_own_token_count(report)) { |index| C.bytes(:wait_report_own_token, report, index) }
          # Any permit of a semaphore ends the wait, whereas a writer waits for all readers.
          own.any? && (waiter.semaphore? ? (tokens - own).empty? : tokens.intersect?(own))
        end
      end
    end
    private_constant :Watcher
  end
end
