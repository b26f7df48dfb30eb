# frozen_string_literal: true

module Redlock
  module FFI
    # Objects of the C library that are freed when they have become garbage. Not part of the public interface.
    module Owned
      # The end of the process runs all finalizers in any order, and those of the application may still use a client. So from then
      # on, nothing is freed.
      def self.may_free? = Thread.main.alive?

      # @param kind [Symbol] the noun of the C functions, such as :request
      def self.create(kind)
        ::FFI::AutoPointer.new(C.public_send(:"#{kind}_new"), ->(pointer) { C.public_send(:"#{kind}_free", pointer) if may_free? })
      end
    end
    private_constant :Owned
  end
end
