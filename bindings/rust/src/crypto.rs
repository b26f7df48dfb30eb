//! The cryptography provider of TLS connections.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns the provider that the application has installed, or else the one that a feature selects. It never installs one,
/// because the application's own call would then fail.
pub(crate) fn provider() -> Result<Arc<CryptoProvider>, String> {
    // `ring` is not a default feature, so whoever has both has asked for it.
    let built_in: &[fn() -> CryptoProvider] = &[
        #[cfg(feature = "ring")]
        #[allow(deprecated, reason = "rustls warns that ring has no post-quantum algorithms")]
        rustls::crypto::ring::default_provider,
        #[cfg(feature = "aws-lc-rs")]
        rustls::crypto::aws_lc_rs::default_provider,
    ];
    CryptoProvider::get_default().cloned().or_else(|| built_in.first().map(|make| Arc::new(make()))).ok_or_else(|| {
        "rustls has no cryptography provider: call CryptoProvider::install_default() before you create the client, or \
         enable the feature aws-lc-rs or ring of libredlock"
            .to_owned()
    })
}
