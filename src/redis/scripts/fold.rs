//! Folds Lua source into one line without comments, at compile time. Scripts are part of requests, and a server hashes
//! the whole text of each `EVAL`.

/// Minified Lua source, in the first `len` bytes of the buffer.
pub struct Folded<const N: usize> {
    pub bytes: [u8; N],
    pub len: usize,
}

/// Removes comments and the white space around operators, and reduces other white space to one space. Strings stay as
/// they are.
///
/// # Panics
///
/// If the result is longer than `N` bytes, or the source has a long bracket (`[[`) or a string without an end.
pub const fn fold<const N: usize>(source: &[u8]) -> Folded<N> {
    let mut out = Folded { bytes: [0; N], len: 0 };
    let mut rest = source;
    let mut has_gap = false;

    loop {
        let length = match rest {
            [] => return out,
            [b'[', b'[' | b'=', ..] | [b'-', b'-', b'[', b'[' | b'=', ..] => panic!("long brackets are not supported"),
            [b'-', b'-', ..] => {
                has_gap = true;
                line_length(rest)
            }
            [byte, ..] if byte.is_ascii_whitespace() => {
                has_gap = true;
                1
            }
            [byte, ..] => {
                if has_gap && out.len > 0 && keeps_space(out.bytes[out.len - 1], rest) {
                    out.push(b" ");
                }
                has_gap = false;
                let length = if matches!(byte, b'\'' | b'"') { string_literal_length(rest) } else { 1 };
                out.push(rest.split_at(length).0);
                length
            }
        };
        rest = rest.split_at(length).1;
    }
}

impl<const N: usize> Folded<N> {
    const fn push(&mut self, mut bytes: &[u8]) {
        while let [byte, rest @ ..] = bytes {
            self.bytes[self.len] = *byte;
            self.len += 1;
            bytes = rest;
        }
    }
}

/// Whether a space remains between the byte `before` a gap and the source `after` it.
const fn keeps_space(before: u8, after: &[u8]) -> bool {
    match (before, after) {
        // Without the space, `- -` would start a comment, and `1 ..` would be a malformed number.
        (b'-', [b'-', ..]) | (b'0'..=b'9' | b'.', [b'.', ..]) => true,
        (b',' | b'(' | b'=' | b'<' | b'>' | b'+' | b'-' | b'*' | b'/' | b'%' | b'.', _) => false,
        (_, [b')' | b'=' | b'~' | b'<' | b'>' | b'+' | b'*' | b'/' | b'%' | b'.', ..] | [b'-', b' ', ..]) => false,
        _ => true,
    }
}

const fn line_length(source: &[u8]) -> usize {
    let mut length = 0;
    while length < source.len() && source[length] != b'\n' {
        length += 1;
    }
    length
}

/// The length of the string with which `source` begins, including both quotes.
const fn string_literal_length(source: &[u8]) -> usize {
    let mut at = 1;
    while source[at] != source[0] {
        at += if source[at] == b'\\' { 2 } else { 1 };
    }
    at + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folded(source: &str) -> String {
        let Folded { bytes, len } = fold::<100>(source.as_bytes());
        String::from_utf8(bytes[..len].to_vec()).unwrap()
    }

    #[test]
    fn comments_and_layout_are_removed() {
        let source =
            "-- It's a header.\r\n\r\nlocal a, b = f(\n  1 - 2\n), -3 -- why\nif a ~= b then\n\treturn -a\nend--";
        assert_eq!(folded(source), "local a,b=f(1-2),-3 if a~=b then return -a end");
    }

    #[test]
    fn strings_stay_as_they_are() {
        for string in ["' -- , [[ '", r#""it's  \" = ""#, r"'\\'", "''"] {
            assert_eq!(folded(&format!("a = {string} .. b")), format!("a={string}..b"));
        }
    }

    #[test]
    fn tokens_are_not_joined_into_others() {
        assert_eq!(folded("a - -b"), "a- -b");
        assert_eq!(folded("1 .. a .. .5"), "1 ..a.. .5");
        assert_eq!(folded("return--why\na"), "return a");
    }

    #[test]
    #[should_panic = "long brackets"]
    fn a_comment_of_several_lines_is_refused() {
        folded("--[[\nreturn 1\n]]");
    }
}
