# frozen_string_literal: true

module Redlock
  module FFI
    # Converts seconds to the milliseconds of the C library.
    module Seconds
      LONGEST_MS = 1 << 53
      # The real clock, also if a test freezes time later. Timecop keeps it under another name.
      CLOCK = Process.method(Process.respond_to?(:clock_gettime_without_mock) ? :clock_gettime_without_mock : :clock_gettime)

      # Converts a duration, rounded up.
      def self.to_ms(seconds)
        return seconds * 1000 if seconds.instance_of?(Integer) && seconds >= 0 && seconds < LONGEST_MS / 1000
        raise ArgumentError, "not a number of seconds: #{seconds.inspect}" unless duration?(seconds)

        value = seconds.to_f
        raise ArgumentError, "seconds must not be negative: #{seconds}" if value.negative? || value.nan?

        [(seconds * 1000).to_f.ceil, LONGEST_MS].min
      rescue FloatDomainError
        LONGEST_MS
      end

      # Returns a message of the C library about an argument with the names and the unit of this gem.
      def self.translate_message(text)
        text.gsub(/\b([a-z_]+)_ms\b(?: of this handle)?(?:( is (?:out of range: )?)(\d+)(?:; it must be \d+ to \d+)?)?/) do
          $3 ? "#{$1}#{$2}#{format('%g', $3.to_i / 1000.0)}" : $1
        end
      end

      # Warns, once, if a number of seconds was probably meant as milliseconds.
      def self.warn_if_milliseconds(what, value)
        return unless value.is_a?(Integer) && value >= 5_000 && (value % 1_000).zero? && !(value % 3_600).zero?
        return if @has_warned

        @has_warned = true
        FFI.logger.warn("#{what}: #{value} means #{value} seconds, which is #{(value / 3600.0).round(1)} hours. " \
                        "For #{value} milliseconds, write #{what}: #{value / 1000}")
      end

      # Accepts numbers and objects that behave like numbers, such as durations of Active Support.
      def self.duration?(value)
        value.is_a?(Numeric) || (value.respond_to?(:to_f) && value.respond_to?(:*) && !value.is_a?(String))
      end
      private_class_method :duration?

      # Converts a waiting time; nil and infinity mean no limit.
      def self.to_wait_ms(seconds)
        seconds.nil? || seconds == Float::INFINITY ? C::NO_LIMIT : to_ms(seconds)
      end

      # Returns the remaining part of a wait that began at +start+.
      def self.left_ms(wait_ms, start)
        return wait_ms if wait_ms <= 0

        [wait_ms - now_ms + start, 0].max
      end

      def self.now_ms
        CLOCK.call(Process::CLOCK_MONOTONIC, :millisecond)
      end
    end
    private_constant :Seconds

    # Converts strings to pointer and length.
    module Bytes
      # Returns a frozen String for a String or a Symbol.
      def self.frozen_string(text)
        return -text if text.instance_of?(String)
        raise TypeError, "no implicit conversion of #{text.class} into String" unless text.respond_to?(:to_str) || text.is_a?(Symbol)

        text = text.to_s
        text.frozen? ? text : text.dup.freeze
      end

      # Returns a name as the library's messages show it: in quotes, and without characters that could disturb a log.
      def self.quote(name)
        quoted = ::FFI::MemoryPointer.new(C::QUOTED_NAME_SIZE)
        C.quote_name(*pointer_and_size(name), quoted, quoted.size)
        quoted.read_string.force_encoding(Encoding::UTF_8)
      end

      def self.quote_all(names) = [*names].map { |name| quote(name) }.join(", ")

      def self.pointer_and_size(text)
        text = frozen_string(text)
        pointer = ::FFI::MemoryPointer.new(:char, [text.bytesize, 1].max)
        pointer.put_bytes(0, text)
        [pointer, text.bytesize]
      end
    end
    private_constant :Bytes
  end
end
