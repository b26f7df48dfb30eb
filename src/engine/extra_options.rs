//! The options that are not fields of [`Options`].

use std::path::PathBuf;

use crate::net::tls_options::PEM_BYTES_MAX;

use super::options::{MIN_REPLICAS_RANGE, Options, Secret, in_range};

/// Further options of a handle, for [`Redlock::with_extra`](super::Redlock::with_extra). Start with the default and assign
/// to its fields.
///
/// Programs may build [`Options`] by naming every field, so a new field there would break them. New options are added here.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ExtraOptions {
    /// How many replicas of a node must confirm an acquisition or an extension before the node's vote counts. A value
    /// in a node's URL overrides this option for that node.
    pub min_replicas: u64,
    /// The CA certificates as PEM text, in place of [`Options::tls_ca_file`].
    pub tls_ca_pem: Option<String>,
    /// The client's certificate chain as PEM text, in place of [`Options::tls_cert_file`].
    pub tls_cert_pem: Option<String>,
    /// The client's private key as PEM text, in place of [`Options::tls_key_file`].
    pub tls_key_pem: Option<Secret>,
    /// Set this if the application has a credential provider, that is, code that supplies credentials whenever
    /// [`Redlock::credentials_wanted`](super::Redlock::credentials_wanted) asks for them. The handle does not connect
    /// to a node before it has got the first credentials.
    pub provide_credentials: bool,
    /// If true, calls never wait longer than [`Options::node_timeout_ms`], even if that option has its default value.
    pub exact_node_timeout: bool,
    /// If true, connecting never takes longer than [`Options::connect_timeout_ms`], even if that option has its default
    /// value.
    pub exact_connect_timeout: bool,
    /// If true, a TLS handshake that exceeds [`Options::connect_timeout_ms`] is kept, and the next connection attempt
    /// continues it, as with the default timeout. Meant for wrapper libraries that set the timeout on the application's
    /// behalf. Has no effect if a URL sets the timeout.
    pub keep_handshakes: bool,
    /// If true, generated owner tokens are 16 random bytes in Base64, like those of redsync. They carry no
    /// [`Options::label`].
    pub base64_tokens: bool,
    /// If true, the lock calls of a busy event loop keep their places in the queues for two seconds after the loop's last
    /// turn. Otherwise they give them up as soon as [`Options::extend_while_busy`] has taken over.
    pub keep_places: bool,
}

impl ExtraOptions {
    /// Validates these options together with `options`. They cannot be checked separately, because the client
    /// certificate may be a file in `options` while its key is PEM text here.
    pub(crate) fn validate(&self, options: &Options) -> Result<(), String> {
        options.validate_except_tls()?;
        in_range("min_replicas", self.min_replicas, &MIN_REPLICAS_RANGE)?;

        let check_source = |part: &str, file: &Option<PathBuf>, text: Option<&str>| match text {
            Some(_) if file.is_some() => Err(format!("tls_{part}_file and tls_{part}_pem exclude each other")),
            Some(text) if text.len() > PEM_BYTES_MAX => {
                Err(format!("tls_{part}_pem is longer than {PEM_BYTES_MAX} bytes"))
            }
            _ => Ok(file.is_some() || text.is_some()),
        };

        check_source("ca", &options.tls_ca_file, self.tls_ca_pem.as_deref())?;
        let has_key = check_source("key", &options.tls_key_file, self.tls_key_pem.as_ref().map(Secret::expose))?;
        let has_cert = check_source("cert", &options.tls_cert_file, self.tls_cert_pem.as_deref())?;
        if has_cert != has_key {
            let form = if self.tls_cert_pem.is_some() || self.tls_key_pem.is_some() { "pem" } else { "file" };
            return Err(format!("tls_cert_{form} and tls_key_{form} must be set together"));
        }
        Ok(())
    }
}
