//! Which master of a cluster has which hash slots, according to `CLUSTER NODES` and to redirections.

use ::redis::Value;

use super::{Server, ServerAddress, redirection};
use crate::core::request::{Cause, FAULT_TEXT_MAX, Fault, FaultKind};
use crate::core::router::MASTERS_MAX;
use crate::core::slot::{HASH_SLOTS, HashSlot};
use crate::redis::{error, reply};

/// A master that has slots.
#[derive(Debug, Clone)]
pub(crate) struct Shard {
    pub(crate) id: String,
    pub(crate) place: Option<ServerAddress>,
    is_silent: bool,
}

/// Which master a connection is for: the one with this id, or else the one that has taken over this slot.
#[derive(Debug, Clone, Default)]
pub(crate) struct Seek {
    pub(crate) id: String,
    /// `None` until the client knows of several masters.
    pub(crate) slot: Option<HashSlot>,
}

impl Seek {
    pub(crate) fn is_routed(&self) -> bool {
        self.slot.is_some()
    }
}

/// What one server knows of the masters of its cluster.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    pub(crate) shards: Vec<Shard>,
    /// For each slot, the index of its master in `shards`. Any larger number means that it has none.
    owners: Box<[u8]>,
    /// The id of the server that has answered.
    pub(crate) own_id: String,
    /// The id of that server's master, or its own.
    lead_id: String,
    /// The addresses of the other replicas of that master.
    pub(crate) replicas: Vec<ServerAddress>,
}

impl Layout {
    /// Parses the answer to `CLUSTER NODES`. Fails if the cluster has too many masters.
    pub(crate) fn parse(text: &str) -> Result<Layout, Fault> {
        let servers: Vec<Server<'_>> = text.lines().filter_map(Server::parse).collect();
        let masters: Vec<&Server<'_>> = servers.iter().filter(|server| server.has_slots).collect();
        if masters.len() > MASTERS_MAX {
            let text = format!(
                "belongs to a cluster of {} masters, and at most {MASTERS_MAX} are supported; set key_prefix to a hash tag \
                 such as {{locks}}:",
                masters.len()
            );
            return Err(Fault::new(FaultKind::Permanent, text));
        }
        let mut owners = vec![u8::MAX; if masters.is_empty() { 0 } else { HASH_SLOTS.into() }];
        for (master, number) in masters.iter().zip(0..) {
            for (first, last) in master.slots.iter().filter_map(|text| parse_range(text)) {
                owners[first.into()..=last.into()].fill(number);
            }
        }
        let (own_id, lead_id) = servers.iter().find(|it| it.is_myself).map_or(("", ""), |it| (it.id, it.lead));
        let is_replica = |server: &&Server<'_>| server.lead == lead_id && server.id != lead_id;
        let shard =
            |it: &Server<'_>| Shard { id: it.id.to_owned(), place: it.address.clone(), is_silent: it.is_silent };
        Ok(Layout {
            shards: masters.into_iter().map(shard).collect(),
            owners: owners.into(),
            own_id: own_id.to_owned(),
            lead_id: lead_id.to_owned(),
            replicas: servers.iter().filter(is_replica).filter_map(|server| server.address.clone()).collect(),
        })
    }

    /// Parses the frame with that answer. `None` if it is an error, or of no use.
    pub(crate) fn of_frame(frame: &[u8]) -> Option<Layout> {
        let text = match reply::value(frame).ok()? {
            Value::BulkString(bytes) => String::from_utf8(bytes).ok()?,
            Value::VerbatimString { text, .. } => text,
            _ => return None,
        };
        Layout::parse(&text).ok().filter(|layout| !layout.is_cut_off())
    }

    /// The index in `shards` of the slot's master.
    pub(crate) fn owner(&self, slot: HashSlot) -> Option<usize> {
        Some(usize::from(*self.owners.get(usize::from(slot))?)).filter(|&owner| owner < self.shards.len())
    }

    pub(crate) fn with_id(&self, id: &str) -> Option<&Shard> {
        self.shards.iter().find(|shard| shard.id == id)
    }

    /// The master that is sought. If there is no telling, any will do, preferably the one nearest to the answering server.
    pub(crate) fn find(&self, seek: &Seek) -> Option<&Shard> {
        let heir = || Some(&self.shards[self.owner(seek.slot?)?]);
        let nearest = || self.with_id(&self.lead_id).filter(|shard| !shard.is_silent);
        let any = || self.shards.iter().find(|shard| !shard.is_silent && shard.place.is_some());
        self.with_id(&seek.id).or_else(heir).or_else(nearest).or_else(any)
    }

    /// Whether the answering server reaches too few masters to take part in the cluster. It then refuses all keys, and would
    /// not hear of a failover.
    fn is_cut_off(&self) -> bool {
        self.shards.iter().filter(|shard| !shard.is_silent).count() <= self.shards.len() / 2
    }

    /// Where the master is that is sought. `None`: it is the answering server.
    pub(crate) fn way_to(&self, seek: &Seek) -> Result<Option<ServerAddress>, Fault> {
        let refused = |text| Err(Fault::new(FaultKind::Refused, text));
        match self.find(seek) {
            _ if self.shards.is_empty() => refused("knows no master with slots, or does not permit CLUSTER NODES"),
            _ if self.is_cut_off() => refused("cannot reach most masters of its cluster, so the cluster is down there"),
            Some(shard) if shard.id == self.own_id => Ok(None),
            Some(Shard { place: Some(place), .. }) => Ok(Some(place.clone())),
            Some(_) | None => refused("does not know the address of the master of the lock's slot"),
        }
    }
}

/// Parses `3999` or `0-5460`.
fn parse_range(text: &str) -> Option<(HashSlot, HashSlot)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some((parse_slot(first)?, parse_slot(last)?)).filter(|(first, last)| first <= last)
}

