//! Tests which connections are accepted, which are refused, and what is logged about them.

use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use holdfast_proto::types::Guid;
use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;
use tracing_subscriber::fmt::MakeWriter;

use super::certificate_parcel::{ParcelId, ParcelStore, fetch_parcel};
use super::connection::PeerConnection;
use super::listen::{HANDSHAKE_TIMEOUT, HANDSHAKES_PER_ADDRESS_MAX, accepted};
use super::remote::RENEWAL_GRACE;
use super::{CredentialsError, PeerCredentials, PeerDialer, PeerSecurity, peer_name};

#[path = "../../../../tests/support/authority.rs"]
mod authority;
use authority::TestCa;

const CLUSTER: Guid = Guid([7; 16]);
/// The time limit for steps that should succeed at once.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The log output of a test with one thread.
#[derive(Clone, Default)]
struct CapturedLog(Arc<Mutex<Vec<u8>>>);

impl CapturedLog {
    fn install() -> (CapturedLog, tracing::subscriber::DefaultGuard) {
        let log = CapturedLog::default();
        let subscriber = tracing_subscriber::fmt()
            .with_env_filter("debug")
            .with_ansi(false)
            .with_writer(log.clone())
            .finish();
        let guard = tracing::subscriber::set_default(subscriber);
        (log, guard)
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock()).into_owned()
    }

    /// Waits until a warning holds that text.
    async fn wait_for_warning(&self, what: &str) {
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT + TIMEOUT;
        let holds = |text: &str| text.lines().any(|l| l.contains("WARN") && l.contains(what));
        while !holds(&self.text()) {
            assert!(Instant::now() < deadline, "no \"{what}\" in:\n{}", self.text());
            sleep(Duration::from_millis(5)).await;
        }
    }
}

impl Write for CapturedLog {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl<'w> MakeWriter<'w> for CapturedLog {
    type Writer = CapturedLog;

    fn make_writer(&'w self) -> CapturedLog {
        self.clone()
    }
}

fn credentials(ca: &TestCa, node: u64) -> Arc<PeerCredentials> {
    let identity = ca.issue(node);
    let made = PeerCredentials::new(CLUSTER, node, identity.as_bytes(), ca.pem().as_bytes());
    Arc::new(made.expect("good credentials"))
}

fn with_certificates(ca: &TestCa, node: u64) -> PeerSecurity {
    PeerSecurity::Certificates(credentials(ca, node))
}

/// A node's port.
struct TestPort {
    address: SocketAddr,
    connections: mpsc::UnboundedReceiver<PeerConnection>,
}

impl TestPort {
    async fn open(security: PeerSecurity) -> TestPort {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let (tx, connections) = mpsc::unbounded_channel();
        let mut accepted = accepted(listener, security);
        tokio::spawn(async move {
            while let Some(connection) = accepted.next().await {
                if tx.send(connection).is_err() {
                    return;
                }
            }
        });
        TestPort { address, connections }
    }

    fn dialer(&self, node: u64, security: PeerSecurity) -> PeerDialer {
        PeerDialer::new(node, crate::peer_address::PeerAddress::Ip(self.address), security)
    }

    /// Checks that a node with valid credentials is accepted.
    async fn assert_accepts(&mut self, node: u64, security: PeerSecurity) -> PeerConnection {
        let dialer = self.dialer(node, security);
        let dialled = timeout(TIMEOUT, dialer.dial()).await.expect("in time");
        let _channel = dialled.expect("a connection");
        timeout(TIMEOUT, self.connections.recv()).await.expect("in time").expect("the port is open")
    }

    fn assert_accepted_none(&mut self) {
        assert!(self.connections.try_recv().is_err(), "somebody came in");
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.expect("a connection")
    }
}

/// A TLS client that checks nothing of its own before it dials.
fn raw_client(trusted: &TestCa, identity: Option<&str>) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(trusted.pem().as_bytes()).unwrap()).unwrap();
    let provider = crate::tls::crypto_provider();
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(roots);
    let config = match identity {
        None => builder.with_no_client_auth(),
        Some(pem) => {
            let chain = vec![CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()];
            let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).unwrap();
            builder.with_client_auth_cert(chain, key).unwrap()
        }
    };
    TlsConnector::from(Arc::new(config))
}

