//! Admission, resets and certificates, as quinn's client sees them over loopback.

use std::collections::BTreeMap;
use std::net::UdpSocket;

use holdfast_cluster::clock::HostClock;
use holdfast_host::random::HostRandom;
use holdfast_node::{limits, service, testing};
use holdfast_system::files::write_atomically;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, ConnectionError, Endpoint, TransportErrorCode};
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use rustls::pki_types::CertificateDer;
use tempfile::TempDir;

use super::*;
use crate::transport::SmbListener;

const TIMEOUT: Duration = Duration::from_secs(10);
const SERVER_NAME: &str = "files.example";

fn loopback() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

fn write(path: &Path, text: &str) {
    write_atomically(path, text.as_bytes(), 0o600).unwrap();
}

/// The files that `[quic]` names.
struct SiteFiles {
    directory: TempDir,
    settings: QuicSettings,
}

impl SiteFiles {
    fn new() -> SiteFiles {
        let directory = TempDir::new().unwrap();
        let settings = QuicSettings {
            listen: vec![loopback()],
            certificate: directory.path().join("certificate"),
            key: directory.path().join("key"),
            reset_key: directory.path().join("reset"),
            named_pipes: false,
        };
        write(&settings.reset_key, "0123456789abcdef0123456789abcdef\n");
        SiteFiles { directory, settings }
    }

    /// Replaces certificate and key by ones that expire when `year` begins.
    fn issue(&self, year: i32) -> CertificateDer<'static> {
        let mut params = CertificateParams::new([SERVER_NAME.to_owned()]).unwrap();
        params.not_after = date_time_ymd(year, 1, 1);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        write(&self.settings.certificate, &certificate.pem());
        write(&self.settings.key, &key.serialize_pem());
        certificate.der().clone()
    }

    fn start(&self) -> Result<QuicService, QuicError> {
        let directory = self.directory.path();
        QuicService::start(
            &self.settings,
            NodeId(1),
            directory,
            Arc::new(HostClock),
            Arc::new(HostRandom),
        )
    }

    #[track_caller]
    fn assert_refused(&self, setting: &str, remedy: &str) {
        let error = self.start().err().expect("an error").to_string();
        assert!(error.starts_with(setting) && error.contains(remedy), "{error}");
    }
}

struct QuicFixture {
    files: SiteFiles,
    trusted: CertificateDer<'static>,
    service: QuicService,
    node: Arc<Node>,
    address: SocketAddr,
}

impl QuicFixture {
    async fn start() -> QuicFixture {
        let files = SiteFiles::new();
        let trusted = files.issue(3000);
        let service = files.start().unwrap();
        let (node, _) = testing::node(BTreeMap::new());
        service.serve(node.clone());
        tokio::spawn(SmbListener::new(node.clone(), loopback(), Arc::default()).run());
        service::wait_until_listening(&node).await;
        let address = service.listeners[0].address;
        QuicFixture { files, trusted, service, node, address }
    }

    async fn connect(&self) -> Result<quinn::Connection, ConnectionError> {
        self.connect_for(connection::ALPN).await
    }

    async fn connect_for(&self, protocol: &[u8]) -> Result<quinn::Connection, ConnectionError> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(self.trusted.clone()).unwrap();
        let mut tls =
            rustls::ClientConfig::builder_with_provider(holdfast_cluster::tls::crypto_provider())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_root_certificates(roots)
                .with_no_client_auth();
        tls.alpn_protocols = vec![protocol.to_vec()];
        let config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
        let endpoint = Endpoint::client(loopback()).unwrap();
        endpoint.connect_with(config, self.address, SERVER_NAME).unwrap().await
    }

    async fn assert_refuses(&self) {
        let error = self.connect().await.unwrap_err();
        let refused = TransportErrorCode::CONNECTION_REFUSED;
        assert!(
            matches!(&error, ConnectionError::ConnectionClosed(it) if it.error_code == refused),
            "{error}"
        );
    }
}

async fn wait_closed(client: &quinn::Connection) -> ConnectionError {
    timeout(TIMEOUT, client.closed()).await.expect("the node ends the connection")
}

#[tokio::test]
async fn a_node_without_a_quorum_or_with_a_fence_disconnects_and_refuses_clients() {
    let served = QuicFixture::start().await;
    let lease = served.node.cluster.node_lease();
    let client = served.connect().await.unwrap();
    lease.set_connected(false);
    wait_closed(&client).await;
    served.assert_refuses().await;

    lease.set_connected(true);
    service::wait_until_listening(&served.node).await;
    let client = served.connect().await.unwrap();
    lease.set_fenced();
    wait_closed(&client).await;
    served.assert_refuses().await;
}

#[tokio::test]
async fn both_transports_share_the_limit_of_connections() {
    let served = QuicFixture::start().await;
    let without_logon = served.connect().await.unwrap();
    for _ in 0..limits::CONNECTIONS_MAX {
        let other = served.node.add_connection("test".to_owned(), None).unwrap();
        other.core(|core| core.set_authenticated());
    }
    wait_closed(&without_logon).await;
    served.assert_refuses().await;
}

