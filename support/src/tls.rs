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
