//! Listeners, and the end of the connections that came through them, over real sockets.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use holdfast_node::limits;
use holdfast_node::ports::Cluster;
use holdfast_node::service;
use holdfast_node::testing;
use holdfast_node::testing::SingleNodeCluster;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::{DurableHandleFlags, DurableHandleRequestV2, ImpersonationLevel};
use holdfast_proto::msg::{CreateContexts, CreateRequest};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, FileAttributes, Guid, OplockLevel, ShareAccess,
    VolumeId,
};
use holdfast_vfs::memory::MemoryVolume;
use rustix::net::sockopt;
use tokio::io::AsyncReadExt;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::*;
use crate::wire_client::WireClient;

const TIMEOUT: Duration = Duration::from_secs(5);

struct ListenerFixture {
    node: Arc<Node>,
    cluster: Arc<SingleNodeCluster>,
    address: SocketAddr,
    listener: JoinHandle<()>,
    stop: Arc<OnceSignal>,
}

impl ListenerFixture {
    fn start() -> ListenerFixture {
        // The port is free again at once. No other program takes it in between, or the test fails
        // with a clear message.
        ListenerFixture::start_at(
            std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap(),
        )
    }

    fn start_at(address: SocketAddr) -> ListenerFixture {
        let (node, cluster) = testing::node(BTreeMap::from([(
            VolumeId(1),
            Arc::new(MemoryVolume::new(VolumeId(1))) as Arc<dyn holdfast_node::ports::Vfs>,
        )]));
        let stop = Arc::<OnceSignal>::default();
        let listener = tokio::spawn(SmbListener::new(node.clone(), address, stop.clone()).run());
        ListenerFixture { node, cluster, address, listener, stop }
    }

