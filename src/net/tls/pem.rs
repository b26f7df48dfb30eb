//! Reads certificates and keys in PEM format, from files or from memory, as OpenSSL and common editors save them.

use std::path::Path;
use std::{fs, io};

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

use crate::net::tls_options::{PEM_BYTES_MAX, Source};
use crate::net::{file, os_error_text};

/// The DER encodings of the object identifiers `serverAuth` and `anyExtendedKeyUsage` (RFC 5280 §4.2.1.12).
const SERVER_USES: [&[u8]; 2] = [b"\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x01", b"\x06\x04\x55\x1d\x25\x00"];

/// Returns the certificates of a chain.
pub(super) fn read_chain(source: Source<'_>) -> Result<Vec<CertificateDer<'static>>, String> {
    read_certificates(source, |_| true)
}

/// Returns the CA certificates that are trusted to sign server certificates.
pub(super) fn read_ca_certificates(source: Source<'_>) -> Result<Vec<CertificateDer<'static>>, String> {
    read_certificates(source, is_trusted_for_servers)
}

pub(super) fn read_private_key(source: Source<'_>) -> Result<PrivateKeyDer<'static>, String> {
    let text = read_normalised("private key", source)?;
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| describe_pem_error("private key", source, &error))
}

/// Parses the certificates in `source`. `is_wanted` filters them by the trust settings that OpenSSL appends to a
/// `TRUSTED CERTIFICATE`.
fn read_certificates(source: Source<'_>, is_wanted: fn(&[u8]) -> bool) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = read_normalised("certificate", source)?;
    let mut found = Vec::new();
    for certificate in CertificateDer::pem_slice_iter(text.as_bytes()) {
        let bytes = certificate.map_err(|error| describe_pem_error("certificate", source, &error))?;
        let settings = split_der_element(&bytes).map_or(&[][..], |(_, _, rest)| rest);
        if is_wanted(settings) {
            found.push(CertificateDer::from(bytes[..bytes.len() - settings.len()].to_vec()));
        }
    }
    if found.is_empty() { Err(describe_pem_error("certificate", source, &pem::Error::NoItemsFound)) } else { Ok(found) }
}

/// Whether OpenSSL's trust settings allow a CA to sign server certificates. The settings are a DER sequence that starts
/// with the permitted uses and the rejected uses, both optional. System bundles list distrusted authorities in this
/// way.
fn is_trusted_for_servers(settings: &[u8]) -> bool {
    let Some((_, mut fields, _)) = split_der_element(settings) else { return settings.is_empty() };
    while let Some((tag, uses, rest)) = split_der_element(fields) {
        let has_servers = SERVER_USES.iter().any(|oid| uses.windows(oid.len()).any(|part| part == *oid));
        if tag == 0x30 && !has_servers || tag == 0xa0 && has_servers {
            return false;
        }
        fields = rest;
    }
    true
}

/// Splits off the first DER element. Returns its tag, its contents, and what follows it.
fn split_der_element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[tag, first], rest) = bytes.split_first_chunk()?;
    let (length, rest) = match first {
        0..=0x7f => (usize::from(first), rest),
        0x81..=0x83 => {
            let (digits, rest) = rest.split_at_checked(usize::from(first & 3))?;
            (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
        }
        _ => return None,
    };

    let (contents, rest) = rest.split_at_checked(length)?;
    Some((tag, contents, rest))
}

/// Reads PEM text from `source`, and normalises it to the strict form that the parser requires.
fn read_normalised(what: &str, source: Source<'_>) -> Result<Zeroizing<String>, String> {
    let mut bytes = match source {
        Source::Text(_, text) => Zeroizing::new(text.as_bytes().to_vec()),
        Source::File(path) => read_all(path, PEM_BYTES_MAX)
            .map_err(|error| format!("cannot read {what} {source}: {}", os_error_text(&error)))?,
    };

    // PEM is ASCII. Removing NUL and non-ASCII bytes drops byte order marks, and converts PowerShell's UTF-16 to ASCII.
    bytes.retain(|byte| (1..0x80).contains(byte));
    let ascii = String::from_utf8_lossy(&bytes);

    // The text must not outgrow its buffer, because a reallocation would leave a copy of a key in memory.
    let mut text = Zeroizing::new(String::with_capacity(2 * ascii.len() + 1));
    for line in ascii.split(['\r', '\n']).flat_map(|line| split_joined_blocks(line.trim())) {
        // The parser skips blocks with the label `TRUSTED CERTIFICATE`.
        text.extend(line.split("TRUSTED "));
        text.push('\n');
    }
    Ok(text)
}

/// Splits a line in which one block ends and the next begins, as after `cat` of a file without a final line end.
fn split_joined_blocks(line: &str) -> impl Iterator<Item = &str> {
    let joint = line.find("-----BEGIN ").filter(|_| line.starts_with("-----END "));
    let (end, begin) = line.split_at(joint.unwrap_or(line.len()));
    [end.trim_end()].into_iter().chain(joint.map(|_| begin))
}

/// Reads a whole file of at most `max` bytes, which may contain a secret.
pub(super) fn read_all(path: &Path, max: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    // Allocate once, because a reallocation would leave copies of the secret in memory. A pipe reports no size, so
    // reserve at least 16 KiB, which is enough for a private key.
    let expected = usize::try_from(fs::metadata(path)?.len()).unwrap_or(max).max(16 * 1024).min(max);
    let mut bytes = Zeroizing::new(Vec::with_capacity(expected + 1));
    if file::read(path, &mut bytes, max + 1)? > max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than {max} bytes")));
    }
    Ok(bytes)
}

/// Builds the error message for unusable PEM text. The message never quotes the text, which may be a private key.
fn describe_pem_error(what: &str, source: Source<'_>, error: &pem::Error) -> String {
    let why = match error {
        pem::Error::NoItemsFound => format!("no {what} in it (PEM without encryption is expected)"),
        _ => "damaged or encrypted PEM".into(),
    };
    format!("cannot read {what} {source}: {why}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The DER elements `30 01 01` and `30 01 02`.
    const FIRST: &str = "-----BEGIN CERTIFICATE-----\nMAEB\n-----END CERTIFICATE-----";
    const SECOND: &str = "-----BEGIN TRUSTED CERTIFICATE-----\nMAEC\n-----END TRUSTED CERTIFICATE-----";

    fn last_bytes(text: &str) -> Vec<u8> {
        read_chain(Source::Text("text", text)).expect(text).iter().map(|certificate| certificate[2]).collect()
    }

    #[test]
    fn joined_files_keep_all_their_certificates() {
        for joint in ["", " ", "\n", "\r\n", "\u{feff}", "\n\u{feff}", "\n# A comment\n  "] {
            let text = format!("\u{feff}{FIRST}{joint}{SECOND}{joint}{FIRST}");
            assert_eq!(last_bytes(&text), [1, 2, 1], "{joint:?}");
            assert_eq!(last_bytes(&text.replace('\n', "\r\n")), [1, 2, 1], "{joint:?}");
        }
    }

    #[test]
    fn a_certificate_that_is_commented_out_is_skipped() {
        assert_eq!(last_bytes(&format!("#{FIRST}\n{SECOND}")), [2]);
    }
}
