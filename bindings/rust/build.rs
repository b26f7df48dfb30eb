//! Checks that the library's sources are there, and selects the system calls: see `library/net/sys/mod.rs`.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if !std::path::Path::new("library").is_dir() {
        println!(
            "cargo::error=bindings/rust/library is not a link to the library's sources, because git has made no symbolic \
             links. Run `git config --global core.symlinks true` and fetch the repository again (Windows also needs \
             Developer Mode), or use the packed crate."
        );
    }
    println!("cargo::rustc-check-cfg=cfg(posix_only)");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "macos") {
        println!("cargo::rustc-cfg=posix_only");
    }
}
