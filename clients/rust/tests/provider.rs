//! Which provider the client uses for TLS. A process can install only one, so this test is alone.

#![cfg(feature = "tls-no-provider")]

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use ticketing_client::Tls;

#[test]
fn the_client_installs_no_provider_and_uses_that_of_the_application() {
    let authority = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
    let without_provider = Tls::from_pem(&authority);
    if cfg!(feature = "tls") {
        without_provider.unwrap();
    } else {
        let error = without_provider.unwrap_err().to_string();
        assert!(error.contains("install_default"), "{error}");
    }

    // The error then shows that this provider was used.
    let unusable = CryptoProvider {
        kx_groups: Vec::new(),
        ..aws_lc_rs::default_provider()
    };
    unusable.install_default().expect("none is installed yet");
    let error = Tls::from_pem(&authority).unwrap_err().to_string();
    assert!(error.contains("no kx groups"), "{error}");
}
