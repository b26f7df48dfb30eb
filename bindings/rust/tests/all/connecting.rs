//! Servers, logins and TLS.

use std::error::Error as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use libredlock::{Client, ClientBuilder, Credentials, ErrorKind, Guard, block_on};
use support::{Cluster, Node, wait_for};

use crate::{PATIENCE, in_child, patient};

fn lock_once(builder: ClientBuilder) -> Result<Guard, libredlock::Error> {
    builder.build()?.lock("a").wait(PATIENCE).blocking()
}

#[test]
fn the_environment_names_servers_and_password() {
    let cluster = Cluster::start_with(3, &["--requirepass", "s3cret"]);
    let urls: Vec<_> = cluster.iter().map(|node| format!("redis://127.0.0.1:{}", node.port())).collect();
    let password = ("REDLOCK_PASSWORD", "s3cret\n");
    let listed = [("REDLOCK_SERVERS", &*urls.join(", ")), ("REDIS_URL", &urls[0]), password, ("EXPECTED", "3")];
    in_child("connecting::the_environment_is_read", &listed);
    for empty in [" ", "\"\""] {
        let variables = [("REDLOCK_SERVERS", empty), listed[1], password, ("EXPECTED", "1")];
        in_child("connecting::the_environment_is_read", &variables);
    }
    in_child("connecting::the_environment_is_read", &[]);
}

#[test]
#[ignore = "needs variables"]
fn the_environment_is_read() {
    let Ok(expected) = std::env::var("EXPECTED") else {
        let error = Client::from_env().expect_err("no server");
        return assert!(
            error.kind() == ErrorKind::Config && error.to_string().contains("REDLOCK_SERVERS or REDIS_URL")
        );
    };
    let locks = Client::from_env().expect("a client");
    block_on(locks.ready(PATIENCE)).expect("logins");
    assert_eq!(locks.stats().expect("counters").nodes().len().to_string(), expected);
}

#[test]
fn mistakes_are_named_and_passwords_never_shown() {
    assert_eq!(Client::new([""; 0]).expect_err("no server").kind(), ErrorKind::Invalid);
    let node = Node::start(&["--requirepass", "right"]);
    let builder = patient().server(format!("redis://:s3cret@127.0.0.1:{}", node.port())).password("s3cret");
    let error = builder.clone().node_timeout(Duration::ZERO).build().expect_err("out of range");
    assert!(error.kind() == ErrorKind::Invalid && error.to_string().contains("node_timeout"), "{error}");
    let error = lock_once(builder.clone()).expect_err("a wrong password");
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    let shown = format!("{builder:?} {:?} {error} {error:?} {:?}", builder.clone().build(), Credentials::new("s3cret"));
    assert!(shown.contains("WRONGPASS") && !shown.contains("s3cret"), "{shown}");
}

#[test]
fn nothing_that_a_working_client_returns_shows_its_password() {
    let node = Node::start(&["--requirepass", "s3cret"]);
    let builder = patient().server(format!("redis://:s3cret@127.0.0.1:{}", node.port()));
    let locks = builder.credential_provider(|| Ok::<_, String>(Credentials::new("s3cret"))).build().expect("a client");
    let lock = locks.lock("a");
    let guard = lock.clone().blocking().expect("a lock");
    let busy = lock.clone().wait(Duration::ZERO).blocking().expect_err("it is held");
    let shown = format!("{locks:#?} {lock:#?} {guard:#?} {:#?} {busy:#?} {:#?}", guard.lease(), locks.stats());
    assert!(shown.contains("127.0.0.1") && !shown.contains("s3cret"), "{shown}");
}

#[test]
fn a_program_without_a_server_is_told_why_it_is_not_ready() {
    let nobody = support::Peer::refusing();
    let error = block_on(Client::new([nobody.url()]).expect("a client").ready(Duration::from_millis(500)));
    let error = error.expect_err("no server");
    assert!(error.kind() == ErrorKind::NoQuorum && format!("{error:?}").contains("refused"), "{error:?}");
}

