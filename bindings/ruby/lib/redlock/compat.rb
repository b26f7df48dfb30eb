# frozen_string_literal: true

require_relative "ffi"
require_relative "compat/connection"
require_relative "compat/shared_clients"
require_relative "compat/timeouts"
require_relative "compat/client"
# If redlock-rb was required first, the line above autoloads its client, whose LockAcquisitionError must not replace ours.
require_relative "compat/errors"

begin
  # redlock-rb loads this gem, and programs rely on that when they rescue its errors.
  require "redis-client"
rescue LoadError
  nil
end

# That file has nothing more. If redlock-rb is installed too, `require "redlock/testing"` would load the one of that gem.
$LOADED_FEATURES << "#{__dir__}/testing.rb"
# Bootsnap resolves that name by itself, so the other gem's file must count as loaded too.
$LOAD_PATH.each do |folder|
  file = File.join(folder, "redlock/testing.rb")
  $LOADED_FEATURES.concat([File.expand_path(file), File.realpath(file)].uniq - $LOADED_FEATURES) if File.file?(file)
end

module Redlock
  # The version of redlock-rb whose interface this is.
  VERSION = "2.0.6"
end
