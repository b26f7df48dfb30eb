# frozen_string_literal: true

require "fileutils"
require "open3"
require "tmpdir"
require_relative "spec_helper"

RSpec.describe "The library that the gem loads" do
  bundle = [RbConfig.ruby, Gem.bin_path("bundler", "bundle")]
  # Takes a lock, and prints the file of the library.
  job = <<~RUBY
    require "redlock/ffi"
    Redlock::FFI::Client.new.synchronize("job-\#{Process.pid}") { print File.read("/proc/self/maps")[%r{/.*libredlock.*}] }
  RUBY

  let(:work) { File.realpath(Dir.mktmpdir) }
  let(:gem_folder) { "#{work}/library/bindings/ruby" }

  # A release build takes minutes, so this cargo copies the library that is being tested.
  before do
    FileUtils.mkdir_p([gem_folder, "#{work}/library/src", "#{work}/bin"])
    FileUtils.cp_r(%w[ext lib redlock-ffi.gemspec].map { |name| File.expand_path("../#{name}", __dir__) }, gem_folder)
    FileUtils.touch("#{work}/library/src/lib.rs")
    File.write("#{work}/bin/cargo", <<~SH, perm: 0o755)
      #!/bin/sh
      [ "$1" != --version ] || exit 0
      while [ "$1" != --target-dir ]; do shift; done
      mkdir -p "$2/release" && cp "#{ENV.fetch('REDLOCK_LIBRARY')}" "$2/release/libredlock.so"
    SH
  end
  after { FileUtils.remove_entry(work) }

  # Runs a command in the folder of an application, which has gems of its own. Returns its output.
  def run(folder, *command, **more)
    FileUtils.mkdir_p(folder = "#{work}/#{folder}")
    variables = { PATH: "#{work}/bin:#{ENV.fetch('PATH')}", GEM_HOME: "#{folder}/gems", GEM_PATH: ["#{folder}/gems", *Gem.path].join(":"),
                  BUNDLE_USER_HOME: "#{work}/home", BUNDLE_GLOBAL_GEM_CACHE: "true", REDLOCK_LIBRARY: nil,
                  REDLOCK_SERVERS: PATIENT_URLS.first, **more }
    output, errors, status = Open3.capture3(variables.transform_keys(&:to_s), *command, chdir: folder)
    expect(status).to be_success, output + errors
    output
  end

  it "is in its extension folder if Bundler has installed it from git and from its cache" do
    run("library", "git init -q && git add . && git -c user.name=test -c user.email=test@example.com commit -q --no-gpg-sign -m first")
    %w[first second].each do |application|
      FileUtils.mkdir("#{work}/#{application}")
      File.write("#{work}/#{application}/Gemfile", "gem 'redlock-ffi', git: 'file://#{work}/library', glob: 'bindings/ruby/*.gemspec'")
      run(application, *bundle, "install")
      FileUtils.rm_f("#{work}/bin/cargo")
    end
    expect(run("first", *bundle, "exec", RbConfig.ruby, "-e", job)).to start_with "#{work}/first/"
    cached = run("second", *bundle, "exec", RbConfig.ruby, "-e", job)
    expect(cached).to start_with("#{work}/second/").and include("/extensions/")

    # This is how a standalone bundle loads a gem.
    lib = Dir["#{work}/second/gems/bundler/gems/*/bindings/ruby/lib"].first
    expect(run("second", RbConfig.ruby, "-I", lib, "-e", job)).to eq cached
  end

  context "after gem install" do
    let(:own) { "#{work}/app/gems/gems/redlock-ffi-#{Redlock::FFI::VERSION}/lib" }
    let(:extension) { Dir["#{work}/app/gems/extensions/*/*/redlock-ffi-*"].first }

    before do
      FileUtils.mkdir_p("#{gem_folder}/library")
      FileUtils.cp_r("#{work}/library/src", "#{gem_folder}/library")
      run("library/bindings/ruby", "gem", "build", "--output", "#{work}/plain.gem", "redlock-ffi.gemspec")
      run("app", "gem", "install", "--local", "--no-document", "#{work}/plain.gem")
      # Whether RubyGems also copies the library here depends on its configuration.
      FileUtils.rm_rf("#{own}/redlock/native")
    end

    it "is that of REDLOCK_LIBRARY, or else that in lib, or else that in the extension folder" do
      expect([run("app", RbConfig.ruby, "-e", job), run("app", RbConfig.ruby, "-I", own, "-e", job)]).to all(start_with(extension))
      FileUtils.cp_r("#{extension}/redlock", own)
      expect(run("app", RbConfig.ruby, "-e", job)).to start_with own
      named = File.realpath(ENV.fetch("REDLOCK_LIBRARY"))
      expect(run("app", RbConfig.ruby, "-e", job, REDLOCK_LIBRARY: named)).to eq named
    end

    it "is an installed one rather than that of another version of the gem" do
      FileUtils.mv(extension, other = "#{File.dirname(extension)}/redlock-ffi-0.0.1")
      FileUtils.cp(ENV.fetch("REDLOCK_LIBRARY"), installed = "#{work}/libredlock.so.0")
      expect(run("app", RbConfig.ruby, "-I", own, "-I", other, "-e", job, LD_LIBRARY_PATH: work)).to eq installed
    end
  end

  it "may be missing, and then the error says how to get one" do
    # The dynamic linker takes this file in place of a library that the machine may have.
    File.write("#{work}/libredlock.so.0", "")
    load_gem = [RbConfig.ruby, "-I", "#{gem_folder}/lib", "-e", "begin; require 'redlock/ffi'; rescue LoadError; print $!.message; end"]
    expect(run("app", *load_gem, LD_LIBRARY_PATH: work)).to include("Install Rust", "bundle pristine", "install libredlock", "libredlock.so.0")
    expect(run("app", *load_gem, REDLOCK_LIBRARY: "#{work}/none.so")).to include("Correct the variable REDLOCK_LIBRARY", "#{work}/none.so")
  end

  it "may be missing from a vendored gem, and then the error names the platform instead of a build" do
    FileUtils.mkdir_p(vendored = "#{work}/app/vendor/redlock-ffi")
    FileUtils.cp_r("#{gem_folder}/lib", vendored)
    File.write("#{work}/libredlock.so.0", "")
    script = "begin; require 'redlock/ffi'; rescue LoadError; print $!.message; end"
    message = run("app", RbConfig.ruby, "-I", "#{vendored}/lib", "-e", script, LD_LIBRARY_PATH: work)
    expect(message).to include("#{RbConfig::CONFIG['host_cpu']}-linux-", "vendor the gem", "install libredlock")
    expect(message).not_to include "pristine"
  end
end
