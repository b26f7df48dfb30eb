# frozen_string_literal: true

require_relative "version"

module Redlock
  module FFI
    # Finds the file of the C library. Not part of the public interface.
    module Location
      LIBC = RbConfig::CONFIG["host_os"][/musl|darwin/] || "gnu"
      SUFFIX = LIBC == "darwin" ? ".0.dylib" : ".so.0"
      ROOT = File.expand_path("../../..", __dir__)

      class << self
        # Returns REDLOCK_LIBRARY, or else the library of this gem, or else the name by which the dynamic linker finds an installed one.
        def library
          ENV["REDLOCK_LIBRARY"] || library_in(["#{ROOT}/lib"]) || library_in(extension_folders) || "libredlock#{SUFFIX}"
        end

        # Says what to do about a library that cannot be loaded.
        def load_error_advice
          return "Correct the variable REDLOCK_LIBRARY, or unset it." if ENV["REDLOCK_LIBRARY"]

          "#{buildable? ? advice_to_build : advice_to_replace} " \
            "Alternatively, install libredlock #{VERSION} or newer, or set REDLOCK_LIBRARY to the path of its shared library."
        end

        private

        # Whether ext/extconf.rb can build the library. A gem for a specific platform has neither that file nor the sources.
        def buildable?
          File.exist?("#{ROOT}/ext/extconf.rb") && %w[library ../..].any? { |folder| File.exist?("#{ROOT}/#{folder}/src/lib.rs") }
        end

        def advice_to_build
          "Install Rust 1.96 or newer and build the library with `bundle pristine redlock-ffi` or `gem pristine redlock-ffi`."
        end

        def advice_to_replace
          platform = "#{RbConfig::CONFIG['host_cpu']}-#{LIBC == 'darwin' ? LIBC : "linux-#{LIBC}"}"
          "This copy of the gem has no library that works on #{platform}, and no sources to build one. Install or vendor " \
            "the gem that `make dist` builds for this platform, or install Rust 1.96 or newer and take the gem from git."
        end

        def library_in(folders)
          folders.map { |folder| "#{folder}/redlock/native/libredlock-#{LIBC}#{SUFFIX}" }.find { |file| File.exist?(file) }
        end

        # The load path would not do. It may contain another version of the gem, and Bundler leaves out the extension folder of a git
        # source with `glob:`.
        def extension_folders
          return [] unless defined?(Gem::Platform)

          spec = Gem.loaded_specs["redlock-ffi"]
          spec && File.identical?(spec.full_gem_path, ROOT) ? [spec.extension_dir] : standalone_folders
        end

        # A standalone bundle activates no gem. These are the folders for an installed gem, and for bindings/ruby in a git checkout
        # with older and newer versions of Bundler.
        def standalone_folders
          extensions = "extensions/#{Gem::Platform.local}/#{Gem.extension_api_version}"
          name = File.basename(ROOT)
          from_git = "#{File.basename(File.dirname(ROOT, 2))}-#{name}"
          ["../../#{extensions}/#{name}", "../#{extensions}/#{from_git}", "../../../#{extensions}/#{from_git}"]
            .map { |folder| File.expand_path(folder, ROOT) }
        end
      end
    end
    private_constant :Location
  end
end