/// Dials node 1, and returns the error that the client gets.
async fn refused_by(port: &TestPort, client: TlsConnector) -> String {
    let name = ServerName::try_from(peer_name(CLUSTER, 1)).unwrap();
    match client.connect(name, port.connect().await).await {
        Err(error) => error.to_string(),
        Ok(mut stream) => match timeout(TIMEOUT, stream.read(&mut [0])).await.expect("in time") {
            Ok(0) => "closed".to_owned(),
            Ok(_) => panic!("a stranger was answered"),
            Err(error) => error.to_string(),
        },
    }
}

#[tokio::test]
async fn a_certificate_is_valid_only_for_its_own_node() {
    let (_log, _guard) = CapturedLog::install();
    let ca = TestCa::new(CLUSTER);
    let mut port = TestPort::open(with_certificates(&ca, 1)).await;
    let connection = port.assert_accepts(1, with_certificates(&ca, 2)).await;
    assert_eq!(connection.remote().verify_node_id(2), Ok(()));
    let other = connection.remote().verify_node_id(3).expect_err("node 2 is not node 3").message;
    assert!(other.contains("node 3") && other.contains("node-2."), "{other}");
}

#[tokio::test]
async fn a_connection_to_another_node_than_intended_fails() {
    let (log, _guard) = CapturedLog::install();
    let ca = TestCa::new(CLUSTER);
    let mut port = TestPort::open(with_certificates(&ca, 1)).await;
    let dialer = port.dialer(3, with_certificates(&ca, 2));
    let reason = dialer.dial().await.expect_err("node 1 is not node 3").message;
    assert!(reason.contains("node-3."), "{reason}");
    log.wait_for_warning("cannot connect to a node").await;
    port.assert_accepted_none();
    port.assert_accepts(1, with_certificates(&ca, 2)).await;
}

#[tokio::test]
async fn a_foreign_authority_is_refused_by_both_ends() {
    let (log, _guard) = CapturedLog::install();
    let ca = TestCa::new(CLUSTER);
    let foreign = TestCa::new(CLUSTER);
    let mut port = TestPort::open(with_certificates(&ca, 1)).await;
    let reason = port
        .dialer(1, with_certificates(&foreign, 2))
        .dial()
        .await
        .expect_err("a foreign server")
        .message;
    assert!(reason.contains("not from a trusted authority"), "{reason}");
    // A client that trusts the port, but shows a certificate that the port does not trust.
    let received = refused_by(&port, raw_client(&ca, Some(&foreign.issue(2)))).await;
    assert!(received.contains("alert") || received.contains("closed"), "{received}");
    log.wait_for_warning("not from a trusted authority").await;
    log.wait_for_warning("refused a connection to cluster.listen").await;
    port.assert_accepted_none();
    port.assert_accepts(1, with_certificates(&ca, 2)).await;
}

#[tokio::test]
async fn expired_and_missing_certificates_are_refused() {
    let (log, _guard) = CapturedLog::install();
    let ca = TestCa::new(CLUSTER);
    let mut port = TestPort::open(with_certificates(&ca, 1)).await;
    refused_by(&port, raw_client(&ca, Some(&ca.issue_until(2, 2001)))).await;
    log.wait_for_warning("expired").await;
    refused_by(&port, raw_client(&ca, None)).await;
    log.wait_for_warning("it shows no certificate").await;
    port.assert_accepted_none();
    port.assert_accepts(1, with_certificates(&ca, 2)).await;
}

