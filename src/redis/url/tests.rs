use super::*;

fn tcp(host: &str, port: u16) -> Address {
    Address::Tcp { host: host.to_owned(), port }
}

#[test]
fn addresses_databases_and_labels() {
    for (url, address, tls, db, label) in [
        ("redis://localhost", tcp("localhost", 6379), false, 0, "redis://localhost:6379"),
        ("redis://localhost/", tcp("localhost", 6379), false, 0, "redis://localhost:6379"),
        ("REDIS://10.0.0.1:7001/2", tcp("10.0.0.1", 7001), false, 2, "redis://10.0.0.1:7001/2"),
        ("valkey://h:1/0", tcp("h", 1), false, 0, "redis://h:1"),
        ("rediss://a-b.c_d.example", tcp("a-b.c_d.example", 6379), true, 0, "rediss://a-b.c_d.example:6379"),
        ("valkeys://u:p@h:65535/15", tcp("h", 65535), true, 15, "rediss://h:65535/15"),
        ("redis://[::1]:7001", tcp("::1", 7001), false, 0, "redis://[::1]:7001"),
        ("rediss://u:p@[fe80::1]/3", tcp("fe80::1", 6379), true, 3, "rediss://[fe80::1]:6379/3"),
    ] {
        let node = parse(url).unwrap();
        assert_eq!((node.address, node.tls, node.db, &*node.label), (address, tls, db, label), "{url}");
    }
}

#[test]
fn nodes_in_memory() {
    for (url, label) in [
        ("memory://per-process", "memory://per-process"),
        ("MEMORY://Per-Process/?db=0&min_replicas=0", "memory://per-process"),
        ("memory://per-process/TestA/b%63", "memory://per-process/TestA/bc"),
        ("memory://per-process/a[1]%20é", "memory://per-process/a%5B1%5D%20%C3%A9"),
    ] {
        let node = parse(url).unwrap();
        assert_eq!((node.address, &*node.label), (Address::Memory(label.to_owned()), label), "{url}");
    }
}

#[test]
fn unix_sockets() {
    for scheme in ["unix", "redis+unix", "valkey+unix"] {
        let node = parse(&format!("{scheme}:///run/my%20redis.sock?db=2&user=bob&pass=p%40%26%3A+%C3%A9")).unwrap();
        assert_eq!(node.address, Address::Unix("/run/my redis.sock".into()));
        assert_eq!(node.username.as_deref(), Some("bob"));
        assert_eq!(node.password.unwrap().expose(), "p@&: é");
        assert_eq!((node.tls, node.db, &*node.label), (false, 2, "unix:///run/my%20redis.sock?db=2"));
    }
    assert_eq!(parse("unix:///s?db=").unwrap().label, "unix:///s");
}

#[test]
fn forms_of_other_programs_mean_the_same_as_ours() {
    for (theirs, ours) in [
        ("unix:/run/redis.sock?db=2", "unix:///run/redis.sock?db=2"),
        ("unix://:p%2Fw@/run/a@b.sock?db=0", "unix:///run/a@b.sock?pass=p/w"),
        ("unix://bob:a@b@/s", "unix:///s?user=bob&pass=a@b"),
        ("unix://@/s", "unix:///s"),
        ("redis+socket:///s?virtual_host=1", "unix:///s?db=1"),
        ("redis://h/1?client_class=django_redis.client.DefaultClient&IGNORE_EXCEPTIONS=True", "redis://h/1"),
    ] {
        assert_eq!(parse(theirs), Ok(parse(ours).unwrap()), "{theirs}");
    }
}

#[test]
fn several_hosts_are_members_of_one_cluster() {
    for url in [
        "redis://bob:one@a:7001,[::1],c/0",
        "redis://bob:one@a:7001?addr=%5B::1%5D&addr=c:6379",
        "redis://bob:one@a:7001,[::1]?addr=c",
    ] {
        let node = parse(url).unwrap();
        assert_eq!(node.address, tcp("a", 7001));
        assert_eq!(node.members, [("::1".into(), 6379), ("c".into(), 6379)], "{url}");
        assert_eq!(node.label, "redis://a:7001,[::1]:6379,c:6379");
        assert_eq!(node.username.as_deref(), Some("bob"));
    }
}

