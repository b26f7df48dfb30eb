//! The settings of TLS, whoever speaks it.

use std::path::{Path, PathBuf};

/// CA certificates and client certificate.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TlsOptions {
    /// PEM file with the CA certificates to trust *instead of* the system's.
    pub ca_file: Option<PathBuf>,
    /// PEM file with the client's certificate chain, starting with its own certificate. Requires `key_file`.
    pub cert_file: Option<PathBuf>,
    /// PEM file with the client's private key. Requires `cert_file`.
    pub key_file: Option<PathBuf>,
    /// Dangerous: accept every server certificate. The connection is encrypted, but an attacker on the path can
    /// impersonate the server, and thus read and change all data.
    pub insecure: bool,
}

impl TlsOptions {
    /// Returns the files of the client's certificate and key, or which of them is missing.
    pub fn identity(&self) -> Result<Option<(&Path, &Path)>, &'static str> {
        match (&self.cert_file, &self.key_file) {
            (None, None) => Ok(None),
            (Some(cert_file), Some(key_file)) => Ok(Some((cert_file, key_file))),
            (Some(_), None) => Err("a client certificate requires its key file"),
            (None, Some(_)) => Err("a client key requires its certificate file"),
        }
    }
}
