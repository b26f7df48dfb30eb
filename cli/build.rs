//! Refuses to build for Windows, where `redlock run` could not stop a job as it promises.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var_os("CARGO_CFG_WINDOWS").is_some() {
        println!("cargo::error=The redlock CLI does not run on Windows. Use WSL (wsl --install).");
    }
}
