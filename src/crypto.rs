//! The cryptography provider of TLS connections. No other file names one, because the crate in `bindings/rust` compiles the
//! same modules with the provider that the application has chosen.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Never fails here: `ring` is always built in.
#[allow(deprecated, reason = "rustls warns that ring has no post-quantum algorithms")]
pub(crate) fn provider() -> Result<Arc<CryptoProvider>, String> {
    Ok(Arc::new(rustls::crypto::ring::default_provider()))
}