    async fn connect(&self) -> TcpStream {
        let connected = async {
            loop {
                if let Ok(stream) = TcpStream::connect(self.address).await {
                    return stream;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TIMEOUT, connected).await.expect("it listens")
    }

    async fn refuses(&self) -> bool {
        matches!(
            TcpStream::connect(self.address).await,
            Err(error) if error.kind() == ErrorKind::ConnectionRefused
        )
    }

    fn lease(&self) -> &holdfast_node::ports::NodeLease {
        self.node.cluster.node_lease()
    }
}

#[track_caller]
fn assert_end_of_stream(read: std::io::Result<usize>) {
    match read {
        Ok(0) => {}
        Err(error) if error.kind() == ErrorKind::ConnectionReset => {}
        other => panic!("the connection was not closed: {other:?}"),
    }
}

async fn expect_closed(mut stream: TcpStream) {
    assert_end_of_stream(
        timeout(TIMEOUT, stream.read(&mut [0; 16])).await.expect("the node closes it"),
    );
}

#[tokio::test]
async fn without_a_quorum_clients_are_refused_and_disconnected() {
    let served = ListenerFixture::start();
    let client = served.connect().await;
    served.lease().set_connected(false);
    expect_closed(client).await;
    assert!(served.refuses().await, "clients are to try elsewhere, fast");
    served.lease().set_connected(true);
    drop(served.connect().await);
    served.stop.raise();
    timeout(TIMEOUT, served.listener).await.expect("it ends").unwrap();
}

#[tokio::test]
async fn the_reason_why_a_node_cannot_listen_is_reported_until_it_can() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let served = ListenerFixture::start_at(taken.local_addr().unwrap());
    let trouble = || served.node.service.listen_error();
    let reported = async {
        while trouble().is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, reported).await.expect("it says what is in the way");
    assert!(trouble().unwrap().starts_with(&format!("{}: ", served.address)));
    drop(taken);
    drop(served.connect().await);
    assert_eq!(trouble(), None);
}

#[test]
fn the_same_listen_error_is_reported_once() {
    let service = service::ServiceState::default();
    let address: SocketAddr = "0.0.0.0:445".parse().unwrap();
    assert!(service.record_listen_error(address, "denied"));
    assert!(!service.record_listen_error(address, "denied"));
    assert!(service.record_listen_error(address, "in use"));
    assert_eq!(service.listen_error().as_deref(), Some("0.0.0.0:445: in use"));
    service.clear_listen_error(address);
    assert_eq!(service.listen_error(), None);
    let denied = explain_bind_error(&io::Error::from(ErrorKind::PermissionDenied));
    assert!(denied.contains("CAP_NET_BIND_SERVICE"), "{denied}");
}

#[tokio::test]
async fn a_fenced_node_never_listens_again() {
    let served = ListenerFixture::start();
    let client = served.connect().await;
    served.lease().set_fenced();
    expect_closed(client).await;
    assert!(served.refuses().await);
    let ListenerFixture { listener, .. } = served;
    timeout(TIMEOUT, listener).await.expect("it ends for good").unwrap();
}

#[tokio::test]
async fn a_drained_node_releases_its_sessions_and_can_resume() {
    let served = ListenerFixture::start();
    let idle = served.connect().await;
    let mut client = WireClient::on_share(&served.node, "data").await;
    let durable = DurableHandleRequestV2 {
        timeout: 0,
        flags: DurableHandleFlags::PERSISTENT,
        create_guid: Guid([9; 16]),
    };
    let request = CreateRequest {
        security_flags: 0,
        requested_oplock_level: OplockLevel::NONE,
        impersonation_level: ImpersonationLevel::IMPERSONATION,
        desired_access: AccessMask::FILE_ALL,
        file_attributes: FileAttributes::NONE,
        share_access: ShareAccess::NONE,
        create_disposition: CreateDisposition::OPEN_IF,
        create_options: CreateOptions::NONE,
        name: "lasting".to_owned(),
        contexts: CreateContexts { durable_request_v2: Some(durable), ..Default::default() },
    };
    assert_eq!(client.call(request).await.0.status, NtStatus::SUCCESS);

    assert!(service::withdraw(&served.node, TIMEOUT).await);
    expect_closed(idle).await;
    assert!(client.receive().await.is_none(), "the connection is closed");
    assert!(served.refuses().await);
    let state = served.cluster.state();
    assert_eq!(state.sessions().count(), 0);
    let open = state.opens().next().expect("the persistent open waits for its client").1;
    assert!(open.is_disconnected());
    assert!(service::withdraw(&served.node, TIMEOUT).await, "again changes nothing");

    served.node.service.resume();
    drop(served.connect().await);
}

#[tokio::test]
async fn a_withdrawal_waits_until_the_log_has_the_end_of_every_session() {
    let served = ListenerFixture::start();
    drop(served.connect().await);
    let client = WireClient::on_share(&served.node, "data").await;
    served.cluster.set_leaderless(true);
    assert!(!service::withdraw(&served.node, Duration::from_millis(300)).await);
    served.cluster.set_leaderless(false);
    assert!(service::withdraw(&served.node, TIMEOUT).await);
    assert_eq!(served.cluster.state().sessions().count(), 0);
    drop(client);
}

#[tokio::test]
async fn clients_that_vanish_are_noticed_by_the_kernel() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connecting = TcpStream::connect(listener.local_addr().unwrap());
    let (accepted, _client) = tokio::join!(listener.accept(), connecting);
    let (stream, _) = accepted.unwrap();
    set_socket_options(&stream).unwrap();
    let expected = limits::TCP_USER_TIMEOUT;
    assert_eq!(expected, Duration::from_secs(20));
    assert_eq!(sockopt::tcp_user_timeout(&stream).unwrap() as u128, expected.as_millis());
    assert!(sockopt::socket_keepalive(&stream).unwrap());
    let idle = sockopt::tcp_keepidle(&stream).unwrap();
    let interval = sockopt::tcp_keepintvl(&stream).unwrap();
    assert!(idle + 4 * interval < expected, "the fifth probe goes out before the time is over");
    assert!(stream.nodelay().unwrap());
}
