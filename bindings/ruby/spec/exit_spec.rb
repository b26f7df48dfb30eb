# frozen_string_literal: true

require "tmpdir"
require_relative "spec_helper"
require_relative "slow_proxy"

RSpec.describe "The close at the end of the process" do
  let(:directory) { Dir.mktmpdir }
  let(:node) { servers(1, "--dir", directory) }
  let(:name) { fresh }

  after { FileUtils.remove_entry(directory) }

  # Runs a program whose first server saves its keys and dies when the program calls `outage`. The block runs after that.
  # Returns the program's output, and how long it ran from the outage on.
  def with_outage(program, urls = node.urls)
    script = <<~RUBY
      def outage = $stdout.syswrite("now\\n") && $stdin.gets
      def hold(name, urls = ARGV, **options) = Redlock::FFI::Client.new(urls, **options).wait_ready(30).tap { _1.lock!(name, ttl: 600) }
      #{program}
    RUBY
    IO.pipe do |reader, writer|
      ruby("-e", script, *urls, in: reader, err: %i[child out]) do |io|
        expect(io.gets).to eq "now\n"
        expect(Helpers.ask(node.urls.first, "SAVE")).to eq "+OK"
        node.kill(0)
        output = nil
        took = seconds do
          writer.puts
          yield if block_given?
          output = io.read
        end
        [output, took]
      end
    end
  end

  load_gem = 'require "redlock/ffi"'

  { "60" => 0, "Float::INFINITY" => 0, "0" => 1 }.each do |timeout, left|
    it "#{left.zero? ? 'outlasts' : 'warns of'} a restart of three seconds with close_timeout: #{timeout}" do
      output, = with_outage("#{load_gem}; hold(#{name.dump}, close_timeout: #{timeout}); outage") do
        sleep 3
        node.restart(0)
      end
      expect($?).to be_success
      expect([keys(name, node.urls), output.scan("may stay taken").size]).to eq [left, left]
    end
  end

  { "no node" => 0, "only a minority of their nodes" => 1 }.each do |reach, healthy|
    it "takes about a second for many clients that reach #{reach}, and logs each lock" do
      program = "#{load_gem}; 20.times { |number| hold(\"#{name}-\#{number}\") }; outage"
      output, took = with_outage(program, node.urls + ([URLS.first, NOWHERE] * healthy))
      expect(took).to be_between(0.9, 10)
      expect(output.scan("may stay taken").size).to eq 20
    end
  end

  it "still waits for a connected client after others have used up the time" do
    # Ruby may finalize the clients in either direction.
    output, = with_outage("#{load_gem}; hold('first'); hold(#{name.dump}, #{SlowProxy.new(200).url.dump}); hold('last'); outage")
    expect(output.scan("may stay taken").size).to eq 2
    expect(keys(name)).to eq 0
  end

  it "still lets a client reconnect to a healthy server that has closed its idle connection" do
    idle = "hold(#{name.dump}, #{SlowProxy.new(40).url.dump})"
    kill = "system('redis-cli', '-u', #{URLS.first.dump}, 'CLIENT', 'KILL', 'TYPE', 'normal', exception: true)"
    output, = with_outage("#{load_gem}; hold('first'); #{idle}; hold('last'); outage; #{kill}")
    expect(output.scan("may stay taken").size).to eq 2
    expect(keys(name)).to eq 0
  end

  it "does not count from a garbage collection in an at_exit hook, where Minitest and Sinatra run" do
    _, took = with_outage(<<~RUBY)
      at_exit do
        20.times { Redlock::FFI::Client.new(ARGV) }
        3.times { GC.start }
        sleep 2
        hold("job", close_timeout: 2)
        outage
      end
      #{load_gem}
    RUBY
    expect(took).to be > 1.9
  end

  it "leaves an explicit close its own timeout" do
    output, took = with_outage("#{load_gem}; client = hold('job', close_timeout: 120); outage; client.close(release: true) rescue p $!.class")
    expect(output).to include "UnknownError"
    expect(took).to be < Helpers::SOON
  end

  it "is not needed for an earlier release if an explicit close leaves a lease in place" do
    program = "#{load_gem}; client = hold('other'); client.synchronize(#{name.dump}, ttl: 600) { outage }; client.close(timeout: 30); exit!(0)"
    with_outage(program) { sleep(2) && node.restart(0) }
    eventually { keys("other", node.urls) == 1 }
    expect(keys(name, node.urls)).to eq 0
  end

  it "refuses a close_timeout that is no duration" do
    [-1, Float::NAN, "15", false].each { |value| expect { connect(close_timeout: value) }.to raise_error(ArgumentError, /seconds/) }
  end

  # Ruby 3.1 runs the finalizers in the opposite order to Ruby 4, so one is defined before the client's and one after it.
  it "leaves a client that a later finalizer of the application can call" do
    script = <<~RUBY
      call = proc { $client.try_lock(#{name.dump}) { nil } rescue $stdout.syswrite("\#{$!.class}\n") }
      $objects = [Object.new.tap { ObjectSpace.define_finalizer(_1, call) }]
      #{WITH_CLIENT}
      ($client = client).synchronize(#{name.dump}) { nil }
      $objects << Object.new.tap { ObjectSpace.define_finalizer(_1, call) }
    RUBY
    overwrite_freed = { "MALLOC_PERTURB_" => "165", "GLIBC_TUNABLES" => "glibc.malloc.tcache_count=0" }
    expect(ruby(overwrite_freed, "-e", script, &:read)).to eq "Redlock::FFI::ClosedError\n"
    expect($?).to be_success
  end
end