#[test]
fn a_lock_is_held_through_three_rotations_of_its_password() {
    let node = Node::start(&[]);
    let current = Arc::new(Mutex::new(String::new()));
    let rotate = |password: String| {
        assert_eq!(
            node.cli(&["ACL", "SETUSER", "app", "on", "resetpass", &format!(">{password}"), "~*", "+@all"]),
            "OK"
        );
        *current.lock().unwrap() = password;
    };
    rotate("first".to_owned());
    let known = Arc::clone(&current);
    let provider = move || Ok::<_, String>(Credentials::new(&*known.lock().unwrap()).username("app"));
    let locks = patient().server(node.url()).credential_provider(provider).build().expect("a client");
    let guard = locks.lock("a").blocking().expect("a lock");
    for rotation in 0..3 {
        rotate(format!("token-{rotation}"));
        assert_eq!(node.cli(&["CLIENT", "KILL", "USER", "app"]), "1");
        assert!(wait_for(PATIENCE, || block_on(guard.extend(Duration::from_secs(10))).is_ok()), "{:?}", guard.check());
    }
    guard.blocking_unlock().expect("it was held throughout");
    drop(locks);
    assert!(wait_for(PATIENCE, || Arc::strong_count(&current) == 1), "the provider's thread has ended");
}

#[test]
fn a_provider_is_asked_again_before_the_expiry_and_may_be_slow() {
    let node = Node::start(&["--requirepass", "s3cret"]);
    let (asked, questions) = std::sync::mpsc::sync_channel(0);
    let provider = move || asked.send(()).map(|()| Credentials::new("s3cret").expires_in(Duration::from_millis(500)));
    let url = format!("redis://127.0.0.1:{}", node.port());
    let locks = patient().server(url).credential_provider(provider).build().expect("a client");
    questions.recv_timeout(PATIENCE).expect("the first question");
    let guard = locks.lock("a").ttl(Duration::from_secs(3)).blocking().expect("a lock");
    // By then, the provider is blocked in its second call.
    assert!(wait_for(PATIENCE, || locks.stats().expect("counters").extended() >= 2));
    questions.recv_timeout(PATIENCE).expect("the second question");
    guard.blocking_unlock().expect("it was held throughout");
}

#[cfg(feature = "tokio")]
#[tokio::test]
async fn an_async_provider_runs_on_the_runtime_of_the_application() {
    let node = Node::start(&["--requirepass", "s3cret"]);
    let builder = patient().server(format!("redis://127.0.0.1:{}", node.port()));
    // The timer is created at once, which needs the runtime too.
    let provider = || {
        let delay = tokio::time::sleep(Duration::from_millis(1));
        async { Ok::<_, String>((delay.await, Credentials::new("s3cret")).1) }
    };
    let locks = builder.clone().async_credential_provider(provider).build().expect("a client");
    crate::soon(locks.lock("a").run(async {})).await.expect("a lock");

    let panicking = async || -> Result<_, String> { panic!("the provider fails") };
    let locks = builder.async_credential_provider(panicking).build().expect("a client");
    let error = locks.lock("a").if_free().await.expect_err("no login");
    assert!(error.to_string().contains("panicked"), "{error}");
}

#[test]
fn an_async_provider_needs_no_runtime_and_keeps_its_error() {
    let node = Node::start(&["--requirepass", "s3cret"]);
    let builder = patient().server(format!("redis://127.0.0.1:{}", node.port()));
    let working = builder.clone().async_credential_provider(async || Ok::<_, String>(Credentials::new("s3cret")));
    drop(lock_once(working).expect("a lock"));
    let failing = builder.async_credential_provider(async || Err(std::io::Error::other("the vault is sealed")));
    let error = failing.build().expect("a client").lock("a").blocking_if_free().expect_err("no login");
    assert!(error.source().is_some_and(|source| source.is::<std::io::Error>()), "{error}");
}

