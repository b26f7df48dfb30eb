//! The commands on a terminal.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use nix::fcntl::OFlag;
use nix::pty::{PtyMaster, grantpt, posix_openpt, ptsname_r, unlockpt};
use nix::sys::termios::{FlowArg, LocalFlags, SetArg, Termios, tcflow, tcgetattr, tcsetattr};
use nix::unistd::tcgetpgrp;
use support::{Cluster, Node, SOON, wait_for};
use unicode_width::UnicodeWidthStr as _;

use crate::{Running, bare, code, redlock, signal, stdout};

const CLEAR: &str = "\x1b[2J";
const WIDE_NAME: &str = "注文/東京都千代田区丸の内一丁目九番一号/東京駅八重洲北口改札前/倉庫/42";

/// A shell script with job control on a terminal of its own.
struct Terminal {
    // The terminal is closed first, so that a failed test hangs up on the script's commands.
    master: PtyMaster,
    _shell: Running,
    /// Keeps the terminal's modes and output after the script has ended.
    device: File,
    original_modes: Termios,
    output: Vec<u8>,
}

impl Terminal {
    /// In the script, `$REDLOCK` stands for the command with the server at `url`.
    fn run(url: &str, columns: u16, script: &str) -> Terminal {
        let master = posix_openpt(OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC | OFlag::O_NONBLOCK).unwrap();
        grantpt(&master).and_then(|()| unlockpt(&master)).unwrap();
        let path = ptsname_r(&master).unwrap();
        let device = File::options().read(true).write(true).custom_flags(libc::O_NOCTTY).open(path).unwrap();
        let original_modes = tcgetattr(&device).unwrap();
        let size = libc::winsize { ws_row: 24, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        // SAFETY: this request reads a winsize.
        assert_eq!(unsafe { libc::ioctl(master.as_raw_fd(), libc::TIOCSWINSZ, &raw const size) }, 0);

        let mut shell = Command::new("sh");
        shell.args(["-mc", script]).env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        shell.env("REDLOCK", format!("{} --node-timeout 2s -S {url}", bare(&[]).get_program().display()));
        let stream = || device.try_clone().unwrap();
        shell.stdin(stream()).stdout(stream()).stderr(stream());
        // SAFETY: these calls are async-signal-safe.
        unsafe {
            shell.pre_exec(|| {
                for ignored in [libc::SIGHUP, libc::SIGQUIT, libc::SIGTSTP] {
                    libc::signal(ignored, libc::SIG_DFL);
                }
                libc::setsid();
                libc::ioctl(0, libc::TIOCSCTTY, 0);
                Ok(())
            });
        }
        Terminal { master, _shell: Running(shell.spawn().unwrap()), device, original_modes, output: Vec::new() }
    }

    /// Returns all that a command prints.
    fn output_of(url: &str, columns: u16, arguments: &str) -> String {
        Terminal::run(url, columns, &format!("$REDLOCK {arguments}; echo END")).await_text("END")
    }

    /// Returns the output before this text, and forgets both.
    #[track_caller]
    fn await_text(&mut self, text: &str) -> String {
        let mut end = None;
        let is_shown = wait_for(SOON, || {
            // The read ends with an error when it would block.
            let _ = self.master.read_to_end(&mut self.output);
            end = self.output.windows(text.len()).position(|window| window == text.as_bytes());
            end.is_some()
        });
        assert!(is_shown, "no {text:?} in {:?}", String::from_utf8_lossy(&self.output));

        let before = String::from_utf8_lossy(&self.output[..end.unwrap()]).replace('\r', "");
        self.output.drain(..end.unwrap() + text.len());
        before
    }

    fn press(&mut self, keys: &str) {
        self.master.write_all(keys.as_bytes()).unwrap();
    }

    fn is_restored(&self) -> bool {
        tcgetattr(&self.device).unwrap() == self.original_modes
    }

    #[track_caller]
    fn await_single_keys(&self) {
        let has_lines = || tcgetattr(&self.device).unwrap().local_flags.contains(LocalFlags::ICANON);
        assert!(wait_for(SOON, || !has_lines()), "the terminal still waits for whole lines");
    }
}

/// Returns a server with these locks, and the label of their holder.
fn server_with_locks(names: &[&str]) -> (Cluster, String) {
    let cluster = Cluster::start(1);
    let mut label = String::new();
    for name in names {
        let locked = redlock(&cluster, &["lock", "--ttl", "10m", name]).output().unwrap();
        assert_eq!(code(&locked), 0, "{locked:?}");
        stdout(&locked).trim().split_once('@').expect("a label").1.clone_into(&mut label);
    }
    (cluster, label)
}

#[test]
fn only_a_live_view_clears_the_screen() {
    let server = Node::start(&[]);
    for (count, clears) in [(1, 0), (2, 2)] {
        let shown = Terminal::output_of(&server.url(), 80, &format!("top --count {count} --interval 1ms"));
        assert_eq!((shown.matches("LOCKS").count(), shown.matches(CLEAR).count()), (count, clears), "{shown}");
    }
}

#[test]
fn top_fits_the_terminal_and_marks_what_it_cuts() {
    let (cluster, label) = server_with_locks(&["orders/42", WIDE_NAME]);
    let (_, process) = label.rsplit_once(':').expect("a process ID");
    for columns in [80, 50] {
        let shown = Terminal::output_of(&cluster[0].url(), columns, "top --count 1");
        assert!(shown.lines().all(|line| line.width() < usize::from(columns)), "{shown}");

        let row = |start| shown.lines().find(|line| line.starts_with(start)).expect(start);
        let (plain, wide) = (row("orders/42 "), row("注文/"));
        assert!(plain.ends_with(process) && wide.contains('…') && wide.contains("/42 "), "{shown}");
        assert_eq!(plain.width(), wide.width(), "{shown}");
    }
}

#[test]
fn status_aligns_wide_names_and_cuts_none() {
    let (cluster, _) = server_with_locks(&["orders/42", "注文/42", WIDE_NAME]);
    let shown = Terminal::output_of(&cluster[0].url(), 80, "status");
    let state_column = |start| {
        let row = shown.lines().find(|line| line.starts_with(start)).expect(start);
        row[..row.find("held by").expect("a state")].width()
    };
    assert_eq!(state_column("orders/42 "), state_column("注文/42 "), "{shown}");
    assert!(state_column("orders/42 ") < 32 && state_column(WIDE_NAME) > WIDE_NAME.width(), "{shown}");
}

#[test]
fn every_way_out_of_top_restores_the_terminal() {
    let server = Node::start(&[]);
    let keys = ["q", "xq", "\x03", "\x1c"].map(|keys| (keys, None, 0));
    let signals = [(libc::SIGTERM, 0), (libc::SIGHUP, 0), (libc::SIGALRM, 128 + libc::SIGALRM)];
    for (keys, number, status) in keys.into_iter().chain(signals.map(|(number, status)| ("", Some(number), status))) {
        let mut terminal = Terminal::run(&server.url(), 80, "$REDLOCK top --interval 1h; echo status=$?.");
        terminal.await_text("LOCKS");
        terminal.await_single_keys();

        terminal.press(keys);
        if let Some(number) = number {
            signal(tcgetpgrp(&terminal.master).unwrap().as_raw(), number);
        }
        terminal.await_text(&format!("status={status}."));
        assert!(terminal.is_restored(), "{keys:?} {number:?}");
    }
}

/// On macOS, a shell leaves PENDIN set, and the kernel clears it at the next read.
#[test]
fn top_restores_the_echo_although_the_kernel_clears_a_flag() {
    let server = Node::start(&[]);
    let mut terminal = Terminal::run(&server.url(), 80, "read line; $REDLOCK top --interval 1h; echo status=$?.");
    let set_pending = |device: &File, is_pending| {
        let mut modes = tcgetattr(device).unwrap();
        modes.local_flags.set(LocalFlags::PENDIN, is_pending);
        tcsetattr(device, SetArg::TCSANOW, &modes).unwrap();
    };
    set_pending(&terminal.device, true);
    terminal.press("\n");
    terminal.await_text("LOCKS");

    set_pending(&terminal.device, false);
    terminal.press("q");
    terminal.await_text("status=0.");
    assert!(tcgetattr(&terminal.device).unwrap().local_flags.contains(LocalFlags::ICANON | LocalFlags::ECHO));
}

#[test]
fn top_leaves_the_terminal_alone_while_it_is_suspended_or_in_the_background() {
    let server = Node::start(&[]);
    let script = "$REDLOCK top --interval 50ms; echo SUSPENDED; read line
        bg; read line; echo GOT-$line; fg; echo status=$?.";
    let mut terminal = Terminal::run(&server.url(), 80, script);
    terminal.await_single_keys();

    terminal.press("\x1a");
    terminal.await_text("SUSPENDED");
    assert!(terminal.is_restored());

    terminal.press("\n");
    terminal.await_text("LOCKS");
    terminal.await_text("LOCKS");
    assert!(terminal.is_restored());
    terminal.press("q\n");
    terminal.await_text("GOT-q");

    terminal.await_single_keys();
    terminal.press("q");
    terminal.await_text("status=0.");
    assert!(terminal.is_restored());
}

#[test]
fn top_reads_keys_only_between_two_terminals_and_without_a_count() {
    let server = Node::start(&[]);
    for command in [
        "$REDLOCK top -i 1ms -c 3",
        "$REDLOCK top -i 1ms | head -n 30",
        "timeout 0.5 $REDLOCK top --json",
        "timeout 0.5 $REDLOCK top </dev/null",
    ] {
        let script = format!("read line; {command}; read line; echo GOT-$line");
        let mut terminal = Terminal::run(&server.url(), 80, &script);
        terminal.press("\nq\n");
        terminal.await_text("GOT-q");
    }
}

#[test]
fn the_doctor_wraps_its_prose_but_no_command() {
    let server = Node::start(&["--maxmemory", "100mb", "--maxmemory-policy", "volatile-lru"]);
    let piped = stdout(&bare(&["-S", &server.url(), "--quiet", "doctor"]).output().unwrap());
    assert!(piped.lines().any(|line| line.len() > 120) && !piped.contains('`'), "{piped}");

    let commands = [
        "        CONFIG SET maxmemory-policy noeviction",
        "        CONFIG SET appendonly yes",
        "        CONFIG SET appendfsync always",
        "      --maxmemory-policy noeviction",
        "      --appendonly yes --appendfsync always",
    ];
    for columns in [80, 30] {
        let shown = Terminal::output_of(&server.url(), columns, "--quiet doctor");
        assert!(shown.split_whitespace().eq(piped.split_whitespace()), "{shown}");
        assert!(shown.lines().all(|line| line.len() <= usize::from(columns) || commands.contains(&line)), "{shown}");
        assert!(commands.iter().all(|command| shown.contains(command.trim())), "{shown}");
    }
    assert_eq!(Terminal::output_of(&server.url(), 0, "--quiet doctor"), piped, "the width is unknown");
}

/// The command erases its status line after the grant, and that write waits for Ctrl-Q.
#[test]
fn a_job_does_not_start_if_its_lock_has_expired_on_a_stopped_terminal() {
    let server = Node::start(&[]);
    // If the terminal stops an update of the status line instead, the command does not get the lock. Try again then.
    let (mut terminal, name) = (0..10)
        .find_map(|attempt| {
            let name = format!("job-{attempt}");
            assert_eq!(server.cli(&["SET", &name, "first"]), "OK");
            let script = format!("$REDLOCK run --ttl 2s {name} echo started; echo status $?");
            let mut terminal = Terminal::run(&server.url(), 80, &script);
            terminal.await_text("waiting for");

            tcflow(&terminal.device, FlowArg::TCOOFF).unwrap();
            server.cli(&["DEL", &name]);
            wait_for(Duration::from_secs(3), || server.get(&name).is_some()).then_some((terminal, name))
        })
        .expect("the command gets the lock");

    assert!(wait_for(SOON, || server.cli(&["SET", &name, "next", "NX"]) == "OK"), "the lock does not expire");
    tcflow(&terminal.device, FlowArg::TCOON).unwrap();
    let shown = terminal.await_text("status 76");
    assert!(shown.contains("before the job could start") && !shown.contains("started"), "{shown}");
    assert_eq!(server.cli(&["GET", &name]), "next");
}
