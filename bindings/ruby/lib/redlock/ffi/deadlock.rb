# frozen_string_literal: true

module Redlock
  module FFI
    # Recognises a wait for a lock that a block of the waiting thread or fiber holds. That block cannot end during the wait, and its
    # lock is extended for ever. Not part of the public interface.
    module Deadlock
      KEY = :redlock_blocks

      class << self
        # Returns the locks under which the caller runs blocks, as the keys of a Hash. Without a scheduler, a wait stops all fibers
        # of its thread, so they share one Hash.
        # @param owner the caller, as {Holding.thread_or_fiber} returns it
        def own_blocks(owner)
          return Thread.current[KEY] ||= {}.compare_by_identity if owner.is_a?(Fiber)

          owner.thread_variable_get(KEY) || owner.thread_variable_set(KEY, {}.compare_by_identity)
        end

        # Whether the caller's blocks read all names of the read lock +wanted+. A waiting writer then waits for those blocks, so the
        # read lock must pass it.
        def reading?(wanted)
          held = wanted.own_blocks.keys.select { |block| block.owner.equal?(wanted.owner) && block.shared? }
          (wanted.resources.map(&:b) - held.flat_map(&:resources).map(&:b)).empty?
        end

        # Raises an error if an unlimited wait for the lock +wanted+ could never end.
        def refuse(wanted)
          # Some frameworks copy the variables of a thread to another one.
          held = wanted.own_blocks.keys.find { |block| block.owner.equal?(wanted.owner) && block.excludes_for_ever?(wanted) }
          return unless held

          raise ThreadError, "deadlock: the wait for the lock #{wanted.quoted_names} would never end, because a block of the same " \
                             "thread or fiber holds #{held.quoted_names}. For nested blocks, use Client#reentrant"
        end
      end
    end
    private_constant :Deadlock
  end
end
