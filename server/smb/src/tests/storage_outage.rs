//! Storage that stalls, on all nodes or on one, and mounts that die.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_cluster::command::{Command, ShareSettings, VolumeTrouble, VolumeTroubleKind};
use holdfast_cluster::outcome::Outcome;
use holdfast_node::Node;
use holdfast_node::opens::gate::{Io, Permit};
use holdfast_node::ports::{Cluster, PeerReply, PeerRequest, Vfs};
use holdfast_node::tasks::storage_monitor::{self, Comparison};
use holdfast_node::testing::{self, LocalCluster};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::DurableHandleFlags;
use holdfast_proto::msg::{CloseRequest, CreateRequest, FileId, Response, WriteRequest};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{CreateOptions, FileTime, NodeId, OplockLevel, VolumeId};
use holdfast_vfs::memory::{Apply, Immediate, MemoryVolume, Submitted, World};
use holdfast_vfs::{ProbeDepth, VfsError};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::tests::hung::persistent;
use crate::tests::stream::write;
use crate::wire_client::WireClient;

const VOLUME: VolumeId = VolumeId(1);
const OTHER: NodeId = NodeId(2);

#[derive(Default)]
struct FailingStorage {
    world: Immediate,
    error: Mutex<Option<VfsError>>,
}

impl World for FailingStorage {
    fn now(&self) -> FileTime {
        self.world.now()
    }

    fn submit(&self, operation: &Submitted, apply: Apply) -> BoxFuture<'static, ()> {
        self.world.submit(operation, apply)
    }

    fn fault(&self, _operation: &Submitted) -> Option<VfsError> {
        self.error.lock().clone()
    }
}

/// A node with some volumes, another node, and a client. The test takes the steps of the storage monitor.
struct Scene {
    node: Arc<Node>,
    cluster: Arc<LocalCluster>,
    storage: Arc<FailingStorage>,
    comparison: Comparison,
    client: WireClient,
}

impl Scene {
    async fn new(volumes: u64) -> Scene {
        let storage = Arc::<FailingStorage>::default();
        let volume = |id| {
            let volume = MemoryVolume::in_world(VolumeId(id), 1 << 30, storage.clone());
            (VolumeId(id), Arc::new(volume) as Arc<dyn Vfs>)
        };
        let (node, cluster) = testing::node(BTreeMap::from_iter((1..=volumes).map(volume)));
        cluster.join(OTHER);
        let client = WireClient::on_share(&node, "data").await;
        Scene { node, cluster, storage, comparison: Comparison::default(), client }
    }

    async fn open(&mut self, request: CreateRequest) -> FileId {
        let (header, response) = self.client.call(request).await;
        let Response::Create(created) = response else { panic!("{:?}", header.status) };
        created.file_id
    }

    /// Begins a write that the storage does not finish, and returns the barrier that has to wait for it.
    async fn hanging_write(&mut self) -> (Permit, PeerRequest) {
        self.open(persistent()).await;
        let session = self.node.sessions.get(self.client.session).expect("a session");
        let open = session.file_opens().pop().expect("an open");
        let permit = self.node.gate.enter(open.open, open.file, &Io::Write(0..1)).await;
        (permit.expect("entered"), PeerRequest::Barrier { file: open.file, index: 0 })
    }

    async fn probe(&self, error: Option<VfsError>) {
        *self.storage.error.lock() = error;
        storage_monitor::probe(&self.node, &*self.node.volumes[&VOLUME], ProbeDepth::Write).await;
    }

    async fn kill_mount(&self) {
        self.probe(Some(VfsError::Io { operation: "probe", reason: "dead".to_owned() })).await;
        *self.storage.error.lock() = Some(VfsError::Unavailable);
    }

