//! The cryptography behind TLS, chosen in one place for the binary and the tests.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};

/// Returns the provider for every TLS configuration.
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// Makes that provider the default of this process, which is where the client library finds it.
pub fn install_crypto_provider() {
    // It fails only if an earlier call has installed it.
    let _ = Arc::unwrap_or_clone(crypto_provider()).install_default();
}

/// The kinds of keys that the provider accepts, for messages.
pub const SUPPORTED_KEYS: &str =
    "RSA with 2048 to 8192 bits, ECDSA on P-256, P-384 or P-521, Ed25519, or ML-DSA";

/// Returns the sentence about a signature that the provider cannot verify.
pub fn unsupported_signature() -> String {
    format!(
        "a certificate has an unsupported signature: its CA must use {SUPPORTED_KEYS}, and with \
         RSA or ECDSA, the hash SHA-256, SHA-384 or SHA-512"
    )
}

/// Formats an error. For an unsupported signature, rustls itself would list encoded identifiers.
pub fn explain(error: &rustls::Error) -> String {
    use rustls::CertificateError::{
        UnsupportedSignatureAlgorithmContext, UnsupportedSignatureAlgorithmForPublicKeyContext,
    };
    match error {
        rustls::Error::InvalidCertificate(
            UnsupportedSignatureAlgorithmContext { .. }
            | UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => unsupported_signature(),
        _ => error.to_string(),
    }
}

/// As [`explain`], for the error of a connection.
pub fn explain_io(error: &std::io::Error) -> String {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    cause.map_or_else(|| error.to_string(), explain)
}