#[test]
fn what_files_and_variables_add_around_a_url_does_not_count() {
    let plain = parse("redis://:s3cret@h/2").unwrap();
    for (before, after) in
        [("", "\n"), ("", "\r\n"), (" ", "\t"), ("\"", "\""), ("'", "'\n"), ("\u{feff}", "\n"), ("\" ", " \"")]
    {
        assert_eq!(parse(&format!("{before}redis://:s3cret@h/2{after}")).as_ref(), Ok(&plain), "{before:?} {after:?}");
    }
}

#[test]
fn only_a_clear_yes_weakens_tls() {
    for (query, insecure) in [
        ("skip_verify", None),
        ("skip_verify=", None),
        ("skip_verify=False", Some(false)),
        ("skip_verify=0", Some(false)),
        ("skip_verify=1", Some(true)),
        ("skip_verify=True", Some(true)),
        ("ssl_cert_reqs=", None),
        ("verifyPeer=", None),
        ("verifyPeer=FULL", Some(false)),
        ("verifyPeer=none", Some(true)),
        ("ssl_check_hostname=&ssl_min_version=771", None),
    ] {
        assert_eq!(parse(&format!("rediss://h?{query}")).unwrap().tls_settings.insecure, insecure, "{query}");
    }

    let sentinels = parse("rediss+sentinel://h/m?sentinel_ssl=&sentinel_skip_verify=").unwrap().sentinels.unwrap();
    assert_eq!((sentinels.tls, sentinels.tls_settings.insecure), (true, None));
}

#[test]
fn credentials_are_percent_decoded() {
    for (userinfo, username, password) in [
        ("", None, None),
        ("bob@", Some("bob"), None),
        (":secret@", None, Some("secret")),
        ("bob:secret@", Some("bob"), Some("secret")),
        ("b%C3%B6b:p%40ss%3Aw%2For%23d%3F@", Some("böb"), Some("p@ss:w/or#d?")),
        ("böb:pässwörd@", Some("böb"), Some("pässwörd")),
        ("bob:a@b:c@", Some("bob"), Some("a@b:c")),
        ("bob:a+b@", Some("bob"), Some("a+b")),
        (":@", None, None),
    ] {
        let node = parse(&format!("redis://{userinfo}127.0.0.1:7001/2")).unwrap();
        assert_eq!(node.username.as_deref(), username, "{userinfo}");
        assert_eq!(node.password.as_ref().map(Secret::expose), password, "{userinfo}");
        assert_eq!(node.address, tcp("127.0.0.1", 7001));
        assert_eq!(node.label, "redis://127.0.0.1:7001/2");
        assert!(!format!("{node:?}").contains("secret"));
    }
}

#[test]
fn protocol_can_be_chosen() {
    assert_eq!(parse("redis://h?protocol=resp2").unwrap().protocol, Some(Protocol::Resp2));
    assert_eq!(parse("redis://h/1?protocol=3").unwrap().protocol, Some(Protocol::Resp3));
    assert_eq!(parse("unix:///s?protocol=resp3").unwrap().protocol, Some(Protocol::Resp3));
    assert_eq!(parse("redis://h").unwrap().protocol, None);
}

