//! How long a node can connect to others with the certificates that it uses.

use std::time::Duration;

use holdfast_cluster::raft::PeerCredentials;

use super::described::read;

/// When the certificates in use expire, as times since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Validity {
    /// End of the node's own certificate.
    pub node: Duration,
    /// End of the trusted authority that expires first.
    pub authority: Duration,
}

impl Validity {
    /// Reads the certificates that are in use now. `None` if one cannot be read, which TLS would not accept either.
    pub fn of(credentials: &PeerCredentials) -> Option<Validity> {
        let (own, authorities) = credentials.in_use();
        let end = |certificate: &[u8]| read(certificate).map(|described| described.not_after);
        let authorities = authorities.iter().map(|authority| end(authority));
        let authorities: Vec<Duration> = authorities.collect::<Option<_>>()?;
        Some(Validity { node: end(&own)?, authority: authorities.into_iter().min()? })
    }
}
