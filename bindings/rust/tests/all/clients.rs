//! The adapter for `tests/conformance/clients.json`, which describes itself.
#![cfg(all(feature = "redis-rs", any(feature = "ring", feature = "aws-lc-rs")))]

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use libredlock::ErrorKind;
use redis::{ClientTlsConfig, ConnectionAddr, IntoConnectionInfo, RedisConnectionInfo, TlsCertificates};
use serde_json::Value;

use crate::conformance::{fields, list, number, text};
use crate::{PATIENCE, patient};

const TABLE: &str = include_str!("../../../../tests/conformance/clients.json");

/// What a `redis::Client` does not have. Clients for Sentinels and clusters are other types, which `server_of` does not take.
const UNKNOWN_TO_REDIS_RS: [&str; 7] =
    ["kind", "provider", "prefix", "tls_ca_file", "tls_cert_file", "tls_key_file", "tls_key_password"];

#[test]
fn the_settings_of_a_redis_client_are_honoured_or_refused() {
    let mut servers = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/conformance/client-servers"));
    let mut servers = servers.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("Python");
    let line = BufReader::new(servers.stdout.take().expect("a pipe")).lines().next().expect("the servers start");
    let values: Value = serde_json::from_str(&line.expect("text")).expect("JSON");
    let table = filled(&serde_json::from_str(TABLE).expect("JSON"), &values);

    let applies = |case: &&Value| UNKNOWN_TO_REDIS_RS.iter().all(|setting| case["settings"][setting].is_null());
    let cases: Vec<_> = list(&table["cases"]).iter().filter(applies).collect();
    assert!(cases.len() >= 12, "only {} cases apply", cases.len());
    cases.into_iter().for_each(|case| check(case, &values));
    // This closes their input.
    assert!(servers.wait().expect("the servers end").success());
}

/// Replaces the placeholders.
fn filled(template: &Value, values: &Value) -> Value {
    match template {
        Value::Array(items) => items.iter().map(|item| filled(item, values)).collect(),
        Value::Object(object) => object.iter().map(|(name, value)| (name.clone(), filled(value, values))).collect(),
        Value::String(template) => fields(values).fold(template.clone().into(), |so_far: Value, (name, value)| {
            let placeholder = format!("${{{name}}}");
            match so_far.as_str() {
                Some(whole) if whole == placeholder => value.clone(),
                Some(whole) => whole.replace(&placeholder, value.as_str().unwrap_or(&value.to_string())).into(),
                None => so_far,
            }
        }),
        other => other.clone(),
    }
}

fn check(case: &Value, values: &Value) {
    let (name, settings) = (text(&case["name"]), &case["settings"]);
    let expected = case["differences"]["rust"].get("expect").unwrap_or(&case["expect"]);
    let built = patient().server_of(&redis_client(settings)).build();
    match text(&expected["result"]) {
        "locks" => {
            let guard = built.and_then(|locks| locks.lock(name).wait(PATIENCE).blocking()).expect(name);
            let server = text(&expected["server"]);
            let mut login = RedisConnectionInfo::default().set_db(expected["db"].as_i64().unwrap_or(0));
            if server != "open" {
                login = login.set_password(text(&values["password"]));
            }
            let control = ConnectionAddr::Unix(text(&values[format!("{server}.control")]).into());
            let control = redis::Client::open(control.into_connection_info().unwrap().set_redis_settings(login));
            let token: Option<Vec<u8>> = redis::cmd("GET").arg(name).query(&mut control.unwrap()).expect("a reply");
            assert_eq!(token.as_deref(), Some(guard.token()), "{name}");
        }
        "refused" => {
            let error = built.expect_err(name);
            assert!(
                error.kind() == ErrorKind::Config && error.to_string().contains(text(&expected["setting"])),
                "{error}"
            );
        }
        "fails" => {
            let error = built.expect(name).lock(name).wait(Duration::from_secs(2)).blocking().expect_err(name);
            assert!(
                settings["password"].as_str().is_none_or(|secret| !format!("{error:?}").contains(secret)),
                "{error}"
            );
        }
        other => panic!("unknown result {other}"),
    }
}

fn redis_client(settings: &Value) -> redis::Client {
    let host = || text(&settings["host"]).to_owned();
    let port = || u16::try_from(number(&settings["port"])).expect("a port");
    let insecure = settings["tls_verify"] == false;
    let info = match (settings["url"].as_str(), settings["path"].as_str()) {
        (Some(url), _) => url.into_connection_info(),
        (_, Some(path)) => ConnectionAddr::Unix(path.into()).into_connection_info(),
        _ if settings["tls"] == true => {
            ConnectionAddr::TcpTls { host: host(), port: port(), insecure, tls_params: None }.into_connection_info()
        }
        _ => ConnectionAddr::Tcp(host(), port()).into_connection_info(),
    };
    let info = info.expect("an address");
    let login = fields(settings).fold(info.redis_settings().clone(), |login, (setting, value)| match &**setting {
        "db" => login.set_db(number(value).cast_signed()),
        "username" => login.set_username(text(value)),
        "password" => login.set_password(text(value)),
        "url" | "path" | "host" | "port" | "tls" | "tls_verify" | "tls_ca_pem" | "tls_cert_pem" | "tls_key_pem" => {
            login
        }
        other => panic!("unknown setting {other}"),
    });
    let info = info.set_redis_settings(login);
    let pem = |setting: &str| settings[setting].as_str().map(Vec::from);
    let own = pem("tls_cert_pem").zip(pem("tls_key_pem"));
    let client_tls = own.map(|(client_cert, client_key)| ClientTlsConfig { client_cert, client_key });
    let client = match (pem("tls_ca_pem"), client_tls) {
        (None, None) => redis::Client::open(info),
        (root_cert, client_tls) => redis::Client::build_with_tls(info, TlsCertificates { client_tls, root_cert }),
    };
    client.expect("a client")
}
