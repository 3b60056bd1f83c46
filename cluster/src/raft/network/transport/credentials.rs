//! This node's certificate and key, and the CAs that it trusts.
//!
//! All of them can be replaced while the node runs. Connections that begin later use the new ones. Older connections go
//! on as long as the new CAs vouch for the other end.

use std::fmt;
use std::sync::Arc;

use holdfast_proto::types::Guid;
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{ClientConfig, Error as Tls, RootCertStore, ServerConfig};
use tokio::sync::watch;

use super::{ParcelStore, peer_name, tls_error};

/// The name of HTTP/2 in TLS.
const ALPN_HTTP2: &[u8] = b"h2";

/// Why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("the node's file holds no certificate (BEGIN CERTIFICATE)")]
    NoCertificate,
    #[error("the node's file holds no private key (BEGIN PRIVATE KEY)")]
    NoKey,
    #[error("the CA file holds no certificate (BEGIN CERTIFICATE)")]
    NoCa,
    #[error("the {what} cannot be read: {error}")]
    Pem { what: &'static str, error: pem::Error },
    #[error("the certificate is not for this node: it must contain the name {expected}; {reason}")]
    OtherNode { expected: String, reason: String },
    #[error("the node's own CAs do not accept its certificate: {0}")]
    NotTrusted(String),
    #[error("certificate and key do not belong together, or their type is not supported: {0}")]
    Unusable(Tls),
}

/// A node's certificate and key, and the CAs that it trusts.
pub struct PeerCredentials {
    cluster_id: Guid,
    node: u64,
    current: watch::Sender<Arc<TlsConfigs>>,
    parcels: Option<Arc<dyn ParcelStore>>,
}

/// The certificates and CAs in use.
pub struct TlsConfigs {
    pub server: Arc<ServerConfig>,
    pub client: Arc<ClientConfig>,
    verifier: Arc<dyn ClientCertVerifier>,
    /// The node's own certificate, in DER.
    own_certificate: CertificateDer<'static>,
    ca_certificates: Vec<CertificateDer<'static>>,
}

impl fmt::Debug for PeerCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PeerCredentials({})", peer_name(self.cluster_id, self.node))
    }
}

impl PeerCredentials {
    /// From PEM: `identity` holds the node's private key and certificate, with those between it and
    /// a CA if there are any; `ca_certificates` every certificate that is trusted.
    ///
    /// # Errors
    /// The certificates are not for this node, or cannot be used.
    pub fn new(
        cluster_id: Guid,
        node: u64,
        identity: &[u8],
        ca_certificates: &[u8],
    ) -> Result<PeerCredentials, CredentialsError> {
        let current = load(cluster_id, node, identity, ca_certificates)?;
        let current = watch::Sender::new(Arc::new(current));
        Ok(PeerCredentials { cluster_id, node, current, parcels: None })
    }

    /// Adds the parcels that this node keeps for new nodes.
    pub fn with_parcels(self, parcels: Arc<dyn ParcelStore>) -> PeerCredentials {
        PeerCredentials { parcels: Some(parcels), ..self }
    }

    /// The parcels that this node keeps for new nodes.
    pub(super) fn parcels(&self) -> Option<&dyn ParcelStore> {
        self.parcels.as_deref()
    }

    /// Replaces certificate, key and CAs from now on.
    ///
    /// # Errors
    /// The new ones are not for this node, or cannot be used. Those in use stay.
    pub fn replace(&self, identity: &[u8], ca_certificates: &[u8]) -> Result<(), CredentialsError> {
        let current = load(self.cluster_id, self.node, identity, ca_certificates)?;
        self.current.send_replace(Arc::new(current));
        Ok(())
    }

    /// The node's certificate and those of the CAs that it trusts, as they are in use, in DER.
    pub fn certificates_in_use(&self) -> (Vec<u8>, Vec<Vec<u8>>) {
        let current = self.current();
        let ca_certificates =
            current.ca_certificates.iter().map(|ca_certificate| ca_certificate.to_vec());
        (current.own_certificate.to_vec(), ca_certificates.collect())
    }

    /// The certificates and CAs in use now.
    pub(super) fn current(&self) -> Arc<TlsConfigs> {
        self.current.borrow().clone()
    }

    /// Whether the credentials were replaced since `earlier` was in use.
    pub(super) fn was_replaced_since(&self, earlier: &Arc<TlsConfigs>) -> bool {
        !Arc::ptr_eq(&self.current.borrow(), earlier)
    }

    /// Reports replacements.
    pub(super) fn changes(&self) -> watch::Receiver<Arc<TlsConfigs>> {
        self.current.subscribe()
    }

