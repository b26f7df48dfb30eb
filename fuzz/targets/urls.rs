//! Any text as a URL. An accepted URL has a label without credentials, and credentials do not change when they are
//! encoded and decoded.

use std::fmt::Write as _;

use redlock::redis::url::{Address, NodeUrl, Sentinels, URL_BYTES_MAX, UrlTls, parse};

/// `bytes`: the text.
pub fn run(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    if let Ok(node) = parse(text) {
        the_label_is_the_url_without_credentials(&node);
    }
    // The same text as a user name and a password.
    let (username, password) = text.split_once('\n').unwrap_or(("", text));
    credentials_survive(username, password);
}

fn the_label_is_the_url_without_credentials(node: &NodeUrl) {
    if node.label.len() > URL_BYTES_MAX {
        // Characters that the URL had as they are, are encoded in the label.
        return;
    }
    let shown = parse(&node.label).unwrap_or_else(|reason| panic!("{reason}: {}", node.label));
    // A real asterisk is percent-encoded in a label, so these hide a name. Parsed again, they are the name.
    let hides_master = node.label.contains("/***");
    // Neither has parameters, except for the database.
    let expected = NodeUrl {
        address: node.address.clone(),
        members: node.members.clone(),
        tls: node.tls,
        db: node.db,
        label: node.label.replace("/***", "/%2A%2A%2A"),
        sentinels: node.sentinels.as_ref().map(|sentinels| Sentinels {
            master: if hides_master { "***".to_owned() } else { sentinels.master.clone() },
            username: None,
            password: None,
            tls: node.tls,
            tls_settings: UrlTls::default(),
            ..sentinels.clone()
        }),
        username: None,
        password: None,
        protocol: None,
        client_name: None,
        connect_timeout_ms: None,
        node_timeout_ms: None,
        min_replicas: None,
        tls_settings: UrlTls::default(),
    };
    assert_eq!(shown, expected);
    assert!(!node.label.chars().any(char::is_control), "{:?}", node.label);
    if let Address::Tcp { port, .. } = &node.address {
        assert_ne!(*port, 0);
    }
}

fn credentials_survive(username: &str, password: &str) {
    let (user, pass) = (encoded(username), encoded(password));
    for url in [format!("redis://{user}:{pass}@h:1"), format!("unix:///s?user={user}&pass={pass}")] {
        if url.len() > URL_BYTES_MAX {
            return;
        }
        let node = parse(&url).unwrap_or_else(|reason| panic!("{reason}: {url}"));
        assert_eq!(node.username.as_deref().unwrap_or_default(), username);
        assert_eq!(node.password.as_ref().map_or("", |password| password.expose()), password);
    }
}

fn encoded(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len() * 3);
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => encoded.push(byte as char),
            _ => write!(encoded, "%{byte:02X}").expect("a string takes everything"),
        }
    }
    encoded
}
