# frozen_string_literal: true

module Redlock
  module FFI
    # Rails answers a repeated query from a cache for as long as a request or a job runs. Under a lock, that would hide what the
    # previous holder has written. Not part of the public interface.
    module QueryCache
      class << self
        # Clears the caches of the calling thread or fiber in all pools. It neither loads Active Record nor opens a connection.
        def clear
          return unless defined?(::ActiveRecord)

          base = active_record_base or return
          base.clear_query_caches_for_current_thread if base.respond_to?(:clear_query_caches_for_current_thread)
          handler = base.connection_handler
          return if handler.respond_to?(:each_connection_pool)

          # Before version 7.1, that method can miss the default pools, unless Rails has registered them.
          handler.connection_pool_list.each { |pool| pool.connection.clear_query_cache if pool.active_connection? }
        rescue ThreadError
          # A signal handler cannot take Active Record's mutexes, so it cannot run queries either.
          nil
        end

        private

        def active_record_base
          return unless constant_loaded?(Object, :ActiveRecord) && constant_loaded?(::ActiveRecord, :Base)

          ::ActiveRecord::Base if ::ActiveRecord::Base.respond_to?(:connection_handler)
        end

        def constant_loaded?(scope, name) = scope.const_defined?(name, false) && !scope.autoload?(name)
      end
    end
    private_constant :QueryCache
  end
end
