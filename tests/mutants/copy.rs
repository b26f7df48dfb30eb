//! A copy of the repository under the target folder, in which changed sources are built.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use serde_json::Value;

use crate::root;

/// What cargo needs to build the library, the simulator and the model.
const COPIED: [&str; 7] = ["Cargo.toml", "Cargo.lock", "build.rs", "src", "tests", "cli", "tools"];

pub struct Copy {
    folder: PathBuf,
    build: PathBuf,
}

/// What cargo says about a build.
pub struct Built {
    messages: Vec<Value>,
    error: Option<String>,
}

impl Copy {
    pub fn new(name: &str) -> Copy {
        let program = env::current_exe().expect("this program is a file");
        let profile = program.ancestors().find(|folder| folder.join(".cargo-lock").exists());
        let target = profile.and_then(Path::parent).expect("this program is in the target folder");
        Copy { folder: target.join(name), build: target.join("mutants-build") }
    }

    /// Updates the copy, with the given changed files.
    pub fn update(&self, changed: &BTreeMap<&str, String>) {
        fs::create_dir_all(&self.folder).expect("the target folder is writable");
        COPIED.iter().for_each(|entry| self.mirror(Path::new(entry), changed));
    }

    /// Unchanged files keep their modification time, so that cargo rebuilds only what has changed. Files that no longer exist
    /// are removed.
    fn mirror(&self, name: &Path, changed: &BTreeMap<&str, String>) {
        let (from, to) = (root().join(name), self.folder.join(name));
        if from.is_dir() {
            let names = |folder: &Path| -> BTreeSet<OsString> {
                let entries = fs::read_dir(folder).expect("a folder that can be read");
                entries.map(|entry| entry.expect("an entry").file_name()).collect()
            };
            fs::create_dir_all(&to).expect("the target folder is writable");
            let present = names(&from);
            for gone in names(&to).difference(&present).map(|gone| to.join(gone)) {
                let removed = if gone.is_dir() { fs::remove_dir_all(gone) } else { fs::remove_file(gone) };
                removed.expect("the target folder is writable");
            }
            present.iter().for_each(|entry| self.mirror(&name.join(entry), changed));
            return;
        }
        let changed = name.to_str().and_then(|name| changed.get(name));
        let wanted = changed.map_or_else(|| fs::read(&from).expect("a source"), |text| text.clone().into_bytes());
        if fs::read(&to).is_ok_and(|present| present == wanted) {
            return;
        }
        fs::write(&to, wanted).expect("the target folder is writable");
    }

    /// Runs cargo in the copy.
    pub fn cargo(&self, arguments: &[&str]) -> Built {
        let output = Command::new(env!("CARGO"))
            .current_dir(&self.folder)
            // Cargo cannot tell the packages of the copy from those of the repository.
            .env("CARGO_TARGET_DIR", &self.build)
            .args(arguments)
            .args(["--quiet", "--message-format=json"])
            .output()
            .expect("cargo starts");
        let lines = output.stdout.split(|&byte| byte == b'\n').filter(|line| !line.is_empty());
        let messages = lines.map(|line| serde_json::from_slice(line).expect("cargo writes JSON")).collect();
        let error = (!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned());
        Built { messages, error }
    }
}

impl Built {
    /// The files in which the compiler found errors, and the offsets at which these end.
    pub fn places_of_errors(&self) -> Vec<(&str, usize)> {
        let spans = self.errors().filter_map(|error| error["spans"].as_array()).flatten();
        let primary = spans.filter(|span| span["is_primary"] == true);
        primary
            .filter_map(|span| Some((span["file_name"].as_str()?, span["byte_end"].as_u64()?.try_into().ok()?)))
            .collect()
    }

    fn errors(&self) -> impl Iterator<Item = &Value> {
        self.messages.iter().map(|message| &message["message"]).filter(|message| message["level"] == "error")
    }

    /// The test programs by the names of their targets. Panics with all errors if there was one.
    pub fn programs(&self) -> BTreeMap<String, PathBuf> {
        if let Some(error) = &self.error {
            let errors: String = self.errors().filter_map(|error| error["rendered"].as_str()).collect();
            panic!("the copy does not compile:\n{errors}{error}");
        }
        let program = |message: &Value| {
            Some((message["target"]["name"].as_str()?.to_owned(), message["executable"].as_str()?.into()))
        };
        self.messages.iter().filter_map(program).collect()
    }
}
