//! The cryptography behind TLS, chosen in one place for servers and tests. The client has its own
//! choice, since it is published alone.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

/// Returns the provider for every TLS configuration.
#[allow(deprecated, reason = "only for its lack of post-quantum key exchange")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