    async fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            testing::move_clocks(Duration::from_secs(1));
            storage_monitor::report(&self.node).await;
            self.comparison.review(&self.node);
        }
    }

    fn other_reports(&self, kind: Option<VolumeTroubleKind>) {
        let trouble = kind.map(|kind| VolumeTrouble { volume: VOLUME, kind, why: String::new() });
        let report = Command::ReportVolumes { troubles: Vec::from_iter(trouble) };
        assert_eq!(self.cluster.apply_for(OTHER, report), Outcome::Done);
    }

    fn logged(&self) -> Vec<VolumeTroubleKind> {
        let state = self.cluster.state();
        let record = state.node(self.cluster.life().node).expect("it has joined");
        record.volume_troubles.iter().map(|trouble| trouble.kind).collect()
    }

    /// This node's reply to another one. None if it is silent.
    async fn reply(&self, request: &PeerRequest) -> Option<PeerReply> {
        let me = self.cluster.life().node;
        self.cluster.ask(me, request.clone(), Duration::from_secs(1)).await.ok()
    }

    async fn session_ended(&self) {
        while self.node.sessions.get(self.client.session).is_some() {
            sleep(Duration::from_millis(1)).await;
        }
    }
}

#[tokio::test]
async fn a_stall_on_all_nodes_costs_no_node_and_no_client() {
    let mut scene = Scene::new(1).await;
    let (permit, barrier) = scene.hanging_write().await;
    scene.probe(Some(VfsError::Unavailable)).await;
    scene.pass(6).await;
    scene.other_reports(Some(VolumeTroubleKind::Stalled));
    scene.pass(600).await;
    assert_eq!(scene.logged(), [VolumeTroubleKind::Stalled]);
    assert_eq!(scene.reply(&barrier).await, Some(PeerReply::NotNow));

    // The other node gets its answers a little earlier, and the call ends a little after the probe.
    scene.other_reports(None);
    scene.pass(8).await;
    assert!(!scene.node.turns_clients_away());
    scene.probe(None).await;
    scene.pass(8).await;
    assert_eq!(scene.reply(&barrier).await, Some(PeerReply::NotNow));
    drop(permit);
    assert_eq!(scene.reply(&barrier).await, Some(PeerReply::Done));
    assert_eq!(scene.logged(), []);
    assert_eq!(scene.cluster.reported(), []);
}

#[tokio::test]
async fn a_node_that_alone_is_stalled_gives_its_clients_up_until_it_recovers() {
    let mut scene = Scene::new(1).await;
    let (_permit, barrier) = scene.hanging_write().await;
    scene.probe(Some(VfsError::Unavailable)).await;
    scene.pass(14).await;
    assert!(scene.node.turns_clients_away() && scene.node.witness.leaves(&scene.node));
    assert_eq!(scene.reply(&barrier).await, None, "a node that waits has it fenced");
    scene.cluster.node_lease().lapse(scene.node.clock.boot());
    scene.pass(1).await;
    assert!(scene.node.turns_clients_away(), "it is suspected, and still stalled");
    scene.probe(None).await;
    scene.pass(1).await;
    assert!(!scene.node.turns_clients_away());
    assert_eq!(scene.node.storage.lost().now_or_never(), None);
}

#[tokio::test]
async fn a_node_falls_silent_when_a_call_hangs_on_storage_that_answers() {
    let mut scene = Scene::new(1).await;
    let (_permit, barrier) = scene.hanging_write().await;
    scene.pass(179).await;
    assert_eq!(scene.reply(&barrier).await, Some(PeerReply::NotNow));
    scene.pass(1).await;
    assert_eq!(scene.reply(&barrier).await, None);
}

#[tokio::test]
async fn a_stalled_node_is_reported_only_by_a_healthy_one_that_waits() {
    let mut scene = Scene::new(1).await;
    scene.other_reports(Some(VolumeTroubleKind::Stalled));
    scene.pass(60).await;
    assert_eq!(scene.cluster.reported(), [], "nothing waits");
    let _write = scene.hanging_write().await;
    scene.probe(Some(VfsError::Unavailable)).await;
    scene.pass(60).await;
    assert_eq!(scene.cluster.reported(), [], "this node does no better");
    scene.probe(None).await;
    scene.pass(15).await;
    assert_eq!(scene.cluster.reported(), [], "the other one may be about to recover");
    scene.pass(1).await;
    assert_eq!(Vec::from_iter(scene.cluster.reported().iter().map(|life| life.node)), [OTHER]);
}

