//! Sentinels: what each says about the master called `main`, and what it announces.

use keyspace::Answer;

use super::{Connection, ConnectionId, host, with};

/// What one Sentinel believes.
#[derive(Debug, Clone, Copy)]
pub struct View {
    /// `None`: it has not been told of a master yet.
    pub master: Option<usize>,
    pub epoch: u64,
    /// How many other Sentinels it knows.
    pub peers: u64,
    /// It cannot reach the master.
    pub is_down: bool,
    /// The old master, while the Sentinel leads a failover. It still describes that server.
    pub replaced: Option<usize>,
}

impl View {
    /// The view of one of three Sentinels whose master is well.
    #[must_use]
    pub fn of(master: usize) -> View {
        View { master: Some(master), epoch: 0, peers: 2, is_down: false, replaced: None }
    }

    /// The reply to `SENTINEL GET-MASTER-ADDR-BY-NAME`.
    pub(super) fn address(self) -> Vec<u8> {
        self.master.map_or(b"*-1\r\n".to_vec(), |master| list(&[&host(master, None), "6379"]))
    }

    /// The reply to `SENTINEL MASTER`.
    pub(super) fn description(self) -> Vec<u8> {
        let View { epoch, peers, .. } = self;
        let Some(described) = self.replaced.or(self.master) else {
            return b"-ERR No such master with that name\r\n".to_vec();
        };

        let ip = host(described, None);
        let down = if self.is_down { "s_down," } else { "" };
        let leading = if self.replaced.is_some() { ",failover_in_progress" } else { "" };
        let text = format!(
            "name main ip {ip} port 6379 flags {down}master{leading} config-epoch {epoch} num-other-sentinels {peers}"
        );
        list(&Vec::from_iter(text.split(' ')))
    }
}

/// From now on the server is a Sentinel with this view.
pub fn set_view(sentinel: usize, view: View) {
    with(|network| network.nodes[sentinel].view = Some(view));
}

/// Gives `new` the keys that `old` has now. Both are masters afterwards, and no Sentinel has noticed yet.
pub fn promote(old: usize, new: usize) {
    with(|network| network.nodes[new].data = network.nodes[old].data.clone());
}

/// From now on, the server says in a handshake that it is a replica.
pub fn demote(server: usize) {
    with(|network| network.nodes[server].is_demoted = true);
}

/// The Sentinel learns of a failover to `new`, and announces it as its leader or as one of the others.
pub fn announce(sentinel: usize, new: usize, is_leader: bool) {
    let view = with(|network| network.nodes[sentinel].view).expect("a Sentinel");
    let replaced = if is_leader { view.master } else { None };
    set_view(sentinel, View { master: Some(new), epoch: view.epoch + 1, replaced, ..view });

    let old = host(view.master.expect("a master"), None);
    let new = host(new, None);
    if is_leader {
        publish(sentinel, "+promoted-slave", &format!("slave {new}:6379 {new} 6379 @ main {old} 6379"));
    } else {
        publish(sentinel, "+switch-master", &format!("main {old} 6379 {new} 6379"));
    }
}

pub fn publish(sentinel: usize, channel: &str, text: &str) {
    for id in subscribers(sentinel, channel) {
        with(|network| network.reply(id, list(&["message", channel, text])));
    }
}

#[must_use]
pub fn subscribers(sentinel: usize, channel: &str) -> Vec<ConnectionId> {
    let listens = |connection: &Connection| {
        let session = connection.session.as_ref();
        connection.node == sentinel && session.is_some_and(|session| session.channels.contains(channel.as_bytes()))
    };
    with(|network| network.connections.iter().filter(|(_, it)| listens(it)).map(|(&id, _)| id).collect())
}

/// The reply to `SUBSCRIBE`.
pub(super) fn confirmations(channels: &[&[u8]]) -> Vec<u8> {
    let confirm = |(channel, count): (&&[u8], u64)| {
        Answer::List(vec![Answer::Text("subscribe".into()), Answer::Text(channel.to_vec()), Answer::of(count)]).resp()
    };
    channels.iter().zip(1..).flat_map(confirm).collect()
}

fn list(words: &[&str]) -> Vec<u8> {
    Answer::List(words.iter().map(|&word| Answer::Text(word.into())).collect()).resp()
}
