//! Makes room in the text of a fault, whose end would otherwise be cut off.

/// The longest directory that is always shown. It is long enough for words such as "Input/output".
const DIRECTORY_BYTES_MAX: usize = 16;

/// Replaces the long directories in `text` with `...`, if it exceeds `most` bytes. A message about a file ends
/// with the reason, which matters more than the whole path.
pub(crate) fn shorten_paths(text: &str, most: usize) -> String {
    if text.len() <= most {
        return text.to_owned();
    }

    let mut shortened = String::new();
    for word in text.split_inclusive(' ') {
        match word.rfind(['/', '\\']) {
            Some(at) if at > DIRECTORY_BYTES_MAX && !has_scheme(&word[..at]) => {
                shortened.push_str("...");
                shortened.push_str(&word[at..]);
            }
            _ => shortened.push_str(word),
        }
    }
    shortened
}

/// Whether `word` is a URL or a name such as an ARN. A path has a colon only after a drive letter.
fn has_scheme(word: &str) -> bool {
    word.rfind(':').is_some_and(|at| at > 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::request::FAULT_TEXT_MAX;

    #[test]
    fn a_text_that_fits_keeps_its_paths() {
        let text = "cannot read /var/run/secrets/redis/client/tls.key: permission denied";
        assert_eq!(shorten_paths(text, FAULT_TEXT_MAX), text);
    }

    #[test]
    fn a_long_text_loses_only_its_long_directories() {
        let directory = "/é".repeat(100);
        let rest = "for arn:aws:iam::1234:role/app at redis://cache.internal:6379/2 in /etc/ca.pem: Input/output error";
        let text = format!("{directory}/tls.crt with C:{directory}\\tls.key {rest}");
        assert_eq!(shorten_paths(&text, FAULT_TEXT_MAX), format!(".../tls.crt with ...\\tls.key {rest}"));
    }
}
