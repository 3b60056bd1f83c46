//! A run on a cluster that serves others, too: one node in memory, with its admin service.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::OnceLock;

use holdfast_admin::monitoring::LogMetrics;
use holdfast_admin::{
    AdminService, AdoptError, JoinedNode, LatestMaintenanceReport, NodeView, PreJoinState,
    VolumesView, serve,
};
use holdfast_cluster::handle::Cluster as _;
use holdfast_cluster::members::MemberInfo;
use holdfast_cluster::peer::PeerReply;
use holdfast_doctor::network::PathLimits;
use holdfast_doctor::testing::node;
use holdfast_host::certificates::CertificateExpiry;
use holdfast_host::fence::FenceHistory;
use holdfast_node::Node;
use holdfast_node::faults::{FencedNode, NodeFault, NodeFaultInjector};
use holdfast_node::testing::SingleNodeCluster;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::{CreateRequest, Response};
use holdfast_proto::types::{AccessMask, CreateDisposition, SessionId, ShareAccess, VolumeId};
use holdfast_smb::wire_client::WireClient;
use holdfast_vfs::Vfs;
use holdfast_vfs::local::LocalVolume;
use tempfile::TempDir;

use super::*;

/// A node that leads and serves.
struct LeaderView;

#[async_trait]
impl NodeView for LeaderView {
    async fn leader(&self) -> Option<NodeId> {
        Some(NodeId(1))
    }

    fn raft_term(&self) -> u64 {
        1
    }

    fn log_trouble(&self) -> Option<String> {
        None
    }

    fn listen_trouble(&self) -> Option<String> {
        None
    }

    fn is_arbiter(&self) -> bool {
        false
    }

    fn is_serving(&self) -> bool {
        true
    }

    fn is_withdrawn(&self) -> bool {
        false
    }

    fn refused_nodes(&self) -> Vec<NodeId> {
        Vec::new()
    }

    async fn unreachable_members(&self) -> Vec<(MemberInfo, String)> {
        Vec::new()
    }

    async fn examine_member(
        &self,
        _: NodeId,
        _: Vec<u8>,
        _: Duration,
    ) -> Result<(PeerReply, Option<u32>), String> {
        Err("it is not a member".to_owned())
    }

    fn connected_address(&self, _: NodeId) -> Option<std::net::SocketAddr> {
        None
    }

    fn certificate_validity(&self) -> Option<CertificateExpiry> {
        None
    }
}

/// Volume 1 at this path.
struct OneVolume(PathBuf);

#[async_trait]
impl VolumesView for OneVolume {
    fn are_all_found(&self) -> bool {
        true
    }

    fn troubles(&self) -> Vec<(VolumeId, String)> {
        Vec::new()
    }

    fn paths(&self) -> BTreeMap<VolumeId, PathBuf> {
        BTreeMap::from([(VolumeId(1), self.0.clone())])
    }

    async fn adopt(&self, volume: VolumeId, _: bool) -> Result<(), AdoptError> {
        Err(AdoptError::NotConfigured(volume))
    }
}

/// A fault port that refuses every fault.
struct NoFaults;

impl NodeFaultInjector for NoFaults {
    fn inject(&self, _fault: NodeFault) -> std::io::Result<()> {
        Err(std::io::Error::other("it is a test"))
    }

    fn fenced_nodes(&self) -> Vec<FencedNode> {
        Vec::new()
    }
}

struct TestNode {
    node: Arc<Node>,
    cluster: Arc<SingleNodeCluster>,
    scratch: TempDir,
}

