# frozen_string_literal: true

require "tmpdir"
require_relative "spec_helper"

RSpec.describe "The layer beside redlock-rb" do
  # Debian has no package of that gem. These files define the same constants in the same places.
  around do |example|
    Dir.mktmpdir do |folder|
      Dir.mkdir("#{@folder = folder}/redlock")
      File.write("#{folder}/redlock/testing.rb", 'abort "the other gem"')
      File.write("#{folder}/redlock.rb", <<~RUBY)
        module Redlock; autoload :Client, "redlock/client"; end
        class Redlock::LockError < StandardError; def initialize(_name) = super("theirs"); end
      RUBY
      File.write("#{folder}/redlock/client.rb", <<~RUBY)
        class Redlock::LockAcquisitionError < Redlock::LockError; def initialize(text, _errors) = super(text); end
        class Redlock::Client; def lock!(*) = abort("the other gem"); end
      RUBY
      example.run
    end
  end

  [%w[redlock/compat redlock], %w[redlock redlock/compat], %w[redlock redlock/client redlock/compat]].each do |order|
    it "reports an outage after loading #{order.join(', ')}" do
      program = <<~RUBY
        begin
          Redlock::Client.new(ARGV, retry_count: 0).lock!("a\\nb", 5000) { nil }
        rescue Redlock::LockError => e
          puts e.class, e.errors.size, e.message
        end
      RUBY
      text = order.last == "redlock" ? "theirs" : "failed to acquire lock on 'a\\nb'"
      expect(ruby("-I", @folder, *order.map { |name| "-r#{name}" }, "-e", program, NOWHERE, &:read))
        .to start_with "Redlock::LockAcquisitionError\n1\n#{text}: #{NOWHERE}: connection refused"
    end
  end

  %w[name name,_=nil].each do |parameters|
    it "calls an application's own LockError#initialize(#{parameters})" do
      program = <<~RUBY
        class Redlock::LockError; attr_reader :name; def initialize(#{parameters}) = super(@name = name); end
        puts Redlock::LockError.new("busy").name, Redlock::LockAcquisitionError.new("down", []).name
      RUBY
      expect(ruby("-rredlock/compat", "-e", program, &:read)).to eq "busy\ndown\n"
    end
  end

  it "keeps that gem's test mode from being loaded by its full path, as Bootsnap does" do
    expect(ruby("-I", @folder, "-rredlock/compat", "-e", "p require(ARGV[0])", "#{@folder}/redlock/testing.rb", &:read)).to eq "false\n"
  end
end
