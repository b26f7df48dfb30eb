//! The cryptography provider of TLS connections. No other file names one, because the crate in `bindings/rust` compiles the
//! same modules with the provider that the application has chosen.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Never fails here: the provider is `ring`, unless the feature `aws-lc-rs` selects that one.
#[allow(deprecated, reason = "rustls warns that ring has no post-quantum algorithms")]
pub(crate) fn provider() -> Result<Arc<CryptoProvider>, String> {
    #[cfg(feature = "aws-lc-rs")]
    use rustls::crypto::aws_lc_rs::default_provider;
    #[cfg(not(feature = "aws-lc-rs"))]
    use rustls::crypto::ring::default_provider;

    Ok(Arc::new(default_provider()))
}
