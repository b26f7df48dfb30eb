# frozen_string_literal: true

module Redlock
  module FFI
    # The reply of one node in an inspection. remaining: in seconds, nil without expiry.
    InspectedNode = Struct.new(:url, :outcome, :text, :token, :remaining, keyword_init: true)

    # One of those who hold a lock, which {Client#unlock_token} can release. label: that of its client, if it has one;
    # remaining: in seconds, or nil if its key never expires; own: whether the client that asks holds it; age: how long it has held the
    # lock, in seconds, or nil if its token does not say.
    LockHolder = Struct.new(:token, :label, :remaining, :node_count, :own, :age, keyword_init: true)

    # The latest run of a scheduled job. state: :running, :done, :failed, :stopped, or :lost if its holder has disappeared;
    # holder: the label of that client; last_success: the end of the latest run that has succeeded, which may be an earlier one.
    # The times are those of the servers, and nil if they are unknown.
    LastRun = Struct.new(:state, :holder, :began, :ended, :last_success, keyword_init: true) do
      # @api private
      def self.read(pointer)
        states = { C::RUN_RUNNING => :running, C::RUN_DONE => :done, C::RUN_FAILED => :failed, C::RUN_STOPPED => :stopped, C::RUN_LOST => :lost }
        state = states[C.inspection_run_state(pointer)] or return
        time = ->(unix_ms) { Time.at(unix_ms.quo(1000)) unless unix_ms.zero? }
        new(state: state, holder: C.inspection_run_holder(pointer), began: time.call(C.inspection_run_began_ms(pointer)),
            ended: time.call(C.inspection_run_ended_ms(pointer)), last_success: time.call(C.inspection_last_success_ms(pointer)))
      end
    end

    # The nodes' replies about one lock. token: the token that most nodes have; remaining: in seconds, nil without
    # expiry; holder: the label in the token, if there is one; holders: all who hold it, such as those who share it;
    # age: as for a {LockHolder}; last_run: a {LastRun} if the name is that of a scheduled job.
    Inspection = Struct.new(:held, :token, :remaining, :node_count_held, :nodes, :holder, :holders, :age, :last_run, keyword_init: true) do
      # @return [Boolean] whether a quorum of nodes has the same token
      def held?
        held
      end

      # @api private
      def self.read(pointer)
        seconds = ->(ms) { ms.negative? ? nil : ms / 1000.0 }
        nodes = Array.new(C.inspection_node_count(pointer)) do |node|
          InspectedNode.new(url: C.inspection_node_url(pointer, node),
                            outcome: Error.outcome(C.inspection_node_outcome(pointer, node)),
                            text: C.inspection_node_text(pointer, node),
                            token: C.bytes(:inspection_node_token, pointer, node),
                            remaining: seconds.call(C.inspection_node_remaining_ms(pointer, node)))
        end
        holders = Array.new(C.inspection_holder_count(pointer)) do |holder|
          LockHolder.new(token: C.bytes(:inspection_holder_token, pointer, holder), label: C.inspection_holder_label(pointer, holder),
                         remaining: seconds.call(C.inspection_holder_remaining_ms(pointer, holder)),
                         node_count: C.inspection_holder_node_count(pointer, holder),
                         own: C.inspection_holder_is_own(pointer, holder) == 1,
                         age: seconds.call(C.inspection_holder_age_ms(pointer, holder)))
        end
        new(holders: holders, held: C.inspection_is_held(pointer) == 1, token: C.bytes(:inspection_token, pointer),
            remaining: seconds.call(C.inspection_remaining_ms(pointer)),
            node_count_held: C.inspection_node_count_held(pointer), nodes: nodes, holder: C.inspection_holder(pointer),
            age: seconds.call(C.inspection_age_ms(pointer)), last_run: LastRun.read(pointer))
      ensure
        C.inspection_free(pointer)
      end
    end

    # The counters of one node.
    NodeStats = Struct.new(:url, :up, :note, :requests, :replies, :timeouts, :errors, :reconnects, :pending_releases,
                           keyword_init: true)

    # The counters of a client in this process. acquire_seconds: the total time over all acquired locks.
    Stats = Struct.new(:attempts, :acquired, :contended, :no_quorum, :released, :extended, :lost, :acquire_seconds, :nodes,
                       keyword_init: true) do
      # @api private
      def self.zero = new(**members.to_h { |name| [name, 0] }.merge(acquire_seconds: 0.0, nodes: []))

      # @api private
      def self.read(pointer)
        counters = %i[attempts acquired contended no_quorum released extended lost]
                   .to_h { |name| [name, C.public_send(:"stats_#{name}", pointer)] }
        nodes = Array.new(C.stats_node_count(pointer)) do |node|
          numbers = %i[requests replies timeouts errors reconnects pending_releases]
                    .to_h { |name| [name, C.public_send(:"stats_node_#{name}", pointer, node)] }
          NodeStats.new(url: C.stats_node_url(pointer, node), up: C.stats_node_is_up(pointer, node) == 1,
                        note: C.stats_node_note(pointer, node), **numbers)
        end
        new(**counters, acquire_seconds: C.stats_acquire_ns_sum(pointer) / 1e9, nodes: nodes)
      ensure
        C.stats_free(pointer)
      end
    end
  end
end
