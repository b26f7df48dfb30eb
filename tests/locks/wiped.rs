//! After a handle is dropped, its passwords are no longer in memory. The test has its own process, which has the password
//! in plain text only in the library's memory and in `Zeroizing` buffers.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

use crate::locking::*;
use redlock::engine::{Credentials, Options, Redlock, Secret};
use support::{Cluster, SOON, TempDir, ran_in_own_process, wait_for};
use zeroize::Zeroizing;

/// The allocator overwrites the start of freed memory, so that the test searches for the end of the password.
const TAIL_BYTES: usize = 24;
/// A masked copy is not found by a search for the original.
const MASK: u8 = 0x5a;
const CHUNK_BYTES: usize = 1 << 20;

/// Writes a random password, and a user with it, to files. Only the shell and the servers see them.
fn choose_password(directory: &Path) {
    let script = r#"password=$(od -An -N64 -tx1 /dev/urandom | tr -d ' \n')
        printf %s "$password" >"$0/password"
        printf 'user default on nopass ~* &* +@all\nuser guest on >%s ~* &* +@all\n' "$password" >"$0/users.acl""#;
    assert!(Command::new("sh").arg("-c").arg(script).arg(directory).status().expect("a shell").success());
}

/// Returns how often the unmasked bytes occur in writable memory of this process.
fn copies_in_memory(masked: &[u8]) -> usize {
    let memory = File::open("/proc/self/mem").expect("procfs");
    let mut chunk = Zeroizing::new(vec![0; CHUNK_BYTES]);
    let mut copies = 0;
    for region in fs::read_to_string("/proc/self/maps").expect("procfs").lines() {
        let mut words = region.split(' ');
        let (range, permissions) = (words.next().expect("a range"), words.next().expect("its permissions"));
        let (begin, end) = range.split_once('-').expect("two addresses");
        let address = |text| u64::from_str_radix(text, 16).expect("an address");
        let (mut at, end) = (address(begin), address(end));
        while permissions.starts_with("rw") && at < end {
            let wanted = chunk.len().min((end - at) as usize);
            let Ok(count @ 1..) = memory.read_at(&mut chunk[..wanted], at) else { break };
            let is_copy = |window: &&[u8]| window.iter().zip(masked).all(|(byte, masked)| byte ^ MASK == *masked);
            // Most chunks hold only zeros, and `contains` is fast even in a debug build.
            if chunk[..count].contains(&(masked[0] ^ MASK)) {
                copies += chunk[..count].windows(masked.len()).filter(is_copy).count();
            }
            // The last match may start in this chunk.
            at += if at + count as u64 == end { count } else { count - masked.len().min(count - 1) } as u64;
        }
    }
    copies
}

#[test]
fn passwords_are_wiped_with_the_handle() {
    if ran_in_own_process() {
        return;
    }
    let directory = TempDir::new();
    choose_password(directory.path());
    let password = || Secret::new(fs::read_to_string(directory.path().join("password")).expect("written above"));
    let tail = |secret: Secret| secret.expose().bytes().rev().take(TAIL_BYTES).map(|byte| byte ^ MASK).collect();
    let mut masked: Vec<u8> = tail(password());
    masked.reverse();
    assert_eq!(copies_in_memory(&masked), 0, "the test leaves copies");

    let users = directory.path().join("users.acl");
    let cluster = Cluster::start_with(3, &["--aclfile", &users.to_string_lossy()]);

    let login = Options { username: Some("guest".into()), password: Some(password()), ..options() };
    let handle = connect_with(&cluster.urls(), &login);
    lock(&handle, "wiped").unlock().expect("ours");
    assert!(copies_in_memory(&masked) > 0, "the search is blind");
    drop((handle, login));
    assert_eq!(copies_in_memory(&masked), 0, "after a password in the options");

    let urls = cluster.urls().into_iter().map(|url| {
        let mut with_login = Zeroizing::new(String::with_capacity(url.len() + 200));
        let (scheme, host) = url.split_once("://").expect("a URL");
        [scheme, "://guest:", password().expose(), "@", host].iter().for_each(|part| with_login.push_str(part));
        with_login
    });
    let urls: Vec<Zeroizing<String>> = urls.collect();
    let listed: Vec<&str> = urls.iter().map(|url| url.as_str()).collect();
    let handle = Redlock::new(&listed, &options()).expect("valid URLs");
    lock(&handle, "wiped").unlock().expect("ours");
    drop((handle, urls));
    assert_eq!(copies_in_memory(&masked), 0, "after a password in the URLs");

    let handle = connect(&cluster);
    let guest = Credentials { username: Some("guest".into()), ..Credentials::password(password()) };
    handle.set_credentials(None, &guest).expect("an open handle");
    drop(guest);
    lock(&handle, "wiped").unlock().expect("ours");
    handle.set_credentials(None, &Credentials::password("the next one")).expect("an open handle");
    // A slow node may not have answered its login yet.
    let is_wiped = || up_count(&handle) == 3 && copies_in_memory(&masked) == 0;
    assert!(wait_for(SOON, is_wiped), "after a password was replaced on open connections");
}
