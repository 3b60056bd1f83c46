//! How long a node can connect to others with the certificates that it uses.

use std::time::Duration;

use holdfast_cluster::raft::PeerCredentials;

use super::info::parse_der_certificate;

/// When the certificates in use expire, as times since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CertificateExpiry {
    /// End of the node's own certificate.
    pub node: Duration,
    /// End of the trusted CA that expires first.
    pub ca: Duration,
}

impl CertificateExpiry {
    /// Reads the certificates that are in use now. `None` if one cannot be read, which TLS would not accept either.
    pub fn of(credentials: &PeerCredentials) -> Option<CertificateExpiry> {
        let (own, cas) = credentials.certificates_in_use();
        let not_after =
            |certificate: &[u8]| parse_der_certificate(certificate).map(|info| info.not_after);
        let cas = cas.iter().map(|ca| not_after(ca));
        let cas: Vec<Duration> = cas.collect::<Option<_>>()?;
        Some(CertificateExpiry { node: not_after(&own)?, ca: cas.into_iter().min()? })
    }
}
