//! Inserts changes into a copy of the sources, each behind a condition that is evaluated when the program starts, so that one
//! build contains all of them, and the shipped sources contain none.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;

use crate::fold::{Folded, fold};

/// A mistake that a programmer might make.
#[derive(Clone, Copy)]
pub struct Fault {
    pub name: &'static str,
    pub what: &'static str,
    pub edits: &'static [Edit],
    /// Whether the model can find the fault too.
    pub is_in_model: bool,
    /// Whether it shows only with several masters, for which the simulator has a test of its own.
    pub is_in_cluster: bool,
    /// What the schedules need that can find it, as in `ONLY` of the simulator, if few have it. For a fault
    /// in `unit_faults.rs`, the name of its test.
    pub only: &'static str,
}

impl Fault {
    /// Few schedules can find it: only those with these parameters are tried.
    pub const fn only(self, only: &'static str) -> Fault {
        Fault { only, ..self }
    }
}

/// A change to one place in the sources. Line breaks and indentation are ignored.
pub struct Edit {
    pub file: &'static str,
    after: &'static str,
    from: &'static str,
    to: &'static str,
}

/// Replaces an expression, or whole statements, that must occur exactly once in the file.
pub const fn edit(file: &'static str, from: &'static str, to: &'static str) -> Edit {
    Edit { file, after: "", from, to }
}

impl Edit {
    /// The text before the place, required if the replaced text occurs more than once.
    pub const fn after(self, after: &'static str) -> Edit {
        Edit { after, ..self }
    }
}

/// The environment variable that selects the change of a program. Without it, the program is unchanged.
pub const CHOICE: &str = "MUTANT";

/// No folded script is longer.
const SCRIPT_BYTES_MAX: usize = 4_096;

/// Faults in the library's scripts are applied here, where the simulated servers execute them.
const EXECUTION: Edit = edit("tests/sim/server.rs", "data.execute(time_us, words)", "");

/// The roots of the crates that compile the library's sources.
const ROOTS: [&str; 2] = ["src/lib.rs", "tests/engine/lib.rs"];

/// Code that is added to the root of each changed crate.
pub const SWITCH: &str = r#"
extern crate self as redlock;

#[allow(missing_docs)]
pub mod mutant {
    static CHOSEN: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| std::env::var("MUTANT").unwrap_or_default());

    pub fn is(name: &str) -> bool {
        *CHOSEN == name
    }
}
"#;

/// Code that is added to the end of these files, for the faults that the core's floors would keep from compiling.
const TRAPDOORS: [(&str, &str); 2] = [
    (
        "src/core/nodes/mod.rs",
        "impl Nodes { pub fn trapdoor(&mut self, at: NodeId) -> &mut Node { &mut self.nodes[at] } }",
    ),
    (
        "src/core/machine/leases/mod.rs",
        "impl Leases { pub fn remove_by_trapdoor(&mut self, lease: LeaseId) { self.remove_lease(lease); } }",
    ),
];

/// How a choice begins, before the name in quotes.
pub const CHOICE_BEGINS: &str = "if redlock::mutant::is(";

/// Where in a file a change is made, the name that selects it, and the text that replaces the place.
pub type Place<'a> = (Range<usize>, &'a str, Cow<'a, str>);

/// The text with a choice at each place. Places may be the same, but not overlap.
pub fn with_choices(mut text: String, mut places: Vec<Place<'_>>) -> String {
    places.sort_by_key(|(place, ..)| (place.start, place.end));
    // Starts at the end, so that the remaining positions stay valid.
    for same in places.chunk_by(|(one, ..), (other, ..)| one == other).rev() {
        let place = same[0].0.clone();
        let choices: String =
            same.iter().map(|(_, name, to)| format!("{CHOICE_BEGINS}{name:?}) {{ {to} }} else ")).collect();
        let replacement = format!("{{ {choices}{{ {} }} }}", &text[place.clone()]);
        // At the start of a statement, a block would end the expression before its operator.
        let is_operand = ["&&", "||"].iter().any(|operator| text[place.end..].trim_start().starts_with(operator));
        text.replace_range(place, &if is_operand { format!("({replacement})") } else { replacement });
    }
    text
}

