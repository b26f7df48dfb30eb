//! The cluster that the conformance scenarios of one run share. `tests/conformance/README.md` describes it, and lists the
//! commands with which tests in other languages use it.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, OnceLock};
use std::thread;

use super::{Certificates, Cluster, Node, cluster_mode, skipped, spawn, tls};

const MASTERS: u16 = 3;

/// Three masters, which have the slots of the hash tags `{b}`, `{c}` and `{a}`, in this order.
pub struct Shards {
    members: Cluster,
    /// The certificates, and the TLS port of each member. `None`: the servers have no TLS.
    tls: Option<(Certificates, Vec<u16>)>,
}

impl Shards {
    /// Returns `None`, and says so, if the servers are too old.
    pub fn start(has_replicas: bool) -> Option<Shards> {
        let replicas = if has_replicas { MASTERS } else { 0 };
        let tls = tls::server_has_tls().then(|| {
            let certificates = Certificates::make();
            certificates.issue("named", "subjectAltName=DNS:localhost", 30);
            (certificates, (0..MASTERS + replicas).map(|_| spawn::free_port()).collect::<Vec<_>>())
        });
        let arguments = |index: usize| {
            let mut arguments = Vec::new();
            if let Some((certificates, ports)) = &tls {
                arguments = certificates.arguments_of("named", ports[index], false);
                arguments.extend(["--tls-cluster", "yes", "--tls-replication", "yes"].map(String::from));
            }
            if index == 2 {
                let named = "--cluster-announce-hostname localhost --cluster-preferred-endpoint-type hostname";
                arguments.extend(named.split(' ').map(String::from));
            }
            arguments
        };
        let Some(members) = cluster_mode::configured_members(MASTERS, replicas, arguments) else {
            skipped("the scenarios on a cluster, which need version 7 of the server");
            return None;
        };
        let shards = Shards { members, tls };
        for (tag, master) in ["{b}", "{c}", "{a}"].into_iter().zip(shards.members.iter()) {
            assert_eq!(shards.master_of(tag).port(), master.port());
        }
        Some(shards)
    }

    /// The URL of the first master for this value of a scenario's field `cluster`. `None`: the servers have no TLS.
    pub fn url(&self, kind: &str) -> Option<String> {
        match kind {
            "plain" => Some(self.members[0].url()),
            "tls" => self.tls.as_ref().map(|(certificates, ports)| {
                format!("rediss://localhost:{}?ssl_ca_certs={}", ports[0], certificates.path("ca.pem").display())
            }),
            other => panic!("unknown kind of cluster: {other}"),
        }
    }

    /// The master that has the slot of a key.
    pub fn master_of(&self, key: &str) -> &Node {
        let mut masters = self.members.iter().take(MASTERS.into());
        masters.find(|master| !master.cli(&["EXISTS", key]).starts_with("MOVED")).expect("every slot has a master")
    }
}

/// Answers one command per connection. The first command starts the cluster, which ends with this value.
pub struct Service {
    pub url: String,
    _shards: Arc<OnceLock<Option<Shards>>>,
}

impl Service {
    pub fn start(has_replicas: bool) -> Service {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port");
        let url = format!("redis://{}", listener.local_addr().expect("a bound socket"));
        let shards = Arc::new(OnceLock::new());
        let borrowed = Arc::downgrade(&shards);
        thread::spawn(move || {
            for mut client in listener.incoming().flatten() {
                let Some(Ok(command)) = BufReader::new(&client).lines().next() else { continue };
                let Some(shards) = borrowed.upgrade() else { return };
                let reply = execute(&command, shards.get_or_init(|| Shards::start(has_replicas)).as_ref());
                drop(shards);
                let _ = client.write_all(format!("{reply}\r\n").as_bytes());
            }
        });
        Service { url, _shards: shards }
    }
}

fn execute(command: &str, shards: Option<&Shards>) -> String {
    match (&command.split(' ').collect::<Vec<_>>()[..], shards) {
        (["URL", kind], _) => format!("+{}", shards.and_then(|shards| shards.url(kind)).unwrap_or_default()),
        (words @ ["EXISTS" | "PTTL" | "DEL", key], Some(shards)) => format!(":{}", shards.master_of(key).cli(words)),
        _ => format!("-ERR invalid command: {command}"),
    }
}
