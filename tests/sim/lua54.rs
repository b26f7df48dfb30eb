//! Runs scripts in Lua 5.4, as Dragonfly and Garnet do. One program cannot link two versions of Lua, so this one is a child
//! process. `lua54.lua` describes the messages.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use keyspace::{Answer, Keyspace};

pub const PROGRAM: &str = "lua5.4";

pub struct Lua54 {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Lua54 {
    pub fn start() -> Lua54 {
        let mut command = Command::new(PROGRAM);
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/lua54.lua")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("Lua starts");
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        Lua54 { child, output }
    }

    /// Executes the `words` of an `EVAL`, and returns the reply as RESP.
    pub fn eval(&mut self, data: &mut Keyspace, time_us: u64, words: &[&[u8]]) -> Vec<u8> {
        let key_count = String::from_utf8_lossy(words[2]).parse().expect("the number of keys");
        let (keys, arguments) = words[3..].split_at(key_count);
        let strings = |words: &[&[u8]]| table(words.iter().map(|word| string(word)));
        self.send(&format!("{}, {}, {}", string(words[1]), strings(keys), strings(arguments)));

        loop {
            let (kind, resp) = self.receive();
            if kind == "return" {
                return resp;
            }
            let (command, _) = keyspace::command(&resp).expect("a whole command");
            // Real servers send times and scores as strings, which is where the versions of Lua differ.
            let has_strings = matches!(command[0], b"TIME" | b"ZSCORE" | b"ZREVRANGE");
            self.send(&literal(&data.execute(time_us, &command), has_strings));
        }
    }

    fn send(&mut self, expression: &str) {
        let input = self.child.stdin.as_mut().expect("it is piped");
        input.write_all(format!("{expression}\n").as_bytes()).expect("Lua reads");
    }

    fn receive(&mut self) -> (String, Vec<u8>) {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("Lua writes");
        let (kind, length) = line.trim_end().split_once(' ').expect("a kind and a length");

        let mut resp = vec![0; length.parse().expect("a length")];
        self.output.read_exact(&mut resp).expect("Lua writes");
        (kind.to_owned(), resp)
    }
}

impl Drop for Lua54 {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The Lua expression for the answer to a command.
fn literal(answer: &Answer, has_strings: bool) -> String {
    match answer {
        Answer::Okay => "{ok = 'OK'}".to_owned(),
        Answer::Nil => "false".to_owned(),
        Answer::Number(number) if has_strings => format!("'{number}'"),
        Answer::Number(number) => number.to_string(),
        Answer::Text(text) => string(text),
        Answer::List(list) => table(list.iter().map(|answer| literal(answer, has_strings))),
        Answer::Error(text) => format!("{{err = {}}}", string(text.as_bytes())),
    }
}

fn string(bytes: &[u8]) -> String {
    format!("'{}'", bytes.escape_ascii())
}

fn table(elements: impl Iterator<Item = String>) -> String {
    format!("{{{}}}", Vec::from_iter(elements).join(", "))
}