/// The changed files by their names, or what is wrong with each edit that no longer applies.
pub fn seed(root: &Path, faults: &[Fault]) -> Result<BTreeMap<&'static str, String>, Vec<String>> {
    let mut places: BTreeMap<&str, Vec<Place<'_>>> = BTreeMap::new();
    let mut errors = Vec::new();
    for fault in faults {
        let mut find = |edit: &Edit| {
            let text = fs::read_to_string(root.join(edit.file)).unwrap_or_default();
            match places_of(edit, &text).as_slice() {
                [place] => Some(place.clone()),
                found => {
                    errors.push(complaint(fault.name, edit.file, edit.from, &format!("occurs {} times", found.len())));
                    None
                }
            }
        };
        let mut in_scripts: BTreeMap<&str, Vec<Place<'_>>> = BTreeMap::new();
        for edit in fault.edits {
            let files = if edit.file.ends_with(".lua") { &mut in_scripts } else { &mut places };
            files.entry(edit.file).or_default().extend(find(edit).map(|place| (place, fault.name, edit.to.into())));
        }
        if !in_scripts.is_empty() {
            let place = find(&EXECUTION).map(|place| (place, fault.name, execution_with(root, in_scripts).into()));
            places.entry(EXECUTION.file).or_default().extend(place);
        }
    }
    let mut seeded = BTreeMap::new();
    for (file, places) in places {
        let text = fs::read_to_string(root.join(file)).expect("it was read before");
        for (place, name, _) in &places {
            if let Some((_, other, _)) = places.iter().find(|(other, ..)| overlap(place, other)) {
                errors.push(complaint(name, file, &text[place.clone()], &format!("overlaps with that of {other}")));
            }
        }
        seeded.insert(file, with_choices(text, places));
    }
    for (file, code) in TRAPDOORS.into_iter().chain(ROOTS.map(|root| (root, SWITCH))) {
        let original = || fs::read_to_string(root.join(file)).expect("the project has this file");
        seeded.entry(file).or_insert_with(original).push_str(code);
    }
    if errors.is_empty() { Ok(seeded) } else { Err(errors) }
}

fn overlap(one: &Range<usize>, other: &Range<usize>) -> bool {
    one != other && one.start < other.end && other.start < one.end
}

/// How the simulated servers execute a command if its script has been changed.
fn execution_with(root: &Path, scripts: BTreeMap<&str, Vec<Place<'_>>>) -> String {
    let change = |(file, mut places): (&str, Vec<Place<'_>>)| {
        let source = fs::read_to_string(root.join(file)).unwrap_or_default();
        let mut changed = source.clone();
        places.sort_by_key(|(place, ..)| place.start);
        places.into_iter().rev().for_each(|(place, _, to)| changed.replace_range(place, &to));
        format!(".replace({:?}, {:?})", as_sent(&source), as_sent(&changed))
    };
    let changes: String = scripts.into_iter().map(change).collect();
    format!(
        "let script = String::from_utf8_lossy(words.get(1).copied().unwrap_or_default()){changes};
        let mut words = words.to_vec();
        if words[0] == b\"EVAL\" {{ words[1] = script.as_bytes(); }}
        data.execute(time_us, &words)"
    )
}

/// The text that the library sends for this Lua source.
fn as_sent(source: &str) -> String {
    let Folded { bytes, len } = fold::<SCRIPT_BYTES_MAX>(source.as_bytes());
    String::from_utf8_lossy(&bytes[..len]).into_owned()
}

fn complaint(fault: &str, file: &str, replaced: &str, what: &str) -> String {
    format!(
        "{fault}: the text that it replaces in {file} {what}: `{replaced}`. Update tests/mutants/faults.rs to match the code, or \
         remove the fault if it is no longer possible."
    )
}

/// The positions of a text, ignoring white space.
fn places_of(edit: &Edit, text: &str) -> Vec<Range<usize>> {
    let squeeze = |text: &str| text.split_ascii_whitespace().collect::<String>();
    let (before, from) = (squeeze(edit.after), squeeze(edit.from));
    let whole = before.clone() + &from;
    let is_kept = |(_, byte): &(usize, u8)| !byte.is_ascii_whitespace();
    let offsets: Vec<usize> = text.bytes().enumerate().filter(is_kept).map(|(offset, _)| offset).collect();
    let place = |at: usize| offsets[at + before.len()]..offsets[at + whole.len() - 1] + 1;
    squeeze(text).match_indices(&whole).map(|(at, _)| place(at)).collect()
}
