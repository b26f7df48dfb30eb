//! Selects the cryptography provider for TLS. Only this file names a provider, because the crate in `bindings/rust`
//! compiles the other modules with the provider that the application has chosen.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns the provider `ring`, or `aws-lc-rs` if that feature is enabled. Only the version of this function in
/// `bindings/rust` can fail.
#[allow(deprecated, reason = "rustls warns that ring has no post-quantum algorithms")]
pub(crate) fn provider() -> Result<Arc<CryptoProvider>, String> {
    #[cfg(feature = "aws-lc-rs")]
    use rustls::crypto::aws_lc_rs::default_provider;
    #[cfg(not(feature = "aws-lc-rs"))]
    use rustls::crypto::ring::default_provider;

    Ok(Arc::new(default_provider()))
}
