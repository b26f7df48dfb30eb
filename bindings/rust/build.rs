//! Finds the sources of the library, and selects the system calls: see `library/net/sys/mod.rs`.

use std::path::Path;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(posix_only, without_links)");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "macos") {
        println!("cargo::rustc-cfg=posix_only");
    }
    // On Windows, git usually checks out a symbolic link as a small file.
    if Path::new("library").is_dir() {
        return;
    }
    if Path::new("../../src/engine").is_dir() {
        println!("cargo::rustc-cfg=without_links");
    } else {
        println!(
            "cargo::error=`library` must be a link to the folder src of the repository. Depend on the whole repository, \
             or clone it with `git clone -c core.symlinks=true` before you copy this crate."
        );
    }
}
