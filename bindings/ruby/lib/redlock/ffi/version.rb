# frozen_string_literal: true

module Redlock
  module FFI
    # The version of this gem. It requires a library with the same major number and the same or a newer minor number.
    VERSION = "0.12.0"
  end
end
