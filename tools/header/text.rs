//! The comments of the header as paragraphs, for the pages of the manual.

/// A part of a comment.
#[derive(PartialEq)]
pub enum Block {
    Text(String),
    Code(Vec<String>),
    Item(String),
    Parameter(String, String),
}

/// Divides the lines of a comment. A line `name: …` for one of the parameters describes it.
pub fn blocks(lines: &[String], parameters: &[&str]) -> Vec<Block> {
    let mut found: Vec<Block> = Vec::new();
    let mut after_gap = true;
    for line in lines {
        if line.trim().is_empty() {
            after_gap = true;
            continue;
        }
        let words = line.trim();
        let described = words.split_once(": ").filter(|(name, _)| parameters.contains(name));
        let begins = ["Lifetime: ", "Threads: ", "Freed by: "].iter().any(|promise| line.starts_with(promise));
        match (found.last_mut(), line.strip_prefix("    ")) {
            (Some(Block::Code(code)), Some(line)) => {
                code.extend(after_gap.then(String::new));
                code.push(line.to_owned());
            }
            (_, Some(line)) if after_gap => found.push(Block::Code(vec![line.to_owned()])),
            (last, _) => {
                let continued = match last {
                    Some(Block::Text(text) | Block::Parameter(_, text)) => Some(text),
                    Some(Block::Item(text)) if line.starts_with(' ') => Some(text),
                    _ => None,
                };
                if let Some(item) = words.strip_prefix("- ") {
                    found.push(Block::Item(item.to_owned()));
                } else if let Some((name, text)) = described {
                    found.push(Block::Parameter(name.to_owned(), text.to_owned()));
                } else if let Some(text) = continued.filter(|_| !after_gap && !begins) {
                    *text += " ";
                    *text += words;
                } else {
                    found.push(Block::Text(words.to_owned()));
                }
            }
        }
        after_gap = false;
    }
    // "Waits:" describes the function, not its last parameter.
    if let Some(Block::Parameter(_, text)) = found.last_mut()
        && let Some(end) = text.find("Waits: ")
    {
        let about_function = text.split_off(end);
        text.truncate(text.trim_end().len());
        found.push(Block::Text(about_function));
    }
    found
}

/// A part of a sentence.
pub enum Span<'a> {
    Plain(&'a str),
    /// Text between backticks.
    Code(&'a str),
    /// `redlock_new()`, without the parentheses.
    Function(&'a str),
    /// `REDLOCK_OK` or NULL.
    Constant(&'a str),
}

pub fn spans(text: &str) -> Vec<Span<'_>> {
    let mut found = Vec::new();
    let (mut rest, mut before) = (text, ' ');
    while let Some(first) = rest.chars().next() {
        let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let code = rest.strip_prefix('`').and_then(|quoted| quoted.split_once('`'));
        let word = &rest[..rest.find(|c| !is_word(c)).unwrap_or(rest.len())];
        let (span, length) = if let Some((code, _)) = code {
            (Span::Code(code), code.len() + 2)
        } else if word.is_empty() {
            (Span::Plain(&rest[..first.len_utf8()]), first.len_utf8())
        } else if before != '/' && word.starts_with("redlock_") && rest[word.len()..].starts_with("()") {
            (Span::Function(word), word.len() + 2)
        } else if before != '/' && (word.starts_with("REDLOCK_") || word == "NULL") {
            (Span::Constant(word), word.len())
        } else {
            (Span::Plain(word), word.len())
        };
        found.push(span);
        before = rest[..length].chars().next_back().unwrap_or(' ');
        rest = &rest[length..];
    }
    found
}