#[tokio::test]
async fn plain_text_and_tls_do_not_mix() {
    let (log, _guard) = CapturedLog::install();
    let ca = TestCa::new(CLUSTER);

    let mut port = TestPort::open(with_certificates(&ca, 1)).await;
    let mut plain = port.connect().await;
    plain.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("sent");
    log.wait_for_warning("it does not speak TLS").await;
    port.assert_accepted_none();
    port.assert_accepts(1, with_certificates(&ca, 2)).await;

    let mut port = TestPort::open(PeerSecurity::Loopback).await;
    let reason =
        port.dialer(1, with_certificates(&ca, 2)).dial().await.expect_err("no TLS there").message;
    assert!(!reason.is_empty());
    log.wait_for_warning(
        "it speaks TLS, and the configuration file of this node names no certificates",
    )
    .await;
    port.assert_accepted_none();
    port.assert_accepts(1, PeerSecurity::Loopback).await;
}

#[tokio::test]
async fn stalled_handshakes_are_limited_in_number_and_time() {
    let (log, _guard) = CapturedLog::install();
    let ca = TestCa::new(CLUSTER);
    let mut port = TestPort::open(with_certificates(&ca, 1)).await;
    let started_at = Instant::now();
    let mut stalled = Vec::new();
    for _ in 0..HANDSHAKES_PER_ADDRESS_MAX - 1 {
        let mut stream = port.connect().await;
        stream.write_all(&[22]).await.expect("sent");
        stalled.push(stream);
    }
    // Stalled connections do not delay others.
    port.assert_accepts(1, with_certificates(&ca, 2)).await;
    assert!(started_at.elapsed() < HANDSHAKE_TIMEOUT);

    stalled.push(port.connect().await);
    let mut too_many = port.connect().await;
    let received = timeout(TIMEOUT, too_many.read(&mut [0])).await.expect("refused at once");
    assert!(matches!(received, Ok(0) | Err(_)), "{received:?}");
    log.wait_for_warning("too many connections").await;

    for mut stream in stalled {
        let received =
            timeout(HANDSHAKE_TIMEOUT + TIMEOUT, stream.read(&mut [0])).await.expect("in time");
        assert!(matches!(received, Ok(0) | Err(_)), "{received:?}");
    }
    log.wait_for_warning("the handshake was not finished in time").await;
    port.assert_accepts(1, with_certificates(&ca, 2)).await;
}

#[tokio::test]
async fn authorities_change_without_a_restart() {
    let (log, _guard) = CapturedLog::install();
    let old = TestCa::new(CLUSTER);
    let new = TestCa::new(CLUSTER);
    let both = new.pem() + &old.pem();
    let mine = credentials(&old, 1);
    let mut port = TestPort::open(PeerSecurity::Certificates(mine.clone())).await;
    let first = port.assert_accepts(1, with_certificates(&old, 2)).await;
    let remote = first.remote().clone();
    assert!(timeout(Duration::from_millis(20), remote.wait_credentials_replaced()).await.is_err());
    let distrusted = tokio::spawn(async move { remote.wait_untrusted().await });

    mine.replace(old.issue(1).as_bytes(), both.as_bytes()).expect("both are trusted");
    let second = {
        let identity = new.issue(2);
        let made = PeerCredentials::new(CLUSTER, 2, identity.as_bytes(), both.as_bytes());
        port.assert_accepts(1, PeerSecurity::Certificates(Arc::new(made.unwrap()))).await
    };
    timeout(TIMEOUT, first.remote().wait_credentials_replaced()).await.expect("others are in use");
    assert!(
        timeout(Duration::from_millis(20), second.remote().wait_credentials_replaced())
            .await
            .is_err()
    );
    assert!(!distrusted.is_finished(), "the old authority is still trusted");

    // Credentials that cannot be used change nothing.
    mine.replace(old.issue(1).as_bytes(), new.pem().as_bytes()).expect_err("of the old authority");
    mine.replace(new.issue(3).as_bytes(), new.pem().as_bytes()).expect_err("another node's");
    assert!(!distrusted.is_finished());

    mine.replace(new.issue(1).as_bytes(), new.pem().as_bytes()).expect("the new one alone");
    let reason =
        timeout(RENEWAL_GRACE + TIMEOUT, distrusted).await.expect("in time").expect("no panic");
    assert!(reason.contains("not from a trusted authority"), "{reason}");
    let still = timeout(Duration::from_millis(50), second.remote().wait_untrusted()).await;
    assert!(still.is_err(), "{still:?}");
    port.assert_accepts(1, with_certificates(&new, 2)).await;
    assert!(!log.text().contains("PRIVATE"), "keys are not for the log");
}

