//! Routine work on the replicas of a hosted service. The master stays the master.

use modelled::servers::{refusals, replication};

use super::hosted::SHARD;
use super::refusals::Obstacle;
use super::{NEVER_NS, SYNC_DELAY_MS, Shard, Stage};
use crate::clock::{at, silently_at};

const REPLICAS: [usize; 2] = [SHARD.new, SHARD.other];

/// The replicas are removed as the manual advises, with a pause in between. In every second run, the last one has left
/// long before the clients come back. Otherwise it leaves while they work.
pub fn scale_down(stage: &mut Stage) {
    stage.has_history = true;
    let last_ms = if stage.dice.one_in(2) { -stage.dice.within(20_000..=60_000) } else { 0 };
    leave(last_ms - stage.dice.within(20_000..=60_000), SHARD.other);
    leave(last_ms, SHARD.new);
}

/// Both replicas stop within a second, which the master cannot tell from a failover.
pub fn leave_together(stage: &mut Stage) {
    leave(0, SHARD.other);
    leave(stage.dice.within(0..=1_000), SHARD.new);
}

/// Bursts of writes overflow the buffers of both replicas, soon after each copy of the data.
pub fn copy_again_and_again(stage: &mut Stage) {
    let mut ms = 0;
    while ms < stage.end_ms {
        let copied_ms = ms + SYNC_DELAY_MS + stage.dice.within(40..=1_000);
        for replica in REPLICAS {
            leave(ms, replica);
            let connected_ms = ms + stage.dice.within(1..=10);
            stage.copy(connected_ms, copied_ms, replica, SHARD.old);
        }
        ms = copied_ms + stage.dice.within(1_000..=3_000);
    }
}

/// The only replica reconnects, while the master still lists its dead connection. It restarts a few seconds later.
pub fn reconnect_and_restart(stage: &mut Stage) {
    reconnect(stage);
    leave(0, SHARD.new);
    let started_ms = stage.dice.within(1_000..=8_000);
    stage.copy(started_ms, started_ms + SYNC_DELAY_MS, SHARD.new, SHARD.old);
}

/// The same, but it hangs instead, so that the master lists two silent connections.
pub fn reconnect_and_hang(stage: &mut Stage) {
    reconnect(stage);
    at(1_000, "the replica hangs", || replication::delay_replica(SHARD.new, NEVER_NS));
}

fn reconnect(stage: &mut Stage) {
    let broken_ms = -stage.dice.within(2_000..=5_000);
    at(broken_ms, "the replica's connection breaks", || replication::break_link(SHARD.new, SHARD.old));
    let lag_ns = stage.lag_ns();
    at(broken_ms + stage.dice.within(1..=100), "it reconnects", move || {
        replication::follow(SHARD.new, SHARD.old, lag_ns);
    });
}

/// A master with `min-replicas-to-write` restarts empty, and refuses writes until its replica has copied it. The delay
/// before that copy is shorter than by default, so that no lease needs to expire.
pub fn restart_with_required_replica(stage: &mut Stage) {
    refusals::require_replica(SHARD.old);
    let started_ms = stage.dice.within(50..=1_000);
    stage.restart(0, SHARD.old, started_ms, false);
    let delay_ms = stage.dice.within(0..=3_000);
    let copied_ms = stage.copy_after_start(started_ms, SHARD, delay_ms);
    Obstacle::NO_REPLICAS.arise(started_ms..copied_ms, SHARD.old);
}

fn leave(ms: i64, replica: usize) {
    at(ms, format!("server {replica} leaves its master"), move || replication::demote(replica));
}

impl Stage {
    /// The replicas find their master within a second of its start, and copy it after its delay. Returns when they have.
    pub(super) fn copy_after_start(&mut self, started_ms: i64, shard: Shard, delay_ms: i64) -> i64 {
        silently_at(started_ms, move || replication::await_replicas(shard.old));
        let connected_ms = started_ms + self.dice.within(1..=1_000);
        let copied_ms = connected_ms + delay_ms + self.dice.within(40..=200);
        self.copy(connected_ms, copied_ms, shard.new, shard.old);
        if !self.has_one_replica {
            self.copy(connected_ms, copied_ms, shard.other, shard.old);
        }
        copied_ms
    }

    fn copy(&mut self, connected_ms: i64, copied_ms: i64, replica: usize, master: usize) {
        let lag_ns = self.lag_ns();
        at(connected_ms, format!("server {replica} asks for all data"), move || {
            replication::begin_copy(replica, master);
        });
        at(copied_ms, format!("server {replica} has synchronised"), move || {
            replication::follow(replica, master, lag_ns);
        });
    }
}