impl TestNode {
    fn start() -> TestNode {
        let scratch = TempDir::new().unwrap();
        let volume = scratch.path().join("volume");
        fs::create_dir(&volume).unwrap();
        fs::create_dir(scratch.path().join("node")).unwrap();
        let opened: Arc<dyn Vfs> = Arc::new(LocalVolume::open(&volume, VolumeId(1)).unwrap());
        let (node, cluster) = node(BTreeMap::from([(VolumeId(1), opened)]));
        let second = Duration::from_secs(1);
        let joined_slot = Arc::<OnceLock<JoinedNode>>::default();
        let joined = JoinedNode {
            cluster: cluster.clone(),
            view: Arc::new(LeaderView),
            node: node.clone(),
            path_limits: PathLimits { heartbeat: second, election: second, lease: second },
            log_metrics: LogMetrics::default(),
            contacts: Default::default(),
            canary: Arc::default(),
            http_troubles: Default::default(),
            jobs: Default::default(),
            limits: Default::default(),
            volume_paths: Default::default(),
            volumes_with_named_snapshots: Default::default(),
            maintenance: LatestMaintenanceReport::load(scratch.path().join("report")),
        };
        assert!(joined_slot.set(joined).is_ok());
        let service = AdminService::new(
            NodeId(1),
            joined_slot,
            Arc::<FenceHistory>::default(),
            BTreeSet::from([VolumeId(1)]),
            false,
            Arc::new(OneVolume(volume)),
            PreJoinState::default(),
        );
        let test_node = TestNode { node, cluster, scratch };
        let directory = test_node.directory();
        tokio::spawn(
            async move { serve(&directory, Arc::new(service), std::future::pending()).await },
        );
        test_node
    }

    fn directory(&self) -> DataDirectory {
        DataDirectory::at(self.scratch.path().join("node"))
    }

    async fn find(&self) -> anyhow::Result<RunningCluster> {
        // The admin service begins to listen in a task of its own.
        while !self.scratch.path().join("node/admin.sock").exists() {
            tokio::task::yield_now().await;
        }
        RunningCluster::find(self.directory(), &Arc::new(RoundTimeline::new()), ClusterUse::Chaos)
            .await
    }

    /// Shares, users, open files, and what the volume contains.
    fn content(&self) -> (Vec<String>, Vec<String>, usize, usize) {
        let state = self.cluster.state();
        let shares = state.shares().map(|share| share.settings.name.clone()).collect();
        let users = state.users().map(|user| user.settings.name.clone()).collect();
        let names = fs::read_dir(self.scratch.path().join("volume")).unwrap();
        (shares, users, state.opens().count(), names.count())
    }

    async fn open(&self, user: &str, password: &str, share: &str) -> WireClient {
        let mut client = WireClient::connect(&self.node);
        client.negotiate().await;
        assert_eq!(client.log_on(user, password, SessionId(0)).await, NtStatus::SUCCESS);
        assert_eq!(client.tree_connect(share).await, NtStatus::SUCCESS);
        let request = CreateRequest {
            desired_access: AccessMask::FILE_ALL,
            share_access: ShareAccess(7),
            create_disposition: CreateDisposition::OPEN_IF,
            name: "plan.txt".to_owned(),
            ..CreateRequest::default()
        };
        let (header, response) = client.call(request).await;
        assert!(matches!(response, Response::Create(_)), "{:?}", header.status);
        client
    }
}

#[tokio::test]
async fn a_cluster_that_allows_no_faults_is_refused_and_stays_as_it_is() {
    let test_node = TestNode::start();
    let before = test_node.content();
    let refused = test_node.find().await.err().expect("a refusal").to_string();
    for expected in ["node 1 (one): its configuration does not", "[testing]\n  allow_faults = true"]
    {
        assert!(refused.contains(expected), "{refused}");
    }
    assert_eq!(test_node.content(), before);
}

#[tokio::test]
async fn only_files_of_the_run_are_closed_and_removed() {
    let test_node = TestNode::start();
    test_node.node.allow_faults(Arc::new(NoFaults));
    let _other = test_node.open("alice", "secret", "data").await;
    let before = test_node.content();
    let found = test_node.find().await.unwrap();
    assert_eq!(test_node.content(), before, "finding a cluster creates nothing");

    found.prepare().await.unwrap();
    let directory = found.share().reset().await.unwrap();
    let ShareLogin { share, user, password } = &found.injector().login;
    let _own = test_node.open(user, password.as_ref().unwrap(), share).await;
    assert!(directory.join("plan.txt").exists());
    let mut other_user = WireClient::logged_on(&test_node.node).await;
    assert_eq!(other_user.tree_connect(share).await, NtStatus::ACCESS_DENIED);
    assert_eq!(test_node.cluster.state().opens().count(), 2);
    found.injector().close_files().await;
    assert_eq!(test_node.cluster.state().opens().count(), 1, "the file of the other client");
    let next = found.share().reset().await.unwrap();
    assert!(next != directory && !directory.exists() && next.exists());

    found.remove_test_resources().await.unwrap();
    assert_eq!(test_node.content(), before);
}
