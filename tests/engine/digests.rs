//! How often scripts are sent in full. That depends on the time between calls, and on the speed of the nodes.

use crate::locking::*;
use crate::test;
use redlock::engine::{LockRequest, Options};
use support::Cluster;

#[test]
fn a_busy_handle_sends_only_its_first_release_and_its_fencing_scripts_in_full() {
    let cluster = Cluster::start(3);
    let handle = connect_with(&cluster.urls(), &Options { avoid_lua: false, ..options() });
    let counts = || ["eval", "evalsha"].map(|command| calls(&cluster[0], command));
    let before = counts();
    for fence in [false, true].repeat(10) {
        handle.lock(&LockRequest { fence, ..request("digests", 0) }).expect("free").unlock().expect("ours");
    }
    let after = counts();
    let (in_full, by_digest) = (after[0] - before[0], after[1] - before[1]);
    assert_eq!(by_digest, 19);
    assert!(in_full < by_digest, "{in_full} in full");
}