#[tokio::test]
async fn other_protocols_are_disconnected() {
    let served = QuicFixture::start().await;
    assert!(served.connect_for(b"h3").await.is_err());
    let client = served.connect().await.unwrap();
    let (mut requests, _responses) = client.open_bi().await.unwrap();
    requests.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
    assert!(matches!(wait_closed(&client).await, ConnectionError::ApplicationClosed(_)));
}

#[tokio::test]
async fn a_reset_made_from_the_path_alone_ends_the_connection() {
    let mut served = QuicFixture::start().await;
    served.address = UdpSocket::bind(loopback()).unwrap().local_addr().unwrap();
    let _holder =
        QuicListener::for_floating_address(&served.service.context, served.address).unwrap();
    let client = served.connect().await.unwrap();
    let path = served.node.connections()[0].path.unwrap();

    let secret = ResetSecret::load(&served.files.settings.reset_key).unwrap();
    let reset = secret.for_floating_address(served.address).reset_packet(path, &HostRandom);
    let next_holder = socket::bind_floating(served.address).unwrap();
    next_holder.send_to(&reset, (path.client, path.client_port)).unwrap();
    assert_eq!(wait_closed(&client).await, ConnectionError::Reset);
}

#[test]
fn tokens_never_change_and_differ_between_clients_addresses_and_nodes() {
    let secret = ResetSecret::load(&SiteFiles::new().settings.reset_key).unwrap();
    let server = "192.0.2.10:443".parse().unwrap();
    let token = |keys: reset::ResetKeys, client: &str| {
        let path = crate::transport::listener::client_path(server, client.parse().unwrap());
        u128::from_be_bytes(*keys.reset_packet(path, &HostRandom).last_chunk().unwrap())
    };
    let client = "192.0.2.99:50000";
    let floating = token(secret.for_floating_address(server), client);
    assert_eq!(floating, 0x35cf_4fcd_9beb_f938_eecc_188b_38b4_0fc2);
    assert_ne!(floating, token(secret.for_floating_address(server), "192.0.2.99:50001"));
    assert_ne!(floating, token(secret.for_floating_address(loopback()), client));
    let fixed = |node| token(secret.for_fixed_address(NodeId(node), server), client);
    assert_ne!(fixed(1), fixed(2));
}

#[tokio::test]
async fn only_a_usable_certificate_replaces_the_one_in_use() {
    let mut served = QuicFixture::start().await;
    let now = HostClock.wall();
    served.files.issue(2001);
    served.service.certificate.reload(now);
    let problem = served.service.problem(now).unwrap();
    assert!(problem.contains("expired on 2001-01-01") && problem.ends_with("stays in use"));
    let earlier = served.connect().await.unwrap();

    served.trusted = served.files.issue(3001);
    served.service.certificate.reload(now);
    assert_eq!(served.service.problem(now), None);
    served.connect().await.unwrap();
    assert_eq!(earlier.close_reason(), None);
}

#[test]
fn the_expiry_of_the_certificate_is_announced() {
    let files = SiteFiles::new();
    files.issue(2030);
    let warning = |year, month, day| {
        let now = Duration::from_secs(date_time_ymd(year, month, day).unix_timestamp() as u64);
        QuicService::check(&files.settings, now).unwrap()
    };
    assert_eq!(warning(2029, 11, 1), None);
    assert!(warning(2029, 12, 15).unwrap().ends_with("it expires on 2030-01-01: renew it"));
    assert!(warning(2030, 1, 2).unwrap().ends_with("it expired on 2030-01-01: renew it"));
}

#[tokio::test]
async fn errors_at_the_start_name_setting_and_remedy() {
    let mut files = SiteFiles::new();
    files.assert_refused("quic.certificate", "No such file");
    files.issue(3000);
    let taken = UdpSocket::bind(loopback()).unwrap();
    files.settings.listen = vec![taken.local_addr().unwrap()];
    files.assert_refused("quic.listen", "in use");
    write(&files.settings.reset_key, "short");
    files.assert_refused("quic.reset_key", "openssl rand");
    write(&files.settings.key, &KeyPair::generate().unwrap().serialize_pem());
    files.assert_refused("quic.key", "does not belong");
    write(&files.settings.key, "text");
    files.assert_refused("quic.key", "openssl pkey");
    write(&files.settings.certificate, "text");
    files.assert_refused("quic.certificate", "openssl x509");
}

#[test]
fn damaged_lines_of_the_saved_clients_are_skipped() {
    let directory = TempDir::new().unwrap();
    let lines = b"\xff\0\n[::1]:443 [::1]:50000\n127.0.0.1:443 127.0";
    std::fs::write(directory.path().join("quic-clients"), lines).unwrap();
    let paths = ClientRegistry::new(directory.path()).read_saved();
    assert_eq!(paths.iter().map(|path| path.client_port).collect::<Vec<_>>(), [50_000]);
}
