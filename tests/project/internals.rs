//! Keeps further internals out of the documented Rust API, where every item is a promise to programs.

use std::collections::BTreeSet;

use crate::layers::sources;

/// The documented items of `core::machine` and `core::redial` in version 0.6.0. They stay, and no more may follow.
const RELEASED: &str = include_str!("internals.txt");

/// Returns the `pub` items, fields and variants of a formatted source that are not `#[doc(hidden)]`. A member is named
/// after its type, as in `Machine::new`, so moving it to another file changes nothing.
fn documented_items(source: &str) -> Vec<String> {
    let mut items = Vec::new();
    // The type that the indented lines belong to, unless it is hidden or private, and whether it is an enum.
    let mut owner: Option<(&str, bool)> = None;
    let mut is_hidden = false;
    for line in source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().lines() {
        let (code, indent) = (line.trim_start(), line.len() - line.trim_start().len());
        if code.is_empty() || code.starts_with("//") || code.starts_with("#[") {
            is_hidden |= code == "#[doc(hidden)]";
            continue;
        }
        if std::mem::take(&mut is_hidden) {
            owner.take_if(|_| indent == 0);
            continue;
        }
        let public = code.strip_prefix("pub ").map(name_in);
        if indent == 0 {
            items.extend(public.map(str::to_owned));
            let implemented = code.strip_prefix("impl").and_then(|rest| rest.strip_suffix(" {")?.rsplit(' ').next());
            owner = public.or(implemented.map(name_in)).map(|name| (name, code.starts_with("pub enum ")));
        } else if let Some((owner, is_enum)) = owner {
            let variant = (is_enum && indent == 4 && code.starts_with(char::is_uppercase)).then(|| name_in(code));
            items.extend(public.or(variant).map(|name| format!("{owner}::{name}")));
        }
    }
    items
}

/// Returns the name that a declaration introduces, or the whole path of a `use`.
fn name_in(declaration: &str) -> &str {
    const KEYWORDS: [&str; 10] = ["", "const", "enum", "fn", "mod", "static", "struct", "trait", "type", "unsafe"];
    if declaration.starts_with("use ") {
        return declaration;
    }
    let mut words = declaration.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.find(|word| !KEYWORDS.contains(word)).unwrap_or_default()
}

#[test]
fn the_machine_and_the_redial_document_only_what_was_released() {
    let is_checked = |path: &std::path::Path| {
        let has = |name: &str| path.iter().any(|part| part == name);
        (has("machine") || has("redial") || has("redial.rs")) && !has("tests") && !has("tests.rs")
    };
    let root = env!("CARGO_MANIFEST_DIR");
    let files = sources("src/core").into_iter().filter(|(path, _)| path.strip_prefix(root).is_ok_and(is_checked));
    let mut found: BTreeSet<String> = files.flat_map(|(_, source)| documented_items(&source)).collect();
    // A member is visible only if its type is.
    let names = found.clone();
    found.retain(|item| item.starts_with("use ") || item.split("::").next().is_some_and(|owner| names.contains(owner)));
    let released: BTreeSet<String> = RELEASED.lines().map(str::to_owned).collect();
    let [new, gone] = [found.difference(&released), released.difference(&found)].map(Vec::from_iter);
    assert!(new.is_empty(), "make these pub(crate) or #[doc(hidden)]: {new:?}");
    assert!(gone.is_empty(), "these were released, so they must stay: {gone:?}");
}

#[test]
fn only_hidden_and_restricted_items_are_overlooked() {
    let source = "\
pub use other::Thing;
pub(crate) const RESTRICTED: u8 = 0;
pub struct Open<'a> {
    pub field: &'a u8,
    private: u8,
}
impl<'a> Open<'a> {
    #[doc(hidden)]
    /// A comment.
    #[must_use]
    pub fn hidden() {}
    pub const fn shown() {}
}
#[doc(hidden)]
impl Open<'_> {
    pub fn in_hidden_block() {}
}
pub enum Choice {
    First(u8),
}
";
    let expected = ["use other::Thing;", "Open", "Open::field", "Open::shown", "Choice", "Choice::First"];
    assert_eq!(documented_items(source), expected);
}