#[test]
fn the_error_of_a_provider_is_the_source_of_a_failed_lock() {
    let node = Node::start(&[]);
    let failing = patient().credential_provider(|| Err(std::io::Error::other("the vault is sealed")));
    let panicking = patient().credential_provider(|| -> Result<_, String> { panic!("the provider fails") });
    for (builder, is_io, reason) in [(failing, true, "the vault is sealed"), (panicking, false, "panicked")] {
        let locks = builder.server(node.url()).build().expect("a client");
        let error = locks.lock("a").blocking_if_free().expect_err("no login");
        assert!(error.to_string().contains(reason), "{error}");
        assert_eq!(error.source().expect("a source").is::<std::io::Error>(), is_io);
    }
}

#[cfg(any(feature = "ring", feature = "aws-lc-rs"))]
#[test]
fn tls_works_with_certificates_in_memory_and_installs_no_provider() {
    let (certificates, port) = (support::Certificates::make(), support::spawn::free_port());
    let arguments = certificates.server_arguments(port, true);
    let _node = Node::start(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
    let read = |name| std::fs::read_to_string(certificates.path(name)).expect("a file");
    let builder = patient().server(format!("rediss://127.0.0.1:{port}"));
    let builder = builder.tls_cert_pem(read("client.pem")).tls_key_pem(read("client.key"));
    drop(lock_once(builder.clone().tls_ca_pem(read("ca.pem"))).expect("a lock"));
    let error = lock_once(builder.tls_ca_file(certificates.path("stranger.pem"))).expect_err("another CA");
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(rustls::crypto::CryptoProvider::get_default().is_none());
}

#[cfg(feature = "ring")]
#[test]
fn the_provider_that_the_application_has_installed_is_used() {
    in_child("connecting::a_provider_is_installed", &[]);
}

#[cfg(feature = "ring")]
#[test]
#[ignore = "changes its process"]
fn a_provider_is_installed() {
    #[allow(deprecated, reason = "rustls warns that ring has no post-quantum algorithms")]
    let useless = rustls::crypto::CryptoProvider { kx_groups: Vec::new(), ..rustls::crypto::ring::default_provider() };
    useless.install_default().expect("the first one");
    let node = Node::start(&[]);
    let builder = patient().server(format!("rediss://127.0.0.1:{}", node.port())).tls_insecure(true);
    let error = lock_once(builder).expect_err("the provider has no key exchange");
    assert!(error.to_string().contains("kx groups"), "{error}");
}

#[cfg(feature = "redis-rs")]
#[test]
fn a_client_of_the_crate_redis_gives_its_address_database_and_login() {
    use redis::{ConnectionAddr, IntoConnectionInfo, RedisConnectionInfo};

    let (node, password) = (Node::start(&[]), "p@ss/w:rd+&%41?#ü");
    assert_eq!(node.cli(&["ACL", "SETUSER", "a@b", "on", &format!(">{password}"), "~*", "+@all"]), "OK");
    let login = RedisConnectionInfo::default().set_username("a@b").set_password(password).set_db(3);
    for address in [ConnectionAddr::Tcp("127.0.0.1".into(), node.port()), ConnectionAddr::Unix(node.socket_path())] {
        for (settings, expected) in
            [(login.clone(), ["db=3", "user=a@b"]), (Default::default(), ["db=0", "user=default"])]
        {
            let info = address.clone().into_connection_info().expect("an address").set_redis_settings(settings);
            let guard = lock_once(patient().server_of(&redis::Client::open(info).expect("a client"))).expect("a lock");
            let listed = node.client_list().concat();
            assert!(expected.iter().all(|field| listed.contains(field)), "{listed}");
            drop(guard);
            assert!(wait_for(PATIENCE, || node.client_list().is_empty()));
        }
    }
}