struct OneParcel(Mutex<Option<(ParcelId, Vec<u8>)>>);

impl ParcelStore for OneParcel {
    fn take(&self, id: &ParcelId) -> std::io::Result<Option<Vec<u8>>> {
        Ok(self.0.lock().take_if(|(found, _)| found == id).map(|(_, parcel)| parcel))
    }
}

#[tokio::test]
async fn a_parcel_is_sent_once_and_only_for_its_id() {
    let (log, _guard) = CapturedLog::install();
    let ca = TestCa::new(CLUSTER);
    let identity = ca.issue(1);
    let made = PeerCredentials::new(CLUSTER, 1, identity.as_bytes(), ca.pem().as_bytes());
    let parcel = OneParcel(Mutex::new(Some(([4; 16], b"sealed".to_vec()))));
    let credentials = made.expect("good").with_parcels(Arc::new(parcel));
    let mut port = TestPort::open(PeerSecurity::Certificates(Arc::new(credentials))).await;
    assert_eq!(fetch_parcel(port.address, &[5; 16]).await.expect("an answer"), None);
    log.wait_for_warning("its token is unknown here").await;
    let fetched = fetch_parcel(port.address, &[4; 16]).await.expect("an answer");
    assert_eq!(fetched.as_deref(), Some(&b"sealed"[..]));
    assert_eq!(fetch_parcel(port.address, &[4; 16]).await.expect("an answer"), None);
    assert!(log.text().contains("has fetched its certificate with a token"));

    let mut other = port.connect().await;
    other.write_all(b"HEAD / HTTP/1.1\r\n\r\n").await.expect("sent");
    log.wait_for_warning("it does not speak TLS").await;
    port.assert_accepted_none();
    port.assert_accepts(1, with_certificates(&ca, 2)).await;
    // A node without parcels refuses the request like any other plain text.
    let port = TestPort::open(with_certificates(&ca, 1)).await;
    fetch_parcel(port.address, &[4; 16]).await.expect_err("no answer");
}

#[test]
fn unusable_credentials_name_the_reason() {
    let ca = TestCa::new(CLUSTER);
    let make = |identity: &str, authorities: &str| {
        PeerCredentials::new(CLUSTER, 1, identity.as_bytes(), authorities.as_bytes())
            .expect_err("not usable")
    };
    let good = ca.issue(1);
    let trusted = ca.pem();
    let (key, certificate) = good.split_at(good.find("-----BEGIN CERT").expect("a certificate"));
    assert!(matches!(make(key, &trusted), CredentialsError::NoCertificate));
    assert!(matches!(make(certificate, &trusted), CredentialsError::NoKey));
    assert!(matches!(make(&good, ""), CredentialsError::NoCa));
    assert!(matches!(make(&ca.issue(2), &trusted), CredentialsError::OtherNode { .. }));
    let other_cluster = TestCa::new(Guid([8; 16]));
    assert!(matches!(
        make(&other_cluster.issue(1), &other_cluster.pem()),
        CredentialsError::OtherNode { .. }
    ));
    let foreign = TestCa::new(CLUSTER).pem();
    assert!(matches!(make(&good, &foreign), CredentialsError::NotTrusted(_)));
    let expired = make(&ca.issue_until(1, 2001), &trusted);
    assert!(matches!(&expired, CredentialsError::NotTrusted(reason) if reason.contains("expired")));
    let other_key = ca.issue(1);
    let mixed = other_key[..other_key.find("-----BEGIN CERT").unwrap()].to_owned() + certificate;
    assert!(matches!(make(&mixed, &trusted), CredentialsError::Unusable(_)));
}