fn parse_slot(text: &str) -> Option<HashSlot> {
    text.parse().ok().filter(|&slot| slot < HASH_SLOTS)
}

/// A server's answer that it does not have the slot of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Disowned {
    /// The slot and its master. `None` if the server knows of no master, as after its removal from the cluster.
    pub(crate) to: Option<(HashSlot, ServerAddress)>,
    pub(crate) text: Box<str>,
}

impl Disowned {
    /// Recognises `-MOVED 3999 127.0.0.1:6381` and `-CLUSTERDOWN Hash slot not served`.
    pub(crate) fn of_frame(frame: &[u8]) -> Option<Disowned> {
        let words = error::words(frame)?;
        let moved = || {
            let place = redirection(b"MOVED", words)?;
            Some((parse_slot(str::from_utf8(words).ok()?.split(' ').nth(1)?)?, place))
        };
        let to = if words.starts_with(b"CLUSTERDOWN Hash slot not served") { None } else { Some(moved()?) };
        Some(Disowned { to, text: error::escape(words, FAULT_TEXT_MAX / 2).into() })
    }
}

/// Marks an error that only the migration of one slot has caused, so that it counts as temporary, and nothing is concluded
/// about the master's other slots. Scripts get errors of their own if a key that they have not declared has moved.
pub(crate) fn blame_migration(fault: &mut Fault) {
    let is_of_script = ["a non local key", "rehashing of slot"].iter().any(|phrase| fault.text.contains(phrase));
    if is_of_script || fault.text.starts_with("TRYAGAIN") || fault.text.starts_with("ASK ") {
        (fault.kind, fault.cause) = (FaultKind::Refused, Cause::Moved);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: &str = "\
        a 10.0.0.1:1@11 master - 0 0 1 connected 0-99 200 [100-<-b]\n\
        b 10.0.0.2:2@12,two.example master - 0 0 2 connected 100-199\n\
        c 10.0.0.3:3@13 master,fail - 0 0 3 disconnected 201-16382\n\
        d 10.0.0.4:4@14 myself,slave b 0 0 2 connected\n\
        e 10.0.0.5:5@15 slave b 0 0 2 connected\n";

    fn port(text: &str, id: &str, slot: Option<HashSlot>) -> Result<Option<u16>, Fault> {
        Ok(Layout::parse(text)?.way_to(&Seek { id: id.to_owned(), slot })?.map(|place| place.port))
    }

    #[test]
    fn each_slot_has_the_master_that_lists_it() {
        let layout = Layout::parse(NODES).expect("valid");
        let owners = [0, 99, 100, 200, 201, 16_382, 16_383].map(|slot| layout.owner(slot));
        assert_eq!(owners, [Some(0), Some(0), Some(1), Some(0), Some(2), Some(2), None]);
        assert_eq!(Vec::from_iter(layout.replicas.iter().map(|place| place.port)), [4, 5]);
    }

    #[test]
    fn a_master_is_found_by_its_id_and_otherwise_by_its_slot() {
        assert_eq!(port(NODES, "a", Some(150)), Ok(Some(1)));
        assert_eq!(port(NODES, "gone", Some(5000)), Ok(Some(3)));
        assert_eq!(port(NODES, "", None), Ok(Some(2)), "the master of the replica that answers");
        assert_eq!(port(NODES, "gone", Some(16_383)), Ok(Some(2)));
        let of_master = NODES.replace("myself,", "").replacen("master", "myself,master", 1);
        assert_eq!(port(&of_master, "a", Some(0)), Ok(None));
    }

    #[test]
    fn a_server_that_is_cut_off_or_removed_is_not_believed() {
        for text in [&NODES.replacen("master", "master,fail?", 1), "a :1@11 myself,master - 0 0 0 connected\n", ""] {
            assert_eq!(port(text, "b", Some(100)).map_err(|fault| fault.kind), Err(FaultKind::Refused), "{text}");
        }
    }

    #[test]
    fn above_the_limit_of_masters_the_error_advises_a_tag() {
        let cluster =
            |count| String::from_iter((0..count).map(|n| format!("{n} h:1@2 master - 0 0 1 connected {n}\n")));
        assert_eq!(Layout::parse(&cluster(MASTERS_MAX)).expect("at the limit").owner(127), Some(127));
        let fault = Layout::parse(&cluster(MASTERS_MAX + 1)).expect_err("too many");
        assert!(
            fault.kind == FaultKind::Permanent && fault.text.contains("129 masters") && fault.text.contains("hash tag")
        );
    }

    #[test]
    fn slots_out_of_range_are_ignored() {
        let layout = Layout::parse("a h:1@2 master - 0 0 1 connected 9-3 16384 5-70000 -1 7\n").expect("valid");
        assert_eq!(Vec::from_iter((0..HASH_SLOTS).filter(|&slot| layout.owner(slot).is_some())), [7]);
        assert_eq!(Disowned::of_frame(b"-MOVED 16384 h:1\r\n"), None);
    }

    #[test]
    fn only_answers_about_a_missing_slot_disown_it() {
        let to = |frame: &[u8]| Disowned::of_frame(frame).map(|it| it.to.map(|(slot, place)| (slot, place.port)));
        assert_eq!(to(b"-MOVED 3999 127.0.0.1:6381\r\n"), Some(Some((3999, 6381))));
        assert_eq!(to(b"-CLUSTERDOWN Hash slot not served\r\n"), Some(None));
        assert_eq!([to(b"-CLUSTERDOWN The cluster is down\r\n"), to(b"-ASK 1 h:1\r\n"), to(b"+OK\r\n")], [None; 3]);
    }
}
