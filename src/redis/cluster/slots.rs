//! Parses the answer to `CLUSTER SLOTS` (<https://redis.io/docs/latest/commands/cluster-slots/>).
//!
//! Unlike `CLUSTER NODES`, this reply lists the cluster's preferred endpoints. But it identifies neither the answering
//! member nor the failed members, and is much longer. So it replaces `CLUSTER NODES` only for a user who may not run
//! that command.

use std::collections::BTreeMap;

use ::redis::Value;

use super::{ServerAddress, is_host};
use crate::core::router::{Member, Topology};
use crate::core::slot::{HASH_SLOTS, HashSlot};

/// The size limit of the answer. With 16,384 ranges and two replicas for each master, it has about 5 MiB.
pub(crate) const MEBIBYTES_MAX: u8 = 8;

/// Parses the reply to `CLUSTER SLOTS`, ignoring malformed ranges and members. `is_myself` recognises the server that
/// has answered.
pub(in crate::redis) fn parse(ranges: &[Value], is_myself: impl Fn(&Member) -> bool) -> Topology {
    let slot = |number: &i64| HashSlot::try_from(*number).ok().filter(|&slot| slot < HASH_SLOTS);
    let mut members = BTreeMap::new();

    for range in ranges.iter().filter_map(Value::as_sequence) {
        let [Value::Int(first), Value::Int(last), master, replicas @ ..] = range else { continue };
        let Some(master_id) = id_of(master) else { continue };
        for replica in replicas {
            if let Some(id) = id_of(replica) {
                members.entry(id).or_insert_with(|| parse_member(replica, id, master_id));
            }
        }

        let range = slot(first).zip(slot(last)).map(|(first, last)| first..=last).filter(|range| !range.is_empty());
        let owner = members.entry(master_id).or_insert_with(|| parse_member(master, master_id, master_id));
        owner.slots.extend(range);
    }

    Topology::new(members.into_values().map(|member| Member { is_myself: is_myself(&member), ..member }).collect())
}

/// Finds the id in `[host, port, id, …]`.
fn id_of(description: &Value) -> Option<&str> {
    text(description.as_sequence()?.get(2)?).filter(|id| !id.is_empty())
}

/// Parses `[host, port, …]`. A nil or empty host means the answering server's host, and `?` means an unknown host.
fn parse_member(description: &Value, id: &str, master_id: &str) -> Member {
    let address = || {
        let [host, Value::Int(port), ..] = description.as_sequence()? else { return None };
        let host = text(host).unwrap_or_default();
        let port = u16::try_from(*port).ok()?;
        (is_host(host) && port != 0).then(|| ServerAddress { host: host.to_owned(), name: None, port })
    };
    Member { id: id.to_owned(), master_id: master_id.to_owned(), address: address(), ..Member::default() }
}

fn text(value: &Value) -> Option<&str> {
    match value {
        Value::BulkString(bytes) => str::from_utf8(bytes).ok(),
        Value::SimpleString(text) => Some(text),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(host: Option<&str>, id: &str) -> Value {
        let text = |text: &str| Value::BulkString(text.into());
        Value::Array(vec![host.map_or(Value::Nil, text), Value::Int(2), text(id)])
    }

    fn range(first: i64, last: i64, servers: &[Value]) -> Value {
        Value::Array([&[Value::Int(first), Value::Int(last)], servers].concat())
    }

    #[test]
    fn ranges_are_joined_by_master_and_wrong_ones_are_ignored() {
        let ranges = [(20, 29, "a"), (10, 19, "b"), (0, 9, "a"), (40, 30, "b"), (-1, 5, "b"), (50, 16_384, "b")];
        let ranges = ranges.map(|(first, last, id)| range(first, last, &[server(Some("h"), id)]));
        let topology = parse(&ranges, |member| member.id == "b");
        let owners = [0, 10, 29, 35, 50].map(|slot| topology.slot_owner(slot).map_or("", |owner| &owner.id));
        assert_eq!(owners, ["a", "b", "a", "", ""]);
        assert_eq!((topology.masters().count(), &*topology.myself().expect("it is listed").id), (2, "b"));
    }

    #[test]
    fn a_host_may_be_missing_or_unknown() {
        let servers = [server(None, "a"), server(Some("?"), "b"), server(Some("h"), "c"), server(Some("h"), "")];
        let topology = parse(&[range(0, 9, &servers)], |member| member.id == "a");
        let hosts = topology.own_shard().map(|member| member.address.as_ref().map(|address| &*address.host));
        assert_eq!(Vec::from_iter(hosts), [Some(""), None, Some("h")]);
    }
}
