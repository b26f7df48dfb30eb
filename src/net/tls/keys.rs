//! Handles types of server keys that webpki does not support. The signatures of RSA-PSS keys are verified with the
//! algorithms for ordinary RSA keys. If the provider lacks ECDSA P-521, that scheme is still offered, so that the error
//! can name it. Otherwise the server would refuse the connection without a reason.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, SignatureScheme};
use webpki::EndEntityCert;

/// Pairs each scheme `rsa_pss_pss_*` (RFC 8446 §4.2.3) with the scheme `rsa_pss_rsae_*` that has the same signatures.
const RSA_PSS_KEYS: [(SignatureScheme, SignatureScheme); 3] = [
    (SignatureScheme::Unknown(0x0809), SignatureScheme::RSA_PSS_SHA256),
    (SignatureScheme::Unknown(0x080a), SignatureScheme::RSA_PSS_SHA384),
    (SignatureScheme::Unknown(0x080b), SignatureScheme::RSA_PSS_SHA512),
];

const P521: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;

/// The signature schemes to offer, in order of preference: the provider's schemes, then RSA-PSS keys and P-521.
pub(super) fn offered_schemes(known: &WebPkiSupportedAlgorithms) -> Vec<SignatureScheme> {
    let pss =
        RSA_PSS_KEYS.iter().filter(|(_, usual)| find_algorithm(known, *usual).is_some()).map(|(scheme, _)| *scheme);
    let p521 = find_algorithm(known, P521).is_none().then_some(P521);
    known.supported_schemes().into_iter().chain(pss).chain(p521).collect()
}

fn find_algorithm(
    known: &WebPkiSupportedAlgorithms,
    wanted: SignatureScheme,
) -> Option<&'static dyn SignatureVerificationAlgorithm> {
    known.mapping.iter().find(|(scheme, _)| *scheme == wanted)?.1.first().copied()
}

/// Verifies a handshake signature whose scheme the provider lacks. Returns `None` for other schemes, which the caller
/// passes to webpki.
pub(super) fn verify_extra_scheme(
    known: &WebPkiSupportedAlgorithms,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Option<Result<HandshakeSignatureValid, Error>> {
    if signature.scheme == P521 && find_algorithm(known, P521).is_none() {
        return Some(Err(unsupported_key_error("ECDSA P-521")));
    }

    let (_, usual) = RSA_PSS_KEYS.iter().find(|(scheme, _)| *scheme == signature.scheme)?;
    let algorithm = &PssKey(find_algorithm(known, *usual)?);
    let checked = EndEntityCert::try_from(certificate)
        .and_then(|certificate| certificate.verify_signature(algorithm, message, signature.signature()));

    Some(match checked {
        Ok(()) => Ok(HandshakeSignatureValid::assertion()),
        Err(webpki::Error::InvalidSignatureForPublicKey) => Err(CertificateError::BadSignature.into()),
        Err(_) => Err(unsupported_key_error("RSA-PSS with parameters")),
    })
}

fn unsupported_key_error(key: &'static str) -> Error {
    CertificateError::Other(OtherError(Arc::new(UnusableKey(key)))).into()
}

/// The type of a server's key that is not supported.
#[derive(Debug)]
pub(super) struct UnusableKey(&'static str);

impl fmt::Display for UnusableKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl std::error::Error for UnusableKey {}

/// An algorithm for RSA keys, applied to keys that are marked for PSS only.
#[derive(Debug)]
struct PssKey(&'static dyn SignatureVerificationAlgorithm);

impl SignatureVerificationAlgorithm for PssKey {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.0.verify_signature(public_key, message, signature)
    }

    /// `id-RSASSA-PSS` without parameters (RFC 4055 §3.1): the key may be used with every hash.
    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        AlgorithmIdentifier::from_slice(b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a")
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}
