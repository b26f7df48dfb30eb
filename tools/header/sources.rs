//! The C header, written from `src/ffi` by cbindgen.
//!
//! The header is written to be read from top to bottom: an introduction, the types, then one section per noun with its
//! constants and functions. cbindgen by itself writes all constants, then all types by name, then all functions.
//! Therefore this calls it once per file and kind of item, and arranges the pieces in the order of [`Page::ALL`]. The
//! introduction of each section is the `//!` text of its file.

use std::fmt::Write as _;
use std::fs;

use cbindgen::{Builder, Config, ItemType};

use crate::Page;
use crate::model::NOTICE;

/// The text of `include/redlock.h`.
pub fn header(version: &str) -> Result<String, cbindgen::Error> {
    let mut out = NOTICE.to_owned();
    out.push_str(&comment(&file_text("mod")));
    out.push_str("\n#ifndef REDLOCK_H\n#define REDLOCK_H\n\n#include <stddef.h>\n#include <stdint.h>\n\n");
    out.push_str("#ifdef __cplusplus\nextern \"C\" {\n#endif\n\n");
    out.push_str("// == Types\n\n");
    for Page { file: section, .. } in &Page::ALL {
        out.push_str(&pieces(section, &[ItemType::Typedefs, ItemType::OpaqueItems])?);
    }
    for Page { file: section, .. } in &Page::ALL {
        writeln!(out, "// == {}", comment(&file_text(section)).trim_start_matches("// ")).expect("a String grows");
        if *section == "version" {
            out.push_str(&version_macros(version));
        }
        out.push_str(&pieces(section, &[ItemType::Constants])?);
        out.push_str(&pieces(section, &[ItemType::Functions])?);
    }
    out.push_str("#ifdef __cplusplus\n} // extern \"C\"\n#endif\n\n#endif // REDLOCK_H\n");
    Ok(out)
}

/// The output of cbindgen for the items of these kinds in one file, followed by an empty line.
fn pieces(section: &str, kinds: &[ItemType]) -> Result<String, cbindgen::Error> {
    let mut config = Config::from_file("tools/header/cbindgen.toml").expect("cbindgen.toml is well-formed");
    config.export.item_types = kinds.to_vec();
    let mut bytes = Vec::new();
    Builder::new().with_config(config).with_src(source(section)).generate()?.write(&mut bytes);
    let text = String::from_utf8(bytes).expect("the sources are UTF-8");
    let text = text.trim();
    if text.is_empty() {
        return Ok(String::new());
    }
    Ok(if kinds == [ItemType::Constants] { enumerated(text) } else { format!("{text}\n\n") })
}

/// Converts constants to an anonymous enum: unlike macros, they are visible to tools that read preprocessed headers.
fn enumerated(defines: &str) -> String {
    let mut out = "enum {\n".to_owned();
    for line in defines.lines() {
        match line.strip_prefix("#define ").and_then(|define| define.split_once(' ')) {
            Some((name, value)) => writeln!(out, "    {name} = {value},"),
            None if line.is_empty() => writeln!(out),
            None => writeln!(out, "    {line}"),
        }
        .expect("a String grows");
    }
    // No trailing comma: C++98 and some parsers reject it.
    let last = out.rfind(',').expect("there is a constant");
    out.replace_range(last..=last, "");
    out + "};\n\n"
}

fn version_macros(version: &str) -> String {
    let parts: Vec<u32> = version.split('.').map(|part| part.parse().expect("three numbers")).collect();
    let [major, minor, patch] = parts[..] else { panic!("{version} does not have three parts") };
    assert!(minor < 1_000 && patch < 1_000, "REDLOCK_VERSION_NUMBER has three digits for each");
    format!(
        "/// The version of this header, in parts.\n\
         #define REDLOCK_VERSION_MAJOR {major}\n\
         #define REDLOCK_VERSION_MINOR {minor}\n\
         #define REDLOCK_VERSION_PATCH {patch}\n\n\
         /// The version of this header as one number: major * 1000000 + minor * 1000 + patch.\n\
         #define REDLOCK_VERSION_NUMBER {number}\n\n\
         /// The version of this header as text.\n\
         #define REDLOCK_VERSION_STRING \"{version}\"\n\n",
        number = major * 1_000_000 + minor * 1_000 + patch,
    )
}

/// The `//!` text at the top of a source file.
fn file_text(section: &str) -> Vec<String> {
    let source = fs::read_to_string(source(section)).expect("every section has its file");
    let lines = source.lines().map_while(|line| line.strip_prefix("//!"));
    lines.map(|line| line.strip_prefix(' ').unwrap_or(line).to_owned()).collect()
}

/// Converts Markdown to a C comment: code blocks are indented, and headings look like section headings.
fn comment(markdown: &[String]) -> String {
    let mut out = String::new();
    let mut is_code = false;
    for line in markdown {
        if line.starts_with("```") {
            is_code = !is_code;
            continue;
        }
        let line = match line.strip_prefix("# ") {
            Some(heading) if !is_code => format!("== {heading}"),
            _ if is_code => format!("    {line}"),
            _ => line.clone(),
        };
        out.push_str(format!("// {line}").trim_end());
        out.push('\n');
    }
    out
}

fn source(section: &str) -> String {
    format!("src/ffi/{section}.rs")
}
