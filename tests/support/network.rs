//! Lets tests in other languages put a [`Proxy`] in front of a server. `tests/conformance/README.md` lists the commands.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::thread;

use super::Proxy;

/// Answers one command per connection until the process ends, and returns its URL.
pub fn serve(server_port: u16) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port");
    let url = format!("redis://{}", listener.local_addr().expect("a bound socket"));
    thread::spawn(move || {
        let mut proxies = Vec::new();
        for mut client in listener.incoming().flatten() {
            let Some(Ok(command)) = BufReader::new(&client).lines().next() else { continue };
            let port = execute(&command, server_port, &mut proxies);
            let reply =
                port.map_or_else(|| format!("-ERR invalid command: {command}\r\n"), |port| format!(":{port}\r\n"));
            let _ = client.write_all(reply.as_bytes());
        }
    });
    url
}

/// Returns the port of the proxy that the command concerns.
fn execute(command: &str, server_port: u16, proxies: &mut Vec<Proxy>) -> Option<u16> {
    match command.split(' ').collect::<Vec<_>>()[..] {
        ["PROXY", round_trip_ms] => {
            let proxy = Proxy::to(server_port);
            proxy.delay(round_trip_ms.parse::<u64>().ok()? / 2);
            proxies.push(proxy);
            proxies.last().map(Proxy::port)
        }
        ["PAUSE", port, ms] => {
            let proxy = proxies.iter().find(|proxy| port.parse() == Ok(proxy.port()))?;
            proxy.pause(ms.parse().ok()?);
            Some(proxy.port())
        }
        _ => None,
    }
}
