//! The other end of a connection, and what it has proved.

use std::fmt;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use tokio::time::sleep;
use tonic::{Request, Status};

use super::ConnectError;
use super::credentials::{PeerCredentials, TlsConfigs};
use super::tls_error;

/// How long a stream goes on whose other end is not trusted any more. That end may be about to open a new one with new
/// certificates.
pub const RENEWAL_GRACE: Duration = Duration::from_secs(3);

/// The other end of a connection.
#[derive(Clone)]
pub struct RemotePeer(Option<Arc<VerifiedCertificate>>);

/// What a TLS handshake has proved: the other end holds the key of that certificate.
struct VerifiedCertificate {
    /// The certificates of the other end, its own first.
    chain: Vec<CertificateDer<'static>>,
    credentials: Arc<PeerCredentials>,
    /// This node's credentials at the time of the handshake.
    handshake_configs: Arc<TlsConfigs>,
}

impl fmt::Debug for RemotePeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "Remote(proven)" } else { "Remote(this host)" })
    }
}

impl RemotePeer {
    /// An end on this host's loopback, which has proved nothing.
    pub fn unauthenticated() -> RemotePeer {
        RemotePeer(None)
    }

    /// An end that has shown that chain in a complete handshake.
    pub(super) fn authenticated(
        chain: Vec<CertificateDer<'static>>,
        credentials: Arc<PeerCredentials>,
        handshake_configs: Arc<TlsConfigs>,
    ) -> RemotePeer {
        RemotePeer(Some(Arc::new(VerifiedCertificate { chain, credentials, handshake_configs })))
    }

    /// The sender of that request.
    ///
    /// # Errors
    /// The transport does not report the sender, which is then not trusted.
    pub fn of<T>(request: &Request<T>) -> Result<RemotePeer, Status> {
        let remote = request.extensions().get::<RemotePeer>().cloned();
        remote.ok_or_else(|| Status::internal("a connection without a transport"))
    }

    /// Checks that the other end may act as that node: its certificate bears the node's name.
    ///
    /// # Errors
    /// The certificate bears another name. The text is for administrators.
    pub fn verify_node_id(&self, node: u64) -> Result<(), ConnectError> {
        let Some(verified) = &self.0 else { return Ok(()) };
        verified.credentials.verify_name(&verified.chain, node).map_err(|error| {
            let reason = tls_error::explain_tls_error(&error);
            ConnectError::new(format!("its certificate is not for node {node}: {reason}"))
        })
    }

    /// Resolves with the reason once this node's CAs are replaced and do not vouch for the other end any more.
    /// Never resolves for an end without a certificate.
    pub async fn wait_untrusted(&self) -> String {
        let Some(verified) = &self.0 else { return pending().await };
        let mut changes = verified.credentials.changes();
        // A stream may begin on a connection that was made under other CAs.
        let mut grace = Duration::ZERO;
        loop {
            changes.mark_unchanged();
            if let Err(error) = verified.credentials.verify_chain(&verified.chain) {
                if grace.is_zero() {
                    return tls_error::explain_tls_error(&error);
                }
                sleep(grace).await;
                grace = Duration::ZERO;
                continue;
            }
            grace = RENEWAL_GRACE;
            if changes.changed().await.is_err() {
                return pending().await;
            }
        }
    }

    /// Resolves once this node's certificates are replaced after this handshake: the stream must then be opened anew.
    pub async fn wait_credentials_replaced(&self) {
        let Some(verified) = &self.0 else { return pending().await };
        let mut changes = verified.credentials.changes();
        if !verified.credentials.was_replaced_since(&verified.handshake_configs)
            && changes.changed().await.is_err()
        {
            pending().await
        }
    }
}
