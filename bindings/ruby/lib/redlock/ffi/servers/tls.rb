# frozen_string_literal: true

module Redlock
  module Servers
    # Converts the ssl_params of a Redis client to options of FFI::Client.
    module Tls
      VERIFY_NONE = 0
      # The library never uses a version of TLS below 1.2, so it meets these minimums. OpenSSL also has numbers for them.
      MET_MINIMUMS = %w[TLS1 TLS1_1 TLS1_2 769 770 771].freeze

      class << self
        # Leaves out what the +given+ options replace.
        def options(params, given)
          params = params.to_h.transform_keys(&:to_sym).compact
          params = params.except(:ca_file, :ca_path, :cert_store) if given[:tls_ca_file] || given[:tls_ca_pem]
          params = params.except(:cert, :extra_chain_cert) if given[:tls_cert_file] || given[:tls_cert_pem]
          params = params.except(:key) if given[:tls_key_file] || given[:tls_key_pem]
          params.filter_map { |name, value| option(name, value, params) }.to_h
        end

        private

        def option(name, value, params)
          case name
          when :ca_file then [:tls_ca_file, path(value) || refuse("ca_file must be the path of a file")]
          when :cert then certificate(value, params[:extra_chain_cert].to_a)
          when :key then path(value) ? [:tls_key_file, path(value)] : [:tls_key_pem, pem(:key, value)]
          when :verify_mode then [:tls_insecure, value == VERIFY_NONE]
          when :ca_path, :cert_store then refuse("#{name} is not supported: pass the CA certificates as tls_ca_file: or tls_ca_pem:")
          else refuse("#{name} is not supported") unless already_satisfied?(name, value, params)
          end
        end

        # Whether the library behaves as the parameter asks without an option.
        def already_satisfied?(name, value, params)
          case name
          when :extra_chain_cert then params.key?(:cert)
          when :verify_hostname then value || params[:verify_mode] == VERIFY_NONE
          when :min_version then MET_MINIMUMS.include?(value.to_s)
          end
        end

        def certificate(value, chain)
          file = path(value)
          return [:tls_cert_file, file] if file && chain.empty?

          [:tls_cert_pem, [file ? File.read(file) : value, *chain].map { |one| pem(:cert, one) }.join("\n")]
        end

        def path(value)
          value = value.to_path if value.respond_to?(:to_path)
          value if value.is_a?(String) && !value.include?("\0") && File.file?(value)
        end

        def pem(name, value)
          return value.private_to_pem if value.respond_to?(:private_to_pem)
          return value.to_pem if value.respond_to?(:to_pem)
          return value if value.is_a?(String) && value.include?("-----BEGIN")

          refuse("#{name} must be the path of a file, PEM text or an OpenSSL object")
        end

        def refuse(reason) = raise(ArgumentError, "ssl_params: #{reason}")
      end
    end
  end
end
