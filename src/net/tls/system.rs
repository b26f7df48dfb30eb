//! The CA certificates that the system trusts.

use std::env;
use std::io::ErrorKind;
use std::path::Path;

use rustls::RootCertStore;

use super::pem;
use crate::net::sys;
use crate::net::tls_options::PEM_BYTES_MAX;

/// The bundle of public CA certificates that ships with macOS. It lacks the certificates that were added to a keychain.
const MACOS_BUNDLE: &str = "/etc/ssl/cert.pem";

pub(super) fn load_roots() -> Result<RootCertStore, String> {
    let named_file = env::var_os("SSL_CERT_FILE");
    if let Some(path) = &named_file {
        check_size(Path::new(path))?;
    }

    let is_named = named_file.is_some() || env::var_os("SSL_CERT_DIR").is_some_and(|list| !list.is_empty());
    // Reading the keychain calls Security.framework, which crashes in a forked child (<https://github.com/sorah/mairu/issues/14>).
    let found = if sys::is_forked_child_on_macos() && !is_named {
        rustls_native_certs::load_certs_from_paths(Some(Path::new(MACOS_BUNDLE)), None)
    } else {
        rustls_native_certs::load_native_certs()
    };

    let mut roots = RootCertStore::empty();
    // Systems contain a few old CA certificates that are not needed and that rustls cannot parse.
    roots.add_parsable_certificates(found.certs);
    match (roots.is_empty(), found.errors.first()) {
        (false, _) => Ok(roots),
        (true, Some(error)) => Err(format!("no CA certificates found on this system: {error}")),
        (true, None) => Err("no CA certificates found on this system; set tls_ca_file".into()),
    }
}

/// Refuses an oversized `SSL_CERT_FILE`, because rustls-native-certs has no size limit. A pipe is not checked, because
/// it can be read only once.
fn check_size(path: &Path) -> Result<(), String> {
    if path.metadata().is_ok_and(|found| !sys::files::is_pipe(&found))
        && let Err(error) = pem::read_all(path, PEM_BYTES_MAX)
        && error.kind() == ErrorKind::FileTooLarge
    {
        return Err(format!("cannot read SSL_CERT_FILE {}: {error}", path.display()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_that_is_too_large_is_refused_in_advance() {
        assert!(check_size(Path::new("/dev/zero")).unwrap_err().contains("larger than"));
        assert_eq!(check_size(Path::new("/dev/null")), Ok(()));
    }
}
