//! The transport of a stream between two nodes: TCP, plain or with TLS.
//!
//! Plain TCP is used only on this host's loopback, between processes of one user. Otherwise both ends show a
//! certificate of the cluster's CA ([`PeerCredentials`]). The dialling node demands the name of the node that it
//! means. The accepting node demands the name of the node that the handshake's first frame claims. Certificates are
//! checked again when a node's own are replaced: a peer that is not trusted any more loses its streams.
//!
//! The simulator's transport hands over objects and needs no protection. There, this module does almost nothing, and
//! never asks the host's resolver.

#[cfg(not(madsim))]
mod certificate_parcel;
#[cfg(not(madsim))]
mod connection;
#[cfg(not(madsim))]
mod credentials;
#[cfg(not(madsim))]
mod dial;
#[cfg(not(madsim))]
mod listen;
#[cfg(not(madsim))]
mod log_throttle;
#[cfg(not(madsim))]
mod name_cache;
#[cfg(not(madsim))]
mod peer_uid;
#[cfg(not(madsim))]
mod remote;
#[cfg(madsim)]
mod simulated;
#[cfg(all(test, not(madsim)))]
mod tests;
#[cfg(not(madsim))]
mod tls_error;

use holdfast_proto::types::Guid;

#[cfg(not(madsim))]
pub use certificate_parcel::{ParcelId, ParcelStore, fetch_parcel};
#[cfg(not(madsim))]
pub use credentials::{CredentialsError, PeerCredentials};
#[cfg(not(madsim))]
pub use dial::PeerDialer;
#[cfg(not(madsim))]
pub use listen::PeerListener;
#[cfg(not(madsim))]
pub use remote::RemotePeer;
#[cfg(madsim)]
pub use simulated::{PeerDialer, PeerListener, RemotePeer};

/// How the nodes of a cluster authenticate each other and protect their traffic.
#[derive(Clone, Debug)]
pub enum PeerSecurity {
    /// The nodes share a host and a user, and use only loopback.
    Loopback,
    /// No protection: the network is the simulator's.
    #[cfg(madsim)]
    Simulated,
    /// Certificates of the cluster's CA on both sides, and TLS 1.3.
    #[cfg(not(madsim))]
    Certificates(std::sync::Arc<PeerCredentials>),
}

impl PeerSecurity {
    /// The certificates that the node uses, if it uses any.
    #[cfg(not(madsim))]
    pub fn credentials(&self) -> Option<&std::sync::Arc<PeerCredentials>> {
        match self {
            PeerSecurity::Certificates(credentials) => Some(credentials),
            PeerSecurity::Loopback => None,
        }
    }

    /// True if nodes may be on different hosts.
    pub fn reaches_other_hosts(&self) -> bool {
        !matches!(self, PeerSecurity::Loopback)
    }
}

/// Why a connection between two nodes is not established. The message is for administrators.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ConnectError {
    pub message: String,
    /// Nothing has answered at the address, as while a host or its node starts.
    pub is_unanswered: bool,
}

impl ConnectError {
    /// An error with the text of `cause`.
    pub fn new(cause: impl ToString) -> ConnectError {
        ConnectError { message: cause.to_string(), is_unanswered: false }
    }

    /// Like [`ConnectError::new`], if nothing has answered.
    pub fn unanswered(cause: impl ToString) -> ConnectError {
        ConnectError { is_unanswered: true, ..ConnectError::new(cause) }
    }
}

/// The name that a node's certificate bears, as a DNS name in its subjectAltName.
pub fn peer_name(cluster_id: Guid, node: u64) -> String {
    format!("node-{node}.{cluster_id}.holdfast")
}

/// An error with its causes, because the transport's own text says too little.
pub fn format_error_chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}
