//! Splits a list of server URLs, in any of the notations that people use in environment variables.

const SEPARATORS: [char; 2] = [',', ';'];

/// Splits a list of URLs, such as the value of `REDLOCK_SERVERS`, at white space, commas and semicolons.
///
/// A byte order mark, the brackets of a JSON array, and quotes around the list or around a URL are removed (Docker's
/// `--env-file` keeps such quotes). A comma or semicolon is a separator only if a URL scheme follows it, so these
/// characters may also occur in a password or in a list of Sentinels. The URLs are not checked.
///
/// For example, `redis://a:6379, redis+sentinel://b,c/master` is a list of two URLs.
#[must_use]
pub fn split_servers(list: &str) -> Vec<String> {
    let list = list.trim_start_matches('\u{feff}').trim();
    // If the text starts and ends with a quote, these two quotes enclose the whole list only if the text between them
    // is a JSON array or contains no other quotes. In `"a" "b"`, the quotes belong to the individual URLs.
    let inner = unquoted(list);
    let list = if inner.starts_with('[') || !inner.contains(['"', '\'']) { inner } else { list };
    let list = list.strip_prefix('[').and_then(|list| list.strip_suffix(']')).unwrap_or(list);

    let urls = list.split_whitespace().flat_map(split_at_separators);
    urls.map(|url| unquoted(url.trim_matches(SEPARATORS))).filter(|url| !url.is_empty()).map(str::to_owned).collect()
}

fn split_at_separators(word: &str) -> Vec<&str> {
    let mut urls = Vec::new();
    let mut begin = 0;
    let mut end = 0;
    for part in word.split_inclusive(SEPARATORS) {
        if part.contains("://") || part.trim_start_matches(['"', '\'']).starts_with("unix:/") {
            urls.push(&word[begin..end]);
            begin = end;
        }
        end += part.len();
    }
    urls.push(&word[begin..]);
    urls
}

/// Removes a pair of quotes around a text.
pub(super) fn unquoted(text: &str) -> &str {
    let inner = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    inner('"').or_else(|| inner('\'')).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::split_servers as split;

    #[test]
    fn a_separator_ends_a_url_only_before_a_scheme() {
        assert_eq!(split("redis://a,redis://b, redis://c\n"), ["redis://a", "redis://b", "redis://c"]);
        assert_eq!(split("redis://:x,y@a redis://:x,y@b"), ["redis://:x,y@a", "redis://:x,y@b"]);
        assert_eq!(split("redis://:x;y@a;;redis://b"), ["redis://:x;y@a", "redis://b"]);
        assert_eq!(split("unix:/a,unix:/b"), ["unix:/a", "unix:/b"]);
        assert_eq!(split(" a:1\tb:1"), ["a:1", "b:1"], "creating the handle says that the scheme is missing");
        assert_eq!(split("redis://:it's@a"), ["redis://:it's@a"]);
        assert_eq!(split("redis://[::1]"), ["redis://[::1]"]);
        assert!(["", " ,", "\"\"", "[]"].iter().all(|list| split(list).is_empty()));
    }

    #[test]
    fn a_list_means_the_same_in_every_notation() {
        for list in [
            "redis://a:1 redis://b:2",
            "redis://a:1;redis://b:2",
            "redis://a:1; redis://b:2;",
            "\"redis://a:1 redis://b:2\"",
            "'redis://a:1,redis://b:2'",
            "\"redis://a:1\" \"redis://b:2\"",
            "\"redis://a:1\",\"redis://b:2\"",
            "[\"redis://a:1\", \"redis://b:2\"]",
            "[\n  \"redis://a:1\",\n  \"redis://b:2\"\n]",
            "'[\"redis://a:1\",\"redis://b:2\"]'",
            "\u{feff}redis://a:1\r\nredis://b:2\r\n",
        ] {
            assert_eq!(split(list), ["redis://a:1", "redis://b:2"], "{list:?}");
        }
    }
}
