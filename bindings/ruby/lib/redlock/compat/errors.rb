# frozen_string_literal: true

module Redlock
  # The lock was not acquired.
  class LockError < StandardError
    def initialize(resource, reason = nil)
      name = resource.to_s
      name = name.inspect[1...-1] if name.b.match?(/[[:cntrl:]]/)
      super(["failed to acquire lock on '#{name}'", reason].compact.join(": "))
    end
  end

  # Too many nodes failed to form a quorum. +errors+ contains one error for each of them.
  class LockAcquisitionError < LockError
    # @return [Array<FFI::Error>]
    attr_reader :errors

    def initialize(resource, errors)
      super(resource, errors.empty? ? nil : errors.map(&:message).join("; "))
      @errors = errors
    end
  end
end