#[test]
fn parameters_of_other_clients_are_honoured_where_they_have_a_meaning() {
    let node = parse(
        "rediss://h/3?db=2&ssl_cert_reqs=CERT_NONE&ssl_ca_certs=%2Fca.pem&socket_connect_timeout=1.5&socket_timeout=2\
         &client_name=web&username=bob&password=p%40&max_connections=10&health_check_interval=30",
    )
    .unwrap();
    assert_eq!((node.db, &*node.label), (2, "rediss://h:6379/2"));
    assert_eq!((node.connect_timeout_ms, node.node_timeout_ms), (Some(1_500), Some(2_000)));
    let tls = UrlTls { ca_file: Some("/ca.pem".into()), insecure: Some(true), ..UrlTls::default() };
    assert_eq!((node.tls_settings, node.client_name.as_deref()), (tls, Some("web")));
    assert_eq!((node.username.as_deref(), node.password), (Some("bob"), Some(Secret::new("p@"))));

    let node = parse("redis://bob:one@h?password=two&dial_timeout=250ms&read_timeout=-1&pool_size=5").unwrap();
    assert_eq!((node.connect_timeout_ms, node.node_timeout_ms), (Some(250), None));
    assert_eq!(node.password, Some(Secret::new("one")), "what stands before the host takes precedence");
    assert_eq!(parse("redis://h?connectTimeout=700&family=6").unwrap().connect_timeout_ms, Some(700));
    assert_eq!(parse("redis://h?dial_timeout=").unwrap().connect_timeout_ms, None);
    let node = parse("rediss://h?skip_verify=false&ssl_check_hostname=True").unwrap();
    assert_eq!(node.tls_settings.insecure, Some(false));
}

#[test]
fn parameters_that_steer_a_cluster_clients_reads_and_redirections_are_ignored() {
    let go_redis = "max_redirects=8&read_only=true&route_by_latency=true&route_by_latency_tolerance=1ms\
                    &route_randomly=true&failing_timeout_seconds=15&conn_max_lifetime_reap_interval=1m\
                    &tls_verify_node_host=true";
    let redis_py = "read_from_replicas=true&load_balancing_strategy=round_robin&require_full_coverage=false\
                    &dynamic_startup_nodes=false&reinitialize_steps=5&cluster_error_retry_attempts=3\
                    &topology_refresh_min_interval=1";
    let plain = parse("rediss://a:7001?addr=b:7002").unwrap();
    for query in [go_redis, redis_py, "readOnly=true"] {
        assert_eq!(parse(&format!("rediss://a:7001?addr=b:7002&{query}")).unwrap(), plain, "{query}");
    }
    assert!(parse("redis+sentinel://a/m?replica_only=true").is_err(), "this one sends writes to a replica too");
}

#[test]
fn a_plain_number_has_the_unit_of_the_client_that_writes_it() {
    for (query, connect_ms, node_ms) in [
        ("timeout=5", None, Some(5_000)),
        ("timeout=0.25", None, Some(250)),
        ("timeout=99", None, Some(99_000)),
        ("timeout=100", None, Some(100)),
        ("timeout=2000", None, Some(2_000)),
        ("timeout=250ms", None, Some(250)),
        ("timeout=120s", None, Some(120_000)),
        ("connect_timeout=500", Some(500), None),
        ("connect_timeout=2", Some(2_000), None),
        ("socket_timeout=120&dial_timeout=120", Some(120_000), Some(120_000)),
        ("connectTimeout=5&commandTimeout=5", Some(5), Some(5)),
        ("socketTimeout=300", None, Some(300)),
    ] {
        let node = parse(&format!("redis://h?{query}")).unwrap();
        assert_eq!((node.connect_timeout_ms, node.node_timeout_ms), (connect_ms, node_ms), "{query}");
    }
}

#[test]
fn a_parameter_without_a_value_leaves_the_default() {
    let blank = "db=&protocol=&username=&password=&client_name=&timeout=&ssl_ca_certs=&addr=&skip_verify&tls";
    assert_eq!(parse(&format!("rediss://h/3?{blank}")), parse("rediss://h/3"));
}

#[test]
fn a_timeout_may_have_any_unit_of_go() {
    for (time, ms) in [
        ("1h", Some(3_600_000)),
        ("2m", Some(120_000)),
        ("5s", Some(5_000)),
        ("1500us", Some(2)),
        ("1500%C2%B5s", Some(2)),
        ("2000000ns", Some(2)),
        ("0s", None),
        ("-1m", None),
    ] {
        assert_eq!(parse(&format!("redis://h?dial_timeout={time}")).unwrap().connect_timeout_ms, ms, "{time}");
    }
    for time in ["h", "1w", "1H", "1h30m", "1e3", ".", "1000000000000s"] {
        assert!(parse(&format!("redis://h?dial_timeout={time}")).is_err(), "{time}");
    }
}

