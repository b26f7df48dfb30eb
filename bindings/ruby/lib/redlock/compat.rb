# frozen_string_literal: true

require_relative "ffi"
require_relative "compat/errors"
require_relative "compat/connection"
require_relative "compat/shared_clients"
require_relative "compat/client"

begin
  # redlock-rb loads this gem, and programs rely on that when they rescue its errors.
  require "redis-client"
rescue LoadError
  nil
end

# That file has nothing more. If redlock-rb is installed too, `require "redlock/testing"` would load the one of that gem.
$LOADED_FEATURES << "#{__dir__}/testing.rb"

module Redlock
  # The version of redlock-rb whose interface this is.
  VERSION = "2.0.6"
end
