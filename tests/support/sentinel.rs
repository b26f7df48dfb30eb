//! A Sentinel that watches one master.

use std::process::{Child, Stdio};

use super::resp::Conn;
use super::{Node, SOON, TempDir, spawn, wait_for};

pub struct Sentinel {
    port: u16,
    child: Child,
    dir: TempDir,
}

impl Sentinel {
    /// Starts one that watches `master` as `main`, and returns when it answers. `settings`: lines of its file.
    pub fn start(master: &Node, settings: &str) -> Sentinel {
        let (dir, port) = (TempDir::new(), spawn::free_port());
        let file = dir.path().join("sentinel.conf");
        let text = format!(
            "port {port}\nbind 127.0.0.1\ndir {}\nlogfile log\nsentinel monitor main 127.0.0.1 {} 1\n\
             sentinel down-after-milliseconds main 1000\nsentinel failover-timeout main 5000\n{settings}\n",
            dir.path().display(),
            master.port()
        );
        std::fs::write(&file, text).expect("a file in the temporary folder");
        let mut command = super::node::server_command();
        command.arg(&file).arg("--sentinel").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let child = spawn::spawn(command).expect("a Sentinel starts");
        let sentinel = Sentinel { port, child, dir };
        let pid = sentinel.child.id();
        assert!(wait_for(SOON, || sentinel.log().contains("+monitor")), "Sentinel {pid} does not start");
        sentinel
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Sends a command, after logging in if there is a password.
    pub fn cli(&self, password: Option<&str>, command: &[&str]) -> String {
        let mut conn = Conn::open("127.0.0.1", self.port).expect("the Sentinel accepts");
        if let Some(password) = password {
            conn.query(&[b"AUTH", password.as_bytes()]).expect("a reply");
        }
        let words: Vec<&[u8]> = command.iter().map(|word| word.as_bytes()).collect();
        conn.query(&words).expect("a reply").text()
    }
}

impl Drop for Sentinel {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // Only its log can tell why a failover has not happened.
            eprintln!("The log of the Sentinel:\n{}", self.log());
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
