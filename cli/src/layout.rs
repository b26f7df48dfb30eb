//! Measures, shortens and wraps text for a terminal. All widths are in columns, of which a wide character takes two.

use std::os::fd::AsFd;

use terminal_size::Width;
use unicode_width::UnicodeWidthChar as _;

/// The width to assume for a terminal that does not report one.
pub const USUAL_WIDTH: usize = 80;
/// Stands for the text that was cut out. It takes one column.
const CUT: char = '…';

/// The width of a terminal. `None` if the stream is no terminal, or if its width is unknown.
pub fn terminal_width(stream: impl AsFd) -> Option<usize> {
    terminal_size::terminal_size_of(stream).map(|(Width(width), _)| usize::from(width))
}

pub fn width_of(text: &str) -> usize {
    text.chars().map(char_width).sum()
}

/// The spaces that fill the rest of `width` beside the text.
pub fn padding(text: &str, width: usize) -> String {
    " ".repeat(width.saturating_sub(width_of(text)))
}

/// Shortens a text at its end, and marks the cut.
pub fn cut_end(text: &str, width: usize) -> String {
    cut(text, width, 0)
}

/// Shortens a text in its middle, and marks the cut. That suits names and addresses, which often differ only at the end.
pub fn cut_middle(text: &str, width: usize) -> String {
    cut(text, width, width / 2)
}

fn cut(text: &str, width: usize, tail_width: usize) -> String {
    if width_of(text) <= width {
        return text.to_owned();
    }
    let Some(room) = width.checked_sub(1) else { return String::new() };

    let tail = &text[text.len() - fitting_bytes(text.chars().rev(), tail_width)..];
    let head = &text[..fitting_bytes(text.chars(), room - width_of(tail))];
    format!("{head}{CUT}{tail}")
}

/// The length in bytes of the first characters that fit into `width`.
fn fitting_bytes(characters: impl Iterator<Item = char>, width: usize) -> usize {
    let mut used = 0;
    let fitting = characters.take_while(|&character| {
        used += char_width(character);
        used <= width
    });
    fitting.map(char::len_utf8).sum()
}

fn char_width(character: char) -> usize {
    character.width().unwrap_or(0)
}

/// Joins words into lines of at most `width`, unless a single word is wider. The first line is indented by `indent`, and
/// the others by two more.
pub fn wrap<'a>(words: impl IntoIterator<Item = &'a str>, indent: usize, width: usize) -> String {
    let mut words = words.into_iter();
    let mut text = " ".repeat(indent) + words.next().unwrap_or_default();
    let mut used = width_of(&text);

    for word in words {
        if used + 1 + width_of(word) <= width {
            text.push(' ');
            used += 1;
        } else {
            used = indent + 2;
            text.push('\n');
            text.push_str(&" ".repeat(used));
        }
        text.push_str(word);
        used += width_of(word);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_is_marked() {
        assert_eq!(cut_end("web-3:26653", 11), "web-3:26653");
        assert_eq!(cut_end("web-3:26653", 10), "web-3:266…");
        assert_eq!(cut_middle("orders/europe/42", 10), "orde…pe/42");
        assert_eq!(cut_middle("注文/東京/四十二", 9), "注文…十二");
    }

    #[test]
    fn a_cut_text_fits_any_width() {
        for text in ["", "orders/42", "注文/東京/四十二", "cafe\u{301} 🔒🔒"] {
            for width in 0..20 {
                assert!(width_of(&cut_end(text, width)) <= width, "{text} {width}");
                assert!(width_of(&cut_middle(text, width)) <= width, "{text} {width}");
            }
        }
    }

    #[test]
    fn lines_break_only_between_words() {
        let words = ["one", "two", "四十二", "is-far-too-long", "end"];
        assert_eq!(wrap(words, 1, 13), " one two\n   四十二\n   is-far-too-long\n   end");
        assert_eq!(wrap(words, 0, usize::MAX), words.join(" "));
        assert_eq!(wrap(["a", "b"], 0, 3), "a b");
    }
}
