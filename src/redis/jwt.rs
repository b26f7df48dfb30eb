//! Reads the expiry of a password that is a JSON Web Token (RFC 7519), as those of Azure Entra ID are.
//!
//! The signature is not checked: the result only decides when to ask for the next token.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use zeroize::Zeroizing;

/// Returns the `exp` claim in seconds since 1970, or `None` if `token` is not a JWT with that claim.
#[must_use]
pub fn expiry_s(token: &str) -> Option<u64> {
    let [header, payload, _signature] = token.split('.').collect::<Vec<_>>()[..] else { return None };
    // A JSON object in Base64 begins with "ey".
    if !header.starts_with("ey") {
        return None;
    }

    let mut buffer = Zeroizing::new(vec![0; payload.len()]);
    let length = URL_SAFE_NO_PAD.decode_slice(payload.trim_end_matches('='), &mut buffer).ok()?;
    let claims = str::from_utf8(&buffer[..length]).ok()?;

    claims.split("\"exp\"").skip(1).find_map(|rest| {
        let number = rest.trim_start().strip_prefix(':')?.trim_start();
        number[..number.find(|c: char| !c.is_ascii_digit())?].parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_token_with_an_expiry_has_one() {
        let with = |payload: &str| expiry_s(&format!("eyJhbGciOiJub25lIn0.{payload}.c2ln"));
        // {"exp":1700000000}
        assert_eq!(with("eyJleHAiOjE3MDAwMDAwMDB9"), Some(1_700_000_000));
        // {"a":"exp","exp" : 17.5}
        assert_eq!(with("eyJhIjoiZXhwIiwiZXhwIiA6IDE3LjV9"), Some(17));
        // {"sub":"x"}
        assert_eq!(with("eyJzdWIiOiJ4In0"), None);
        for password in ["", "s3cret", "a.b.c", "ey.%%.c", "ey..", "eyJ.eyJleHAiOjE3MDAwMDAwMDB9"] {
            assert_eq!(expiry_s(password), None, "{password}");
        }
    }
}
