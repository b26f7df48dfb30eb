//! The bytes of a hostile server, without sockets: frames, the handshake, and replies to every kind of request. The
//! result must not depend on how the bytes are divided into reads.

use redlock::core::request::{FAULT_TEXT_MAX, Fault, Granter, RequestKind};
use redlock::core::router::{ServerAddress, SoughtMaster, Topology};
use redlock::core::slot::HASH_SLOTS;
use redlock::redis::dialect::Protocol;
use redlock::redis::foreign;
use redlock::redis::frame::{Cutter, cut};
use redlock::redis::handshake::{Handshake, Identity, Login};
use redlock::redis::reply::{classify, topology};
use redlock::redis::secret::Secret;
use redlock::redis::sentinel::Message;

const KINDS: [RequestKind; 13] = [
    RequestKind::Grant(Granter::Set),
    RequestKind::Fenced(Granter::Set),
    RequestKind::Release,
    RequestKind::Grant(Granter::Extend),
    RequestKind::Fenced(Granter::Extend),
    RequestKind::Track,
    RequestKind::Remaining,
    RequestKind::Holder,
    RequestKind::Enqueue,
    RequestKind::Leave,
    RequestKind::Turn,
    RequestKind::QueueTtl,
    RequestKind::Confirm,
];

/// The first byte selects the login and the awaited reply, the second how the bytes are divided.
pub fn run(bytes: &[u8]) {
    let [choice, piece, stream @ ..] = bytes else { return };
    let _ = foreign::recognise(stream, choice & 1 == 0);
    pieces_do_not_matter(stream, usize::from(*piece).max(1));
    check_sentinel(stream);
    let mut rest = greeted(stream, *choice);
    let mut awaited = usize::from(choice >> 4);
    while let Ok(Some(end)) = cut(rest) {
        let (frame, behind) = rest.split_at(end);
        let kind = KINDS.get(awaited % (KINDS.len() + 1)).copied();
        match classify(kind, frame) {
            Ok(_) => {}
            Err(fault) => check_fault(&fault),
        }
        topology(frame, "a").iter().for_each(check_topology);
        awaited += 1;
        rest = behind;
    }
}

/// Logs in, and returns the bytes that follow the login.
fn greeted(stream: &[u8], choice: u8) -> &[u8] {
    let login = Login {
        username: (choice & 1 != 0).then(|| "user".to_owned()),
        password: (choice & 2 != 0).then(|| Secret::new("secret")),
        db: i64::from(choice & 1),
        client_name: Some("name".to_owned()),
        protocol: if choice & 4 == 0 { Protocol::Auto } else { Protocol::Resp2 },
        avoid_lua: true,
        tracking: true,
        ..Login::default()
    };
    let previous = Identity { client_id: 7, addr: "127.0.0.1:1".to_owned(), run_id: "r".to_owned() };
    let mut sent = Vec::new();
    let mut handshake = Handshake::new(&login, (choice & 8 != 0).then_some(&previous), &mut sent);
    let mut rest = stream;
    while let Ok(Some(end)) = cut(rest) {
        let (frame, behind) = rest.split_at(end);
        rest = behind;
        match handshake.on_frame(frame, &mut sent) {
            Ok(None) => assert!(sent.len() < 4096, "a server makes us talk without end"),
            Ok(Some(greeting)) => {
                assert!(greeting.info.run_id.len() <= 128 && greeting.info.maxmemory_policy.len() <= 128);
                break;
            }
            Err(fault) => {
                check_fault(&fault);
                break;
            }
        }
    }
    rest
}

/// Reads the bytes as those of a Sentinel, both in a handshake and on a subscription.
fn check_sentinel(mut stream: &[u8]) {
    let login = Login { protocol: Protocol::Resp2, master: Some("main".to_owned()), ..Login::default() };
    let mut handshake = Some(Handshake::new(&login, None, &mut Vec::new()));
    while let Ok(Some(end)) = cut(stream) {
        let (frame, behind) = stream.split_at(end);
        stream = behind;

        match Message::parse(frame, "main") {
            Message::Description(description) => description.address.iter().for_each(check_address),
            Message::Promotion { old, new } => [old, new].iter().for_each(check_address),
            Message::Subscribed | Message::Forbidden | Message::Failure | Message::Other => {}
        }

        let Some(mut unfinished) = handshake.take() else { continue };
        match unfinished.on_frame(frame, &mut Vec::new()) {
            Ok(None) => handshake = Some(unfinished),
            Ok(Some(greeting)) => check_address(&greeting.elsewhere.expect("a Sentinel is never the node")),
            Err(fault) => check_fault(&fault),
        }
    }
}

fn pieces_do_not_matter(stream: &[u8], piece: usize) {
    let at_once = cut(stream);
    let mut cutter = Cutter::new();
    let mut arrived = 0;
    let in_pieces = loop {
        arrived = stream.len().min(arrived + piece);
        match cutter.cut(&stream[..arrived]) {
            Ok(None) if arrived < stream.len() => {}
            ended => break ended,
        }
    };
    assert_eq!(at_once.is_err(), in_pieces.is_err(), "{at_once:?} {in_pieces:?}");
    if let (Ok(at_once), Ok(in_pieces)) = (at_once, in_pieces) {
        assert_eq!(at_once, in_pieces);
    }
}

/// Checks an answer to `CLUSTER NODES` or `CLUSTER SLOTS`.
fn check_topology(topology: &Topology) {
    let slots = || topology.slots().map(|(slot, _)| slot);
    assert!(slots().is_sorted_by(|one, next| one < next) && slots().all(|slot| slot < HASH_SLOTS), "{topology:?}");
    for address in topology.members().iter().filter_map(|member| member.address.as_ref()) {
        check_address(address);
    }
    if let Err(fault) = topology.locate_master(&SoughtMaster { id: "b".to_owned(), slot: Some(0) }) {
        check_fault(&fault);
    }
}

fn check_address(address: &ServerAddress) {
    let is_host = |host: &String| host.len() <= 255 && host.bytes().all(|byte| byte.is_ascii_graphic());
    assert!(address.port != 0 && is_host(&address.host) && address.name.iter().all(is_host), "{address:?}");
}

fn check_fault(fault: &Fault) {
    assert!(fault.text.len() <= FAULT_TEXT_MAX, "{} bytes", fault.text.len());
    assert!(!fault.text.chars().any(char::is_control), "{:?}", fault.text);
}
