//! What a new user types first: the README's lines, and `redlock` alone.

use std::env;
use std::path::Path;
use std::process::Command;

use clap::{CommandFactory as _, Parser as _};
use redlock_cli::args::Arguments;

use crate::{Running, code, isolated, stderr, stdout};
use support::spawn::free_port;
use support::{Node, SOON, TempDir, wait_for};

/// The words of a line of `redlock top`, without those that change from run to run.
fn fixed_words(line: &str) -> Vec<&str> {
    let words = line.split_whitespace();
    if line.contains("://") {
        words.take(1).collect()
    } else if line.contains(':') {
        words.take(3).collect()
    } else {
        words.collect()
    }
}

/// The port is a free one, the server is no daemon, and each `sleep` is replaced by a wait for what it allows time for.
#[test]
fn the_readme_shows_a_holder_and_a_waiter() {
    if support::lacks("redis-server") || support::lacks("redis-cli") {
        return;
    }
    let port = free_port().to_string();
    let (_, rest) = include_str!("../../../../README.md").split_once("```console\n").expect("the session");
    let session = rest.split_once("```").expect("its end").0.replace("7001", &port);
    let (typed, shown): (Vec<_>, Vec<_>) = session.lines().partition(|line| line.starts_with("$ "));
    let typed: Vec<_> = typed.iter().map(|line| &line[2..]).collect();

    let directory = TempDir::new();
    let folder = Path::new(env!("CARGO_BIN_EXE_redlock")).parent().unwrap();
    let shell = |script: &str| {
        let mut command = Command::new("sh");
        command.env_clear().env("PATH", format!("{}:{}", folder.display(), env::var("PATH").unwrap()));
        command.arg("-ec").arg(script).current_dir(directory.path());
        Running::start(command)
    };

    let stop_on_failure = "trap '[ $? = 0 ] || kill $server' EXIT";
    let await_server = format!("until redis-cli -p {port} PING >/dev/null 2>&1; do sleep 0.05; done");
    let await_key = |key| format!("& until [ $(redis-cli -p {port} EXISTS {key}) = 1 ]; do sleep 0.05; done");
    let script = typed[1..]
        .join("\n")
        .replacen("& sleep 1", &await_key("orders/42"), 1)
        .replacen("& sleep 1", &await_key("orders/42:redlock-queue"), 1)
        .replace("sleep 20", "timeout 60 sh -c 'until [ -e seen ]; do sleep 0.05; done'")
        .replace("\nwait", "\ntouch seen; wait");
    let output = shell(&[typed[0], stop_on_failure, &await_server, &script].join("\n")).finish();

    let printed = stdout(&output);
    let printed: Vec<_> = printed.lines().map(fixed_words).collect();
    assert_eq!((code(&output), printed), (0, shown.into_iter().map(fixed_words).collect()), "{output:?}");
    let node = Node::given(&format!("redis://127.0.0.1:{port}"));
    assert!(wait_for(SOON, || node.try_cli(&["PING"]).is_none()), "the last line stops the server");
}

#[test]
fn without_arguments_it_names_every_command_and_valid_examples_on_one_screen() {
    let output = isolated().output().unwrap();
    let said = stderr(&output);
    assert_eq!((code(&output), stdout(&output).as_str()), (64, ""));
    assert!(said.lines().count() < 24 && said.lines().all(|line| line.len() <= 80), "{said}");

    let first_columns = said.lines().filter_map(|line| line.strip_prefix("  ")?.split("  ").next());
    let (examples, commands): (Vec<_>, Vec<_>) = first_columns.partition(|column| column.starts_with("redlock "));
    let commands: Vec<_> = commands.iter().flat_map(|names| names.split(", ")).collect();
    for command in Arguments::command().get_subcommands().filter(|command| !command.is_hide_set()) {
        assert!(commands.contains(&command.get_name()), "{}: {said}", command.get_name());
    }

    assert!(!examples.is_empty());
    for example in examples {
        Arguments::try_parse_from(example.split(' ')).expect(example);
    }
}
