//! A run on a cluster that serves others, too: one node in memory, with its admin service.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::OnceLock;

use holdfast_admin::monitoring::LogTimes;
use holdfast_admin::{AdminService, BeforeJoin, Membership, NodeView, VolumesView, serve};
use holdfast_cluster::handle::Cluster as _;
use holdfast_cluster::members::Member;
use holdfast_host::certificates::Validity;
use holdfast_host::fence::FenceLog;
use holdfast_node::Node;
use holdfast_node::doctor::network::PathLimits;
use holdfast_node::faults::{FaultPort, FencedNode, NodeFault};
use holdfast_node::testing::{LocalCluster, node};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::{CreateRequest, Response};
use holdfast_proto::types::{AccessMask, CreateDisposition, SessionId, ShareAccess, VolumeId};
use holdfast_smb::wire_client::WireClient;
use holdfast_vfs::Vfs;
use holdfast_vfs::local::LocalVolume;
use tempfile::TempDir;

use super::*;

/// A node that leads and serves.
struct Leader;

#[async_trait]
impl NodeView for Leader {
    async fn leader(&self) -> Option<NodeId> {
        Some(NodeId(1))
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

    async fn unreached(&self) -> Vec<(Member, String)> {
        Vec::new()
    }

    fn certificates(&self) -> Option<Validity> {
        None
    }
}

/// Volume 1 at this path.
struct OneVolume(PathBuf);

#[async_trait]
impl VolumesView for OneVolume {
    fn are_found(&self) -> bool {
        true
    }

    fn troubles(&self) -> Vec<(VolumeId, String)> {
        Vec::new()
    }

    fn paths(&self) -> BTreeMap<VolumeId, PathBuf> {
        BTreeMap::from([(VolumeId(1), self.0.clone())])
    }

    async fn adopt(&self, _volume: VolumeId) -> Result<(), String> {
        Err("it belongs to the cluster".to_owned())
    }
}

/// A process to which no fault ever happens.
struct Indestructible;

impl FaultPort for Indestructible {
    fn begin(&self, _fault: NodeFault) -> Result<(), String> {
        Err("it is a test".to_owned())
    }

    fn fenced(&self) -> Vec<FencedNode> {
        Vec::new()
    }
}

struct Running {
    node: Arc<Node>,
    cluster: Arc<LocalCluster>,
    scratch: TempDir,
}

impl Running {
    fn start() -> Running {
        let scratch = TempDir::new().unwrap();
        let volume = scratch.path().join("volume");
        fs::create_dir(&volume).unwrap();
        fs::create_dir(scratch.path().join("node")).unwrap();
        let opened: Arc<dyn Vfs> = Arc::new(LocalVolume::open(&volume, VolumeId(1)).unwrap());
        let (node, cluster) = node(BTreeMap::from([(VolumeId(1), opened)]));
        let second = Duration::from_secs(1);
        let membership = Arc::<OnceLock<Membership>>::default();
        let joined = Membership {
            cluster: cluster.clone(),
            view: Arc::new(Leader),
            node: node.clone(),
            path_limits: PathLimits { heartbeat: second, election: second, lease: second },
            log_times: LogTimes::default(),
        };
        assert!(membership.set(joined).is_ok());
        let service = AdminService::new(
            NodeId(1),
            membership,
            Arc::<FenceLog>::default(),
            BTreeSet::from([VolumeId(1)]),
            false,
            Arc::new(OneVolume(volume)),
            BeforeJoin::default(),
        );
        let running = Running { node, cluster, scratch };
        let folder = running.folder();
        tokio::spawn(
            async move { serve(&folder, Arc::new(service), std::future::pending()).await },
        );
        running
    }

    fn folder(&self) -> NodeFolder {
        NodeFolder::at(self.scratch.path().join("node"))
    }

    async fn find(&self) -> Result<RunningCluster, Error> {
        // The admin service begins to listen in a task of its own.
        while !self.scratch.path().join("node/admin.sock").exists() {
            tokio::task::yield_now().await;
        }
        RunningCluster::find(self.folder(), &Arc::new(Timeline::new())).await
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
    let running = Running::start();
    let before = running.content();
    let refused = running.find().await.err().expect("a refusal").to_string();
    for told in ["node 1 (one): its configuration does not", "[testing]\n  allow_faults = true"] {
        assert!(refused.contains(told), "{refused}");
    }
    assert_eq!(running.content(), before);
}

#[tokio::test]
async fn only_files_of_the_run_are_closed_and_removed() {
    let running = Running::start();
    running.node.allow_faults(Arc::new(Indestructible));
    let _other = running.open("alice", "secret", "data").await;
    let before = running.content();
    let found = running.find().await.unwrap();
    assert_eq!(running.content(), before, "finding a cluster creates nothing");

    found.ready().await.unwrap();
    let folder = found.share().empty().await.unwrap();
    let Settled { share, user, password } = &found.cluster().access;
    let _own = running.open(user, password.as_ref().unwrap(), share).await;
    assert!(folder.join("plan.txt").exists());
    let mut stranger = WireClient::logged_on(&running.node).await;
    assert_eq!(stranger.tree_connect(share).await, NtStatus::ACCESS_DENIED);
    assert_eq!(running.cluster.state().opens().count(), 2);
    found.cluster().close_files().await;
    assert_eq!(running.cluster.state().opens().count(), 1, "the file of the other client");
    let next = found.share().empty().await.unwrap();
    assert!(next != folder && !folder.exists() && next.exists());

    found.remove_made().await.unwrap();
    assert_eq!(running.content(), before);
}