    /// The name that another node's certificate must bear.
    pub(super) fn name_of(&self, node: u64) -> Result<ServerName<'static>, Tls> {
        server_name(self.cluster_id, node)
    }

    /// Whether the chain's first certificate bears the node's name.
    pub(super) fn verify_name(&self, chain: &[CertificateDer<'_>], node: u64) -> Result<(), Tls> {
        verify_name(chain, &self.name_of(node)?)
    }

    /// Whether the CAs in use now vouch for the chain.
    pub(super) fn verify_chain(&self, chain: &[CertificateDer<'_>]) -> Result<(), Tls> {
        let (first, rest) = chain.split_first().ok_or(Tls::NoCertificatesPresented)?;
        let verifier = &self.current().verifier;
        verifier.verify_client_cert(first, rest, UnixTime::now()).map(drop)
    }
}

fn server_name(cluster_id: Guid, node: u64) -> Result<ServerName<'static>, Tls> {
    ServerName::try_from(peer_name(cluster_id, node))
        .map_err(|invalid| Tls::General(invalid.to_string()))
}

fn verify_name(chain: &[CertificateDer<'_>], name: &ServerName<'_>) -> Result<(), Tls> {
    let first = chain.first().ok_or(Tls::NoCertificatesPresented)?;
    verify_server_name(&ParsedCertificate::try_from(first)?, name)
}

fn load(
    cluster_id: Guid,
    node: u64,
    identity: &[u8],
    ca_certificates: &[u8],
) -> Result<TlsConfigs, CredentialsError> {
    let chain = certificates(identity, "node's certificate")?;
    if chain.is_empty() {
        return Err(CredentialsError::NoCertificate);
    }
    let key = PrivateKeyDer::from_pem_slice(identity).map_err(|error| match error {
        pem::Error::NoItemsFound => CredentialsError::NoKey,
        error => CredentialsError::Pem { what: "node's key", error },
    })?;
    let own_certificate = chain[0].clone();
    let ca_certificates = certificates(ca_certificates, "CA file")?;
    let roots = roots(&ca_certificates)?;
    let provider = crate::tls::crypto_provider();
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
        // The list of trusted CAs is not sent to unknown clients.
        .clear_root_hint_subjects()
        .build()
        .map_err(|error| CredentialsError::NotTrusted(error.to_string()))?;
    let name = server_name(cluster_id, node).map_err(CredentialsError::Unusable)?;
    verify_name(&chain, &name).map_err(|error| CredentialsError::OtherNode {
        expected: peer_name(cluster_id, node),
        reason: tls_error::explain_tls_error(&error),
    })?;
    verify_own_certificate(&chain, &roots, verifier.as_ref(), &provider)
        .map_err(|error| CredentialsError::NotTrusted(tls_error::explain_tls_error(&error)))?;
    let (server, client) = configure(chain, key, roots, verifier.clone(), provider)
        .map_err(CredentialsError::Unusable)?;
    Ok(TlsConfigs {
        server: Arc::new(server),
        client: Arc::new(client),
        verifier,
        own_certificate,
        ca_certificates,
    })
}

fn certificates(
    text: &[u8],
    what: &'static str,
) -> Result<Vec<CertificateDer<'static>>, CredentialsError> {
    CertificateDer::pem_slice_iter(text)
        .collect::<Result<_, _>>()
        .map_err(|error| CredentialsError::Pem { what, error })
}

fn roots(ca_certificates: &[CertificateDer<'_>]) -> Result<Arc<RootCertStore>, CredentialsError> {
    let mut roots = RootCertStore::empty();
    for ca_certificate in ca_certificates {
        roots.add(ca_certificate.clone().into_owned()).map_err(CredentialsError::Unusable)?;
    }
    if roots.is_empty() {
        return Err(CredentialsError::NoCa);
    }
    Ok(Arc::new(roots))
}

/// Checks this node's own certificate as the other nodes would: as a client's and as a server's.
fn verify_own_certificate(
    chain: &[CertificateDer<'_>],
    roots: &RootCertStore,
    verifier: &dyn ClientCertVerifier,
    provider: &CryptoProvider,
) -> Result<(), Tls> {
    let (first, rest) = chain.split_first().ok_or(Tls::NoCertificatesPresented)?;
    let now = UnixTime::now();
    verifier.verify_client_cert(first, rest, now)?;
    let algorithms = provider.signature_verification_algorithms.all;
    let parsed = ParsedCertificate::try_from(first)?;
    verify_server_cert_signed_by_trust_anchor(&parsed, roots, rest, now, algorithms)
}

fn configure(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    roots: Arc<RootCertStore>,
    verifier: Arc<dyn ClientCertVerifier>,
    provider: Arc<CryptoProvider>,
) -> Result<(ServerConfig, ClientConfig), Tls> {
    let mut server = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain.clone(), key.clone_key())?;
    server.alpn_protocols = vec![ALPN_HTTP2.to_vec()];
    // A resumed session would rely on certificates that were checked some time ago.
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)?;
    client.alpn_protocols = vec![ALPN_HTTP2.to_vec()];
    client.resumption = Resumption::disabled();
    // The address says which node is meant; the name would travel in plain text.
    client.enable_sni = false;
    Ok((server, client))
}