#[test]
fn sentinels_and_their_master() {
    let node = parse("redis+sentinel://bob:one@a:1,[::1],c/my%20master/2?sentinel_username=s&sentinel_password=two");
    let node = node.unwrap();
    assert_eq!((node.username.as_deref(), node.password, node.db), (Some("bob"), Some(Secret::new("one")), 2));
    assert_eq!(node.label, "redis+sentinel://a:1,[::1]:26379,c:26379/my%20master/2");

    let sentinels = node.sentinels.unwrap();
    assert_eq!(sentinels.addresses, [("a".into(), 1), ("::1".into(), 26379), ("c".into(), 26379)]);
    assert_eq!((&*sentinels.master, sentinels.username.as_deref()), ("my master", Some("s")));
    assert_eq!((sentinels.password, sentinels.tls), (Some(Secret::new("two")), false));

    for (url, tls_of_sentinels, db) in [
        ("rediss+sentinel://a/m", true, 0),
        ("valkeys+sentinel://a/m/4?sentinel_ssl=false", false, 4),
        ("redis-sentinel://a,b/1?sentinelMasterId=m", false, 1),
        ("redis-sentinel://a,b?sentinelMasterId=m", false, 0),
        ("redis-sentinel://a,b/0#m", false, 0),
        ("rediss-sentinel://:pw@a/3#%6D", true, 3),
        ("redis-sentinel://a/2?sentinelMasterId=m#other", false, 2),
        ("redis+sentinel://a?addr=b&service=m", false, 0),
        ("redis+sentinel://a/?service_name=m&db=5&sentinel_ssl=true", true, 5),
    ] {
        let node = parse(url).unwrap();
        let sentinels = node.sentinels.unwrap();
        assert_eq!((&*sentinels.master, sentinels.tls, node.db), ("m", tls_of_sentinels, db), "{url}");
    }
}

#[test]
fn a_fragment_after_a_password_names_the_master_but_is_not_shown() {
    for rest in ["/2?sentinel_password=k", "?password=k&db=2", "/main/2?pass=k", "/2?service=main&pass=k"] {
        let node = parse(&format!("redis-sentinel://a{rest}#main")).unwrap();
        assert_eq!(node.label, "redis+sentinel://a:26379/***/2", "{rest}");
        assert_eq!(node.sentinels.unwrap().master, "main", "{rest}");
    }
    assert_eq!(parse("redis-sentinel://:k@a?timeout=5#main").unwrap().label, "redis+sentinel://a:26379/main");
}

#[test]
fn an_odd_url_is_accepted_if_it_reveals_no_password() {
    for (rest, master, shown) in [
        (":k==@a/main/#main", "main", "main"),
        ("a/main?password=k==&sentinelPassword=k=&sentinel_password=", "main", "main"),
        ("a?service=main&sentinelPassword=k#hunter2", "main", "***"),
        ("a/bypass%3D1", "bypass=1", "bypass%3D1"),
    ] {
        let node = parse(&format!("redis+sentinel://{rest}")).unwrap();
        assert_eq!(node.label, format!("redis+sentinel://a:26379/{shown}"));
        assert_eq!(node.sentinels.unwrap().master, master);
    }
}

