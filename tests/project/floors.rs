//! Compares the state machine with the table of floors in ARCHITECTURE.md.
//!
//! A floor can call upwards in two ways that the compiler allows. It can name a higher type or module, for example as a
//! parameter. Or a higher floor can add a method to a lower type, and open it to the whole machine.

use std::path::Path;

use crate::layers::sources;

/// The floors, lowest first, as a type and its module. `Machine` has the rest of `core/machine`.
const FLOORS: [(&str, &str); 5] = [
    ("Nodes", "nodes"),
    ("Runtime", "machine/runtime"),
    ("Leases", "machine/leases"),
    ("Calls", "machine/calls"),
    ("Machine", "machine"),
];

/// A source file of a floor, without comments.
struct File {
    /// The path within `src/core`.
    path: String,
    code: String,
}

impl File {
    fn new(path: &str, text: &str) -> File {
        let lines: Vec<&str> = text.lines().map(|line| line.split("//").next().unwrap_or_default()).collect();
        File { path: path.to_owned(), code: lines.join("\n") }
    }

    fn floor(&self) -> usize {
        FLOORS.iter().position(|(_, module)| self.path.starts_with(module)).expect("a file of a floor")
    }

    fn words(&self) -> impl Iterator<Item = &str> {
        self.code.split(|c: char| !c.is_alphanumeric() && c != '_')
    }

    fn declares(&self, name: &str) -> bool {
        self.words().zip(self.words().skip(1)).any(|pair| pair == ("struct", name) || pair == ("enum", name))
    }

    /// Returns the name of the type and the code of each `impl` block without a trait.
    fn impls(&self) -> impl Iterator<Item = (&str, &str)> {
        self.code.split("\nimpl").skip(1).filter_map(|rest| {
            let (head, block) = rest.split_once(" {\n")?;
            let name = head.rsplit(' ').next()?.split('<').next()?;
            (!head.contains(" for ")).then_some((name, block.split("\n}").next()?))
        })
    }
}

fn files_of_floors() -> Vec<File> {
    let core = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/core");
    ["src/core/nodes", "src/core/machine"]
        .into_iter()
        .flat_map(sources)
        .map(|(path, text)| File::new(&path.strip_prefix(&core).expect("a source").to_string_lossy(), &text))
        .filter(|file| !file.path.contains("tests"))
        .collect()
}

/// Describes each place at which one of the files lets a call point upwards.
fn upward_calls(files: &[File]) -> Vec<String> {
    let mut found = Vec::new();
    for file in files {
        let floor = file.floor();
        for (higher, _) in &FLOORS[floor + 1..] {
            if file.words().any(|word| word == *higher) {
                found.push(format!("{} names {higher}", file.path));
            }
        }

        for other in files.iter().filter(|other| other.floor() > floor) {
            let module = other.path.trim_end_matches(".rs").trim_end_matches("/mod").replace('/', "::");
            // `machine` itself also declares `Context`, which every floor takes.
            if module != "machine" && file.code.contains(&format!("{module}::")) {
                found.push(format!("{} uses {module}", file.path));
            }
        }

        for (name, block) in file.impls() {
            let is_own = files.iter().any(|other| other.floor() == floor && other.declares(name));
            let is_floor = FLOORS.iter().any(|&(floor, _)| floor == name);
            let is_open = block.lines().any(|line| line.starts_with("    pub") && !line.starts_with("    pub(super)"));
            if !is_own && (is_floor || is_open) {
                found.push(format!("{} adds methods to {name} that a lower floor can call", file.path));
            }
        }
    }
    found
}

#[test]
fn no_call_in_the_machine_points_upwards() {
    let files = files_of_floors();
    for (floor, (name, _)) in FLOORS.into_iter().enumerate() {
        assert!(files.iter().any(|file| file.floor() == floor && file.declares(name)), "{name} is not on its floor");
    }

    let found = upward_calls(&files);
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn each_way_of_calling_upwards_is_found() {
    for (path, text, expected) in [
        ("machine/leases/new.rs", "fn wake(calls: &mut Calls) {}", "names Calls"),
        ("machine/calls/new.rs", "\nimpl Machine {\n    fn wake(&self) {}\n}", "names Machine"),
        ("machine/runtime.rs", "use crate::core::machine::events::notes::describe;", "uses machine::events"),
        ("machine/events/new.rs", "\nimpl Leases {\n    fn wake(&self) {}\n}", "adds methods to Leases"),
        ("machine/calls/new.rs", "\nimpl LockOp {\n    pub(crate) fn wake(&self) {}\n}", "adds methods to LockOp"),
    ] {
        let mut files = files_of_floors();
        files.push(File::new(path, text));

        let found = upward_calls(&files);
        assert!(found.iter().any(|place| place.contains(expected)), "{text}: {found:?}");
    }
}
