//! Finds TLS settings that have no effect, where a password would then be sent in plain text.
//!
//! Without a password such settings are harmless: many programs always pass their CA file, and use a plain local server
//! in development.

use crate::engine::options::{Options, Secret};
use crate::redis::url::{Address, NodeUrl, UrlTls};

/// Returns why the handle must not have a password, if its TLS settings suggest an encryption that there is not.
pub(super) fn password_refusal(urls: &[NodeUrl], options: &Options) -> Option<&'static str> {
    if urls.iter().flat_map(|node| &node.sentinels).any(|it| !it.tls && it.tls_settings != UrlTls::default()) {
        return Some(
            "the URL has TLS parameters for Sentinels that are reached without TLS; add sentinel_ssl=true, or remove them",
        );
    }

    // A mixed list needs the options for some of its nodes, and a local socket needs no encryption.
    let uses_network = urls.iter().any(|node| matches!(node.address, Address::Tcp { .. }));
    (uses_network && !urls.iter().any(uses_tls) && has_tls_options(options)).then_some(
        "there are options for TLS, but no URL uses it, so the password would not be encrypted; write rediss://, or \
         remove them",
    )
}

/// Whether the handle has a password, or a file or a provider that supplies one.
pub(super) fn has_password(urls: &[NodeUrl], options: &Options) -> bool {
    let of_sentinels = urls.iter().flat_map(|node| &node.sentinels).map(|sentinels| &sentinels.password);
    let mut given = urls.iter().map(|node| &node.password).chain(of_sentinels).chain([&options.password]).flatten();
    options.provide_credentials || options.password_file.is_some() || given.any(|it| !it.expose().is_empty())
}

fn uses_tls(node: &NodeUrl) -> bool {
    node.tls || node.sentinels.as_ref().is_some_and(|sentinels| sentinels.tls)
}

/// An empty setting does not count. It usually comes from an environment variable of a deployment without TLS.
fn has_tls_options(options: &Options) -> bool {
    let files = [&options.tls_ca_file, &options.tls_cert_file, &options.tls_key_file];
    let key = options.tls_key_pem.as_ref().map(Secret::expose);
    let texts = [options.tls_ca_pem.as_deref(), options.tls_cert_pem.as_deref(), key];

    let has_file = files.into_iter().flatten().any(|file| !file.as_os_str().is_empty());
    let has_text = texts.into_iter().flatten().any(|text| !text.is_empty());
    has_file || has_text || options.tls_insecure
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::url;

    fn is_refused(urls: &[&str], options: &Options) -> bool {
        let urls: Vec<_> = urls.iter().map(|it| url::parse(it).expect("valid")).collect();
        password_refusal(&urls, options).is_some() && has_password(&urls, options)
    }

    fn with_ca() -> Options {
        Options { tls_ca_file: Some("ca.pem".into()), ..Options::default() }
    }

    #[test]
    fn unused_options_are_refused_with_a_password_from_any_source() {
        for url in ["redis://:k@h", "redis://h?password=k", "redis+sentinel://h/m?sentinel_password=k"] {
            assert!(is_refused(&[url], &with_ca()), "{url}");
        }
        for options in [
            Options { password: Some("k".into()), ..with_ca() },
            Options { password_file: Some("password".into()), ..with_ca() },
            Options { provide_credentials: true, ..with_ca() },
        ] {
            assert!(is_refused(&["redis://h"], &options), "{options:?}");
        }
        assert!(!is_refused(&["redis://bob@h"], &Options { password: Some("".into()), ..with_ca() }));
    }

    #[test]
    fn every_tls_option_counts_unless_it_is_empty() {
        let each = |text: &str| {
            [
                Options { tls_ca_file: Some(text.into()), ..Options::default() },
                Options { tls_cert_file: Some(text.into()), ..Options::default() },
                Options { tls_key_file: Some(text.into()), ..Options::default() },
                Options { tls_ca_pem: Some(text.into()), ..Options::default() },
                Options { tls_cert_pem: Some(text.into()), ..Options::default() },
                Options { tls_key_pem: Some(text.into()), ..Options::default() },
                Options { tls_insecure: !text.is_empty(), ..Options::default() },
            ]
            .map(|options| is_refused(&["redis://:k@h"], &options))
        };
        assert_eq!((each("x"), each("")), ([true; 7], [false; 7]));
    }

    #[test]
    fn options_are_accepted_if_any_connection_uses_them_or_none_leaves_the_machine() {
        for urls in [
            &["redis://:k@h", "rediss://i"][..],
            &["redis+sentinel://:k@h/m?sentinel_ssl=true"],
            &["unix:///s?pass=k"],
            &["memory://per-process?pass=k"],
        ] {
            assert!(!is_refused(urls, &with_ca()), "{urls:?}");
        }
    }

    #[test]
    fn certificates_for_sentinels_without_tls_are_refused_with_a_password() {
        let with = |rest: &str| {
            is_refused(&[&format!("redis+sentinel://h/m?sentinel_ssl_ca_certs=ca.pem{rest}")], &Options::default())
        };
        assert!(with("&sentinel_password=k"));
        assert!(!with("") && !with("&sentinel_password=k&sentinel_ssl=true"));
    }
}