#[test]
fn bad_urls_are_refused_without_repeating_them() {
    for (url, part_of_reason) in [
        ("", "empty"),
        ("hunter2", "no scheme"),
        ("hunter2:6379", "no scheme"),
        ("redis:hunter2@h", "no scheme"),
        ("hunter2://h", "scheme is not one of"),
        ("http://:hunter2@h", "scheme is not one of"),
        ("memory://", "only for tests; write memory://per-process"),
        ("memory://hunter2/", "only for tests; write memory://per-process"),
        ("memory://:hunter2@per-process", "only for tests; write memory://per-process"),
        ("memory://per-process,redis://:hunter2@h", "only node"),
        ("memory://per-process?addr=hunter2", "only node"),
        ("memory://per-process/hunter2?db=1", "no databases"),
        ("memory://per-process?sentinel_password=hunter2", "or Sentinels"),
        ("memory://per-process/hunter2%ff", "not UTF-8"),
        ("redis://", "no host"),
        ("redis://:hunter2@", "no host"),
        ("redis://:hunter2@/1", "no host"),
        ("redis://:hunter2@:6379", "no host"),
        ("redis:///hunter2", "no host"),
        ("redis://a:7001,redis://b:7001", "several nodes"),
        ("redis://:hunter2@a,redis://:hunter2@b", "several nodes"),
        ("redis://:hunter2@a:7001,", "no host"),
        ("redis://:hunter2@a:7001,b:hunter2", "port"),
        ("redis://:hunter2@a?addr=b:hunter2", "port"),
        ("redis://:hunter2@h:0", "port"),
        ("redis://:hunter2@h:65536", "port"),
        ("redis://:hunter2@h:+1", "port"),
        ("redis://:hunter2@h:", "port"),
        ("redis://h:hunter2", "port"),
        ("redis://bob:hunter2/x@h", "%2F"),
        ("redis://:/hunter2@h:6379/1", "%2F"),
        ("redis://::1:7001", "brackets"),
        ("redis://:hunter2@h/-1", "database"),
        ("redis://:hunter2@h/hunter2", "database"),
        ("redis://:hunter2@h/+1", "database"),
        ("redis://:hunter2@h/1/2", "database"),
        ("redis://:hunter2@h/2147483648", "database"),
        ("unix:///s?pass=hunter2&db=-1", "database"),
        ("unix:///s?db=hunter2", "database"),
        ("rediss://:hunter2@h#insecure", "option"),
        ("rediss://:hunter2@h/#insecure", "option"),
        ("redis://:hunt#er2@h", "%23"),
        ("redis-sentinel://bob:123#hunter2@h/0", "%23"),
        ("redis-sentinel://a/0#m#hunter2", "%23"),
        ("redis+sentinel://a/m?sentinel_password=k#hunter2", "%23"),
        ("redis+sentinel://a/m/2?password=#hunter2&db=1", "%23"),
        ("redis+sentinel://a/m&sentinel_password=hunter2", "stray '='"),
        ("redis+sentinel://a/m&password=k#hunter2", "stray '='"),
        ("redis+sentinel://a/m;pass=hunter2", "stray '='"),
        ("redis+sentinel://a?service=m?password=hunter2", "stray '='"),
        ("redis-sentinel://a/0#m?sentinelPassword=hunter2", "stray '='"),
        ("unix:///s&pass=hunter2", "stray '='"),
        ("redis://h?hunter2", "unknown parameter"),
        ("redis://:hunter2?@h", "%3F"),
        ("redis+sentinel://a/m?sentinel_password=p@hunter2", "%40"),
        ("redis+sentinel://a/m@hunter2", "%40"),
        ("redis://h?passwort=hunter2", "unknown parameter"),
        ("redis://h?password=hunter2&hunter2", "unknown parameter"),
        ("rediss://h?password=k&hunter=2", "in position 2"),
        ("rediss://h?ssl_ca_certs=ca.pem?password=k&hunter=2", "stray '='"),
        ("redis://h?client_name=web;auth=hunter2", "stray '='"),
        ("redis://h?pool_size=5?secret=hunter2", "stray '='"),
        ("redis://bob;secret=hunter2@h", "stray '='"),
        ("redis+sentinel://a/2/#hunter2", "more than a master and a database"),
        ("redis+sentinel://a/1/2#m", "more than a master and a database"),
        ("redis+sentinel://a/hunter2#m", "more than a master and a database"),
        ("redis+sentinel://a/m/2/?service_name=m", "more than a master and a database"),
        ("redis://h?sentinel_hunter2=1", "unknown parameter"),
        ("redis://h?sentinel_password=hunter2", "redis+sentinel://"),
        ("redis://h?db=hunter2", "database"),
        ("redis://h?dial_timeout=hunter2", "timeout"),
        ("redis://h?dial_timeout=5x", "timeout"),
        ("redis://h?dial_timeout=1e3", "timeout"),
        ("redis://h?password=hunter2%ff", "UTF-8"),
        ("redis://h?ssl_cert_reqs=none", "rediss://"),
        ("redis://h?ssl=true", "rediss://"),
        ("rediss://h?ssl_cert_reqs=hunter2", "ssl_cert_reqs"),
        ("rediss://h?ssl_check_hostname=false", "tls_insecure"),
        ("rediss://h?verifyPeer=CA", "tls_insecure"),
        ("rediss://h?verifyPeer=hunter2", "verifyPeer"),
        ("rediss://h?skip_verify=hunter2", "skip_verify is neither true nor false"),
        ("rediss://h?ssl_min_version=772", "tls-protocols"),
        ("rediss://h?ssl_password=hunter2", "tls_key_file"),
        ("rediss://h?ssl_validate_ocsp=yes", "tls_ca_file"),
        ("rediss://h?ssl_ca_data=hunter2", "tls_ca_file"),
        ("redis+sentinel://:hunter2@h", "name the master"),
        ("redis+sentinel://:hunter2@h/", "name the master"),
        ("redis+sentinel:///hunter2", "no host"),
        ("redis+sentinel://a,,b/m", "no host"),
        ("redis+sentinel://a:hunter2/m", "port"),
        ("redis+sentinel://a/m/hunter2", "database"),
        ("redis+sentinel://a/m/1/hunter2", "database"),
        ("unix:///s?pass=hunter2&pass=hunter2", "twice"),
        ("redis://h?protocol=hunter2", "neither"),
        ("redis://:hunter2\n@h", "control"),
        ("redis://:hun\tter2@h", "control"),
        ("redis://:hunter2@h\0", "control"),
        ("redis://:hunter2 @h", "space"),
        ("redis://:hunter2@0.0.0.0", "0.0.0.0"),
        ("redis://:hunter2@[::]", "0.0.0.0"),
        ("redis://:hunter2@[::1", "parsed"),
        ("redis://:hunter2@[fe80::1%25eth0]:7001", "zone"),
        ("redis://:hunter2@[hunter2]", "parsed"),
        ("redis://:hunter2@h%41", "host"),
        ("redis://:hunter2@hé", "host"),
        ("redis://:hunter2%ff@h", "UTF-8"),
        ("redis://hunter2%ff@h", "UTF-8"),
        ("unix://hunter2", "path"),
        ("unix://bob:hunter2/x@/s", "path"),
        ("unix://bob:hunter2@", "path"),
        ("unix:hunter2", "no scheme"),
        ("redis://:hunter2@h:tcp://10.0.0.1:6379/0", "REDIS_PORT"),
        ("redis://h?db=1&pool_sise=hunter2", "parameter \"pool_sise\""),
        ("redis://h?password=a&b=hunter2", "in position 2"),
        ("redis://h?keyPrefix=hunter2", "keyPrefix is not supported"),
        ("unix:///s%00?pass=hunter2", "NUL"),
        ("unix:///s/", "directory"),
        ("unix:///", "directory"),
    ] {
        let reason = parse(url).expect_err(url);
        assert!(reason.contains(part_of_reason), "{url}: {reason}");
        assert!(!reason.contains("hunter2") && !reason.contains('\n'), "{url}: {reason}");
    }

    assert!(parse(&format!("redis://:{}@h", "p".repeat(5000))).unwrap_err().contains("longer"));
}

#[test]
fn arbitrary_text_never_panics() {
    let pieces = [
        "redis://",
        "redis+sentinel://",
        "unix://",
        ",",
        "sentinel_tls",
        "ssl_cert_reqs",
        "timeout",
        ":",
        "@",
        "[",
        "]",
        "/",
        "?db=",
        "#",
        "%",
        "%zz",
        "h",
        "1",
        "é",
        "&",
        "=",
        "::1",
    ];

    let mut state = 1_usize;
    for _ in 0..50_000 {
        let mut url = String::new();
        for _ in 0..8 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            url.push_str(pieces[(state >> 33) % pieces.len()]);
        }
        let _ = parse(&url);
    }
}
