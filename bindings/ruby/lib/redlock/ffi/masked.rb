# frozen_string_literal: true

module Redlock
  # Gives an object that can reach a password one printed form, that of its `inspect`. Active Support and YAML would otherwise encode
  # its instance variables. Not part of the public interface.
  module Masked
    def as_json(*) = inspect
    def encode_with(coder) = coder.represent_object(nil, inspect)
  end
  private_constant :Masked
end
