//! Recognises a key or a password that was passed in place of a file's name, so that no message quotes it.

use std::path::Path;

/// The shortest text in Base64 that is taken for a key. 24 random bytes have this length.
const BASE64_BYTES_MIN: usize = 32;

/// Whether `path` looks like PEM text, or like a key or a random password in Base64.
///
/// Use this only to word the message about a file that could not be read, because a real path can look like that too.
#[must_use]
pub fn looks_like_secret(path: &Path) -> bool {
    let text = path.to_string_lossy();
    let is_pem = text.contains("-----") || text.contains(['\n', '\r']);

    // Real paths usually have a dot or a hyphen, or lack one of these kinds of characters.
    let is_base64 = text.len() >= BASE64_BYTES_MIN
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/= ".contains(&byte))
        && [u8::is_ascii_uppercase, u8::is_ascii_lowercase, u8::is_ascii_digit]
            .iter()
            .all(|is_kind| text.as_bytes().iter().any(is_kind));
    // An absolute path can have all of them. Keys never begin with a slash, and only one random password in 64 does.
    let is_absolute_path = text.starts_with('/') && !text.contains('+') && !text.ends_with('=');
    is_pem || (is_base64 && !is_absolute_path)
}

/// Whether `path` may be a password. Any text can be one, unless it begins as only a path does.
#[must_use]
pub fn may_be_password(path: &Path) -> bool {
    let is_rooted = path.has_root() || path.starts_with(".") || path.starts_with("..");
    !is_rooted || looks_like_secret(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_look_like_secrets_and_ordinary_paths_do_not() {
        let secrets = [
            "-----BEGIN PRIVATE KEY-----\\nMIGH\\n-----END PRIVATE KEY-----",
            "MIGHAgEAMBMG\nByqGSM49AgEG",
            "LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCg==",
            "/9j4AAQSkZJRgABAQ+AAQABAAD/2wBDAAMCAgICAgM=",
        ];
        for secret in secrets {
            assert!(looks_like_secret(Path::new(secret)) && may_be_password(Path::new(secret)), "{secret}");
        }
        for path in ["/Users/Ann/secrets/redis2/password1", "/Users/Ann/Library/Application Support/ca2.pem"] {
            assert!(!looks_like_secret(Path::new(path)) && !may_be_password(Path::new(path)), "{path}");
        }
        assert!(!looks_like_secret(Path::new("key.pem")));
        assert!(may_be_password(Path::new("hunter2")) && !may_be_password(Path::new("./password")));
    }
}
