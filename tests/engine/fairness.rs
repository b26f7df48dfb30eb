//! Counts the turns that pass before a waiter's own. In real time, a delayed thread would distort the count.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::locking::*;
use crate::test;
use support::Cluster;

#[test]
fn busy_threads_do_not_overtake_a_visitor_that_returns() {
    let cluster = Cluster::start(1);
    let busy = connect(&cluster);
    let visitor = connect(&cluster);
    let is_over = AtomicBool::new(false);
    let acquired = || busy.stats().expect("an open handle").acquired;

    // Returns how many turns the threads took while the visitor waited.
    let visit = || {
        let acquired_before = acquired();
        let lease = visitor.lock(&request("visited", 30_000)).expect("its turn");
        let turns = acquired() - acquired_before;
        lease.unlock().expect("ours");
        turns
    };

    thread::scope(|scope| {
        let _stop = OnDrop(|| is_over.store(true, Ordering::Relaxed));
        for _ in 0..3 {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    let lease = busy.lock(&request("visited", 30_000)).expect("its turn");
                    thread::sleep(Duration::from_millis(1));
                    lease.unlock().expect("ours");
                }
            });
        }
        thread::sleep(Duration::from_millis(20));
        visit();

        for pause_ms in 1_200..1_203 {
            thread::sleep(Duration::from_millis(pause_ms));
            let turns = visit();
            // One thread may be in the queue already, and another may have a grant on its way.
            assert!(turns <= 2, "{turns} turns after a pause of {pause_ms} ms");
        }
    });
}
