# frozen_string_literal: true

require "redlock/ffi"

def run_due_jobs
  $stdout.syswrite "begins #{Process.pid}\n"
  sleep 0.05 while File.exist?("busy")
  $stdout.syswrite "ends #{Process.pid}\n"
  raise IOError, "no database" if File.exist?("outage")
end

client = Redlock::FFI::Client.new

# The recipe goes here.

sleep
