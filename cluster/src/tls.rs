//! The cryptography of every TLS connection: between nodes, to the console, and for QUIC.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// rustls deprecates ring because it has no post-quantum key exchange. The alternative, aws-lc, is a large C library that
/// every first build would have to compile.
#[expect(deprecated)]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
