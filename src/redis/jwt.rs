//! Reads the expiry of a password that is a JSON Web Token (RFC 7519), as those of Azure Entra ID are.
//!
//! The signature is not checked: the result only decides when to ask for the next token.

use zeroize::Zeroizing;

/// Returns the `exp` claim in seconds since 1970, or `None` if `token` is not a JWT with that claim.
#[must_use]
pub fn expiry_s(token: &str) -> Option<u64> {
    let [header, payload, _signature] = token.split('.').collect::<Vec<_>>()[..] else { return None };
    // A JSON object in Base64 begins with "ey".
    if !header.starts_with("ey") {
        return None;
    }

    let claims = decode_base64url(payload)?;
    let claims = str::from_utf8(&claims).ok()?;

    claims.split("\"exp\"").skip(1).find_map(|rest| {
        let number = rest.trim_start().strip_prefix(':')?.trim_start();
        number[..number.find(|c: char| !c.is_ascii_digit())?].parse().ok()
    })
}

fn decode_base64url(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let mut bytes = Zeroizing::new(Vec::with_capacity(text.len()));
    let mut bits = 0_usize;
    let mut count = 0;

    for letter in text.trim_end_matches('=').bytes() {
        bits = (bits & 0xff) << 6 | ALPHABET.iter().position(|known| *known == letter)?;
        count += 6;
        if count >= 8 {
            count -= 8;
            bytes.push((bits >> count) as u8);
        }
    }
    Some(bytes)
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
