//! The cryptography provider of TLS connections.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns the rustls cryptography provider that the application has installed, or else the provider that a Cargo
/// feature selects. This function never installs a provider, because the application could then no longer install its
/// own.
pub(crate) fn provider() -> Result<Arc<CryptoProvider>, String> {
    // `ring` comes first. It is not a default feature, so an application with both features has chosen it explicitly.
    let built_in: &[fn() -> CryptoProvider] = &[
        #[cfg(feature = "ring")]
        #[allow(deprecated, reason = "rustls warns that ring has no post-quantum algorithms")]
        rustls::crypto::ring::default_provider,
        #[cfg(feature = "aws-lc-rs")]
        rustls::crypto::aws_lc_rs::default_provider,
    ];

    if let Some(installed) = CryptoProvider::get_default() {
        return Ok(Arc::clone(installed));
    }
    let Some(make) = built_in.first() else {
        let why = "rustls has no cryptography provider: call CryptoProvider::install_default() before you create the \
                   client, or enable the feature aws-lc-rs or ring of libredlock";
        return Err(why.to_owned());
    };
    Ok(Arc::new(make()))
}
