# frozen_string_literal: true

module Redlock
  module FFI
    # Answers the library's requests for credentials by calling the application's providers. The library decides when to ask. This
    # runs in a thread of its own, so a slow provider delays no extension. Not part of the public interface.
    class Credentials
      # How soon the thread notices that its client was garbage-collected without being closed, in milliseconds.
      RECHECK_MS = 10_000
      FIELDS = %i[username password expires_at].freeze

      class << self
        # Checks the option `credentials`, which is a provider for all nodes, or a list with a provider or nil for each.
        def check_providers(given)
          return if (given.is_a?(Array) ? given : [given]).all? { |provider| provider.nil? || provider.respond_to?(:call) }

          raise ArgumentError, "credentials must be a function that returns the password, such as a lambda"
        end

        # Gives the library a login: a password, or a Hash of FIELDS. No message shows a value, because it may be a secret.
        def set_login(pointer, node, login)
          login = { password: login } if login.is_a?(String)
          unless login.is_a?(Hash) && login[:password].is_a?(String) && (login.keys - FIELDS).empty?
            raise ArgumentError, "credentials must be a password, or a Hash with :password and optionally :username and :expires_at"
          end

          lifetime_ms = lifetime_ms(login[:expires_at])
          Handle.checked { |error| C.set_credentials(pointer, node, login[:username]&.to_s, login[:password], lifetime_ms, error) }
        end

        private

        def lifetime_ms(expires_at)
          return 0 if expires_at.nil?
          raise ArgumentError, "expires_at must be a Time, not #{expires_at.class}" unless expires_at.is_a?(Time)

          ((expires_at - Time.now) * 1000).to_i.clamp(1, Seconds::LONGEST_MS)
        end
      end

      # It must not refer to the handle, which could then never become garbage.
      def initialize(pointer, given)
        count = C.node_count(pointer)
        @providers = given.is_a?(Array) ? given : [given] * count
        raise ArgumentError, "credentials has #{@providers.size} entries for #{count} servers" unless @providers.size == count

        @pointer = pointer
        @errors = {}.compare_by_identity
      end

      # The exception of a provider that has not succeeded since, or nil.
      def provider_error = @errors.values.last

      def start
        @thread ||= Background.start("redlock credentials") { serve_requests }
      end

      # Waits for the thread, which ends with the C handle unless a provider is still running.
      def join = Background.await_end(@thread, Watcher::PAUSE_MS)

      # The finalizer of the handle.
      def stop(_id)
        @stopped = true
      end

      private

      def serve_requests
        wanted = ::FFI::MemoryPointer.new(:uint32)
        until @stopped
          status = Handle.retry_if_interrupted { C.wait_credentials_wanted(@pointer, RECHECK_MS, nil, wanted, nil) }
          break unless status == C::OK

          nodes = @providers.each_index.select { |node| wanted.read_uint32[node] == 1 }
          nodes.group_by { |node| @providers[node] }.each { |provider, group| fetch_and_set_login(provider, group) }
        end
      end

      def fetch_and_set_login(provider, nodes)
        # A node without a provider keeps the login of its URL, which never expires.
        return nodes.each { |node| C.set_credentials(@pointer, node, nil, nil, C::NO_LIMIT, nil) } unless provider

        login = provider.call
        nodes.each { |node| Credentials.set_login(@pointer, node, login) }
        @errors.delete(provider)
      rescue StandardError, ScriptError => e
        @errors[provider] = e
        reason = "#{e.message} (#{e.class})".dup.force_encoding(Encoding::UTF_8).scrub.delete("\0")
        # A client that was closed in the meantime takes no answer, and needs no message.
        told = nodes.map { |node| C.fail_credentials(@pointer, node, reason, nil) }
        FFI.logger.error("the credential provider failed: #{reason}") unless told.include?(C::E_CLOSED)
      end
    end
    private_constant :Credentials
  end
end
