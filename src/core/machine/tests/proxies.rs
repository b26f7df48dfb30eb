//! Multi-locks behind a proxy that may spread their names over several servers.

use super::claims::{claim, lock};
use super::scripted::Scripted;
use crate::core::config::Config;
use crate::core::report::Status;
use crate::core::request::{Reply, ServerInfo};

fn proxy() -> ServerInfo {
    ServerInfo { is_proxy: true, ..ServerInfo::default() }
}

#[test]
fn a_multi_lock_without_a_common_hash_tag_is_never_sent_and_ends_its_wait() {
    for names in [["a", "b"], ["{x}a", "b"], ["a", "{x}b"], ["{x}a", "{y}b"], ["{}a", "{}b"]] {
        let mut script = Scripted::new(Config::new(1));
        let before_connecting = lock(&mut script, claim(&names), None);
        script.up_with(0, proxy());
        assert_eq!(script.failure(before_connecting).status, Status::Config, "{names:?}");

        let after_connecting = lock(&mut script, claim(&names), None);
        assert_eq!(script.failure(after_connecting).status, Status::Config, "{names:?}");
        assert!(script.asked[0].is_empty(), "{:?}", script.asked[0]);
    }
}

#[test]
fn one_name_or_a_common_hash_tag_passes() {
    for names in [&["a"][..], &["{x}a", "b{x}"]] {
        let mut script = Scripted::new(Config::new(1));
        script.up_with(0, proxy());
        let op = lock(&mut script, claim(names), Some(0));
        script.reply(0, Reply::Done);
        script.lease(op);
    }
}

#[test]
fn the_other_nodes_can_still_grant_such_a_lock() {
    let mut script = Scripted::connected(Config::new(3));
    script.down(0);
    script.up_with(0, proxy());
    let op = lock(&mut script, claim(&["a", "b"]), Some(0));
    script.reply_each([1, 2], &Reply::Done);
    script.lease(op);
    assert!(script.asked[0].is_empty(), "{:?}", script.asked[0]);
}