#[tokio::test]
async fn a_persistent_open_outlives_the_mount_that_failed_its_write() {
    let mut scene = Scene::new(1).await;
    let file_id = scene.open(persistent()).await;
    assert_eq!(write(&mut scene.client, file_id, 0, b"stable").await, NtStatus::SUCCESS);
    *scene.storage.error.lock() = Some(VfsError::Unavailable);
    let request = WriteRequest { file_id, data: "lost".into(), ..Default::default() };
    let header = scene.client.header(Opcode::WRITE);
    scene.client.send(vec![(header, request.into())]).await;
    assert!(scene.client.receive().await.is_none(), "the client gets no error");
    scene.kill_mount().await;
    scene.session_ended().await;
    let state = scene.cluster.state();
    assert_eq!(Vec::from_iter(state.opens().map(|(_, open)| open.is_disconnected())), [true]);
    assert_eq!(scene.node.storage.lost().now_or_never(), Some(()));
}

#[tokio::test]
async fn a_close_whose_deletion_dies_with_the_mount_gets_no_response() {
    let mut scene = Scene::new(1).await;
    let create_options = CreateOptions::DELETE_ON_CLOSE;
    let file_id = scene.open(CreateRequest { create_options, ..persistent() }).await;
    scene.kill_mount().await;
    let header = scene.client.header(Opcode::CLOSE);
    let request = CloseRequest { file_id, ..Default::default() };
    scene.client.send(vec![(header, request.into())]).await;
    assert!(scene.client.receive().await.is_none());
    assert_eq!(scene.cluster.state().duties().count(), 1, "another node deletes the file");
}

#[tokio::test]
async fn a_durable_open_ends_with_its_mount_only_if_writes_may_be_lost() {
    for (writes, opens_left) in [(false, 1), (true, 0)] {
        let mut scene = Scene::new(1).await;
        let settings =
            ShareSettings { name: "plain".to_owned(), volume: VOLUME, ..ShareSettings::default() };
        scene.cluster.apply(Command::PutShare { settings, replace: false });
        assert_eq!(scene.client.tree_connect("plain").await, NtStatus::SUCCESS);
        let mut request =
            CreateRequest { requested_oplock_level: OplockLevel::BATCH, ..persistent() };
        request.contexts.durable_request_v2.as_mut().expect("durable").flags =
            DurableHandleFlags::NONE;
        let file_id = scene.open(request).await;
        if writes {
            assert_eq!(write(&mut scene.client, file_id, 0, b"cached").await, NtStatus::SUCCESS);
        }
        scene.kill_mount().await;
        scene.pass(1).await;
        scene.session_ended().await;
        assert_eq!(scene.cluster.state().open_count(), opens_left);
    }
}

#[tokio::test]
async fn a_node_with_a_dead_mount_serves_its_other_volume_until_another_node_has_both() {
    let mut scene = Scene::new(2).await;
    scene.other_reports(Some(VolumeTroubleKind::Missing));
    scene.kill_mount().await;
    scene.pass(60).await;
    assert_eq!(scene.logged(), [VolumeTroubleKind::Missing]);
    assert!(!scene.node.turns_clients_away());
    scene.other_reports(None);
    scene.pass(11).await;
    assert_eq!(scene.node.storage.lost().now_or_never(), Some(()));
}

#[tokio::test]
async fn a_withheld_volume_is_served_to_no_client() {
    let mut scene = Scene::new(2).await;
    scene.node.storage.withhold(VOLUME, Some("it is not coherent".to_owned()));
    scene.pass(60).await;
    scene.session_ended().await;
    assert_eq!(scene.logged(), [VolumeTroubleKind::Withheld]);
    let mut client = WireClient::logged_on(&scene.node).await;
    assert_eq!(client.tree_connect("data").await, NtStatus::SHARE_UNAVAILABLE);
    scene.node.storage.withhold(VOLUME, None);
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
}
