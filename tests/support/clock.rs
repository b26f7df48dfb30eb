//! Servers whose wall clock is wrong.

use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use super::node::Environment;

/// The environment of a server whose clock is `ahead_ms` ahead and runs too fast by `ppm` millionths.
pub fn wrong_clock(ahead_ms: i64, ppm: i64) -> Environment {
    static LIBRARY: LazyLock<String> = LazyLock::new(library);
    vec![("LD_PRELOAD", LIBRARY.clone()), ("CLOCK_AHEAD_MS", ahead_ms.to_string()), ("CLOCK_PPM", ppm.to_string())]
}

/// Compiles `clock.c`, and returns where it is.
fn library() -> String {
    let program = std::env::current_exe().expect("procfs");
    let folder = program.parent().expect("the target folder");
    // Other test programs may use the finished one meanwhile.
    let (fresh, finished) = (folder.join(format!("clock-{}.so", std::process::id())), folder.join("clock.so"));
    let mut compiler = Command::new("cc")
        .args(["-x", "c", "-O1", "-shared", "-fPIC", "-", "-o"])
        .arg(&fresh)
        .stdin(Stdio::piped())
        .spawn()
        .expect("cc");
    let mut source = compiler.stdin.take().expect("piped");
    source.write_all(include_bytes!("clock.c")).expect("cc reads");
    drop(source);
    assert!(compiler.wait().expect("cc ends").success(), "clock.c does not compile");
    std::fs::rename(fresh, &finished).expect("a folder of ours");
    finished.display().to_string()
}
