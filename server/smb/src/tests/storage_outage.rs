//! Storage that stalls, on all nodes or on one, and mounts that die.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_cluster::command::{
    ClusterCommand, Command, ShareSettings, VolumeTrouble, VolumeTroubleKind,
};
use holdfast_cluster::outcome::Outcome;
use holdfast_node::Node;
use holdfast_node::gate::{IoKind, IoPermit};
use holdfast_node::ports::{Cluster, PeerReply, PeerRequest, Vfs};
use holdfast_node::tasks::storage_monitor::{self, HealthComparison};
use holdfast_node::testing::{self, SingleNodeCluster};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::close::CloseFlags;
use holdfast_proto::msg::create::DurableHandleFlags;
use holdfast_proto::msg::{CloseRequest, CreateRequest, FileId, Response, WriteRequest};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{CreateOptions, FileTime, NodeId, OplockLevel, VolumeId};
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageEnvironment, SubmittedOperation,
};
use holdfast_vfs::{ProbeDepth, VfsError};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::tests::helpers::write;
use crate::tests::hung_storage::persistent_request;
use crate::wire_client::WireClient;

const VOLUME: VolumeId = VolumeId(1);
const OTHER: NodeId = NodeId(2);

#[derive(Default)]
struct FailingStorage {
    world: ImmediateEnvironment,
    error: Mutex<Option<VfsError>>,
}

impl StorageEnvironment for FailingStorage {
    fn now(&self) -> FileTime {
        self.world.now()
    }

    fn submit(&self, operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        self.world.submit(operation, apply)
    }

    fn fault(&self, _operation: &SubmittedOperation) -> Option<VfsError> {
        self.error.lock().clone()
    }
}

/// A node with some volumes, another node, and a client. The test takes the steps of the storage
/// monitor.
struct OutageFixture {
    node: Arc<Node>,
    cluster: Arc<SingleNodeCluster>,
    storage: Arc<FailingStorage>,
    comparison: HealthComparison,
    client: WireClient,
}

impl OutageFixture {
    async fn new(volumes: u64) -> OutageFixture {
        let storage = Arc::<FailingStorage>::default();
        let volume = |id| {
            let volume = MemoryVolume::with_environment(VolumeId(id), 1 << 30, storage.clone());
            (VolumeId(id), Arc::new(volume) as Arc<dyn Vfs>)
        };
        let (node, cluster) = testing::node(BTreeMap::from_iter((1..=volumes).map(volume)));
        cluster.join(OTHER);
        let client = WireClient::on_share(&node, "data").await;
        OutageFixture { node, cluster, storage, comparison: HealthComparison::default(), client }
    }

    async fn open(&mut self, request: CreateRequest) -> FileId {
        let (header, response) = self.client.call(request).await;
        let Response::Create(created) = response else { panic!("{:?}", header.status) };
        created.file_id
    }

    /// Begins a write that the storage does not finish, and returns the barrier that has to wait
    /// for it.
    async fn hanging_write(&mut self) -> (IoPermit, PeerRequest) {
        self.open(persistent_request()).await;
        let session = self.node.sessions.get(self.client.session).expect("a session");
        let open = session.file_opens().pop().expect("an open");
        let permit = self.node.gate.enter(open.open_ref, open.file, &IoKind::Write(0..1)).await;
        (permit.expect("entered"), PeerRequest::Barrier { file: open.file, index: 0 })
    }

    async fn probe(&self, error: Option<VfsError>) {
        *self.storage.error.lock() = error;
        storage_monitor::probe(&*self.node, VOLUME, ProbeDepth::Write).await;
    }

    async fn kill_mount(&self) {
        self.probe(Some(VfsError::Io { operation: "probe", reason: "dead".to_owned() })).await;
        *self.storage.error.lock() = Some(VfsError::Unavailable);
    }

    async fn advance_clock(&mut self, seconds: u64) {
        for _ in 0..seconds {
            testing::advance_clocks(Duration::from_secs(1));
            storage_monitor::report(&*self.node).await;
            self.comparison.review(&*self.node);
        }
    }

    fn other_reports(&self, kind: Option<VolumeTroubleKind>) {
        let trouble =
            kind.map(|kind| VolumeTrouble { volume: VOLUME, kind, reason: String::new() });
        let report =
            Command::Cluster(ClusterCommand::ReportVolumes { troubles: Vec::from_iter(trouble) });
        assert_eq!(self.cluster.apply_as(OTHER, report), Outcome::Done);
    }

    fn recorded_troubles(&self) -> Vec<VolumeTroubleKind> {
        let state = self.cluster.state();
        let record = state.node(self.cluster.incarnation().node).expect("it has joined");
        record.volume_troubles.iter().map(|trouble| trouble.kind).collect()
    }

    /// This node's reply to another one. None if it is silent.
    async fn reply(&self, request: &PeerRequest) -> Option<PeerReply> {
        let me = self.cluster.incarnation().node;
        self.cluster.request_peer(me, request.clone(), Duration::from_secs(1)).await.ok()
    }

    async fn session_ended(&self) {
        while self.node.sessions.get(self.client.session).is_some() {
            sleep(Duration::from_millis(1)).await;
        }
    }
}

#[tokio::test]
async fn a_stall_on_all_nodes_costs_no_node_and_no_client() {
    let mut fixture = OutageFixture::new(1).await;
    let (permit, barrier) = fixture.hanging_write().await;
    fixture.probe(Some(VfsError::Unavailable)).await;
    fixture.advance_clock(6).await;
    fixture.other_reports(Some(VolumeTroubleKind::Stalled));
    fixture.advance_clock(600).await;
    assert_eq!(fixture.recorded_troubles(), [VolumeTroubleKind::Stalled]);
    assert_eq!(fixture.reply(&barrier).await, Some(PeerReply::NotNow));

    // The other node gets its replies a little earlier, and the call ends a little after the probe.
    fixture.other_reports(None);
    fixture.advance_clock(8).await;
    assert!(!fixture.node.rejects_clients());
    fixture.probe(None).await;
    fixture.advance_clock(8).await;
    assert_eq!(fixture.reply(&barrier).await, Some(PeerReply::NotNow));
    drop(permit);
    assert_eq!(fixture.reply(&barrier).await, Some(PeerReply::Done));
    assert_eq!(fixture.recorded_troubles(), []);
    assert_eq!(fixture.cluster.reported_stuck(), []);
}

#[tokio::test]
async fn a_node_that_alone_is_stalled_gives_its_clients_up_until_it_recovers() {
    let mut fixture = OutageFixture::new(1).await;
    let (_permit, barrier) = fixture.hanging_write().await;
    fixture.probe(Some(VfsError::Unavailable)).await;
    fixture.advance_clock(14).await;
    assert!(fixture.node.rejects_clients() && fixture.node.witness.is_leaving(&fixture.node));
    assert_eq!(fixture.reply(&barrier).await, None, "a node that waits has it fenced");
    fixture.cluster.node_lease().expire_at(fixture.node.clock.boot());
    fixture.advance_clock(1).await;
    assert!(fixture.node.rejects_clients(), "it is suspected, and still stalled");
    fixture.probe(None).await;
    fixture.advance_clock(1).await;
    assert!(!fixture.node.rejects_clients());
    assert_eq!(fixture.node.storage_health.restart_required().now_or_never(), None);
}

#[tokio::test]
async fn a_node_falls_silent_when_a_call_hangs_on_storage_that_answers() {
    let mut fixture = OutageFixture::new(1).await;
    let (_permit, barrier) = fixture.hanging_write().await;
    fixture.advance_clock(179).await;
    assert_eq!(fixture.reply(&barrier).await, Some(PeerReply::NotNow));
    fixture.advance_clock(1).await;
    assert_eq!(fixture.reply(&barrier).await, None);
}

#[tokio::test]
async fn a_replaceable_node_is_silent_while_a_session_cannot_end() {
    let mut fixture = OutageFixture::new(1).await;
    fixture.probe(Some(VfsError::Unavailable)).await;
    fixture.advance_clock(14).await;
    let _turn = fixture.cluster.delay_next_outcome();
    let request = PeerRequest::EndSession { session: fixture.client.session };
    assert_eq!(fixture.reply(&request).await, None, "a node that waits has it fenced");
}

#[tokio::test]
async fn a_stalled_node_is_reported_only_by_a_healthy_one_that_waits() {
    let mut fixture = OutageFixture::new(1).await;
    fixture.other_reports(Some(VolumeTroubleKind::Stalled));
    fixture.advance_clock(60).await;
    assert_eq!(fixture.cluster.reported_stuck(), [], "nothing waits");
    let _write = fixture.hanging_write().await;
    fixture.probe(Some(VfsError::Unavailable)).await;
    fixture.advance_clock(60).await;
    assert_eq!(fixture.cluster.reported_stuck(), [], "this node does no better");
    fixture.probe(None).await;
    fixture.advance_clock(15).await;
    assert_eq!(fixture.cluster.reported_stuck(), [], "the other one may be about to recover");
    fixture.advance_clock(1).await;
    assert_eq!(
        Vec::from_iter(fixture.cluster.reported_stuck().iter().map(|incarnation| incarnation.node)),
        [OTHER]
    );
}

#[tokio::test]
async fn a_persistent_open_outlives_the_mount_that_failed_its_write() {
    let mut fixture = OutageFixture::new(1).await;
    let file_id = fixture.open(persistent_request()).await;
    assert_eq!(write(&mut fixture.client, file_id, 0, b"stable").await, NtStatus::SUCCESS);
    *fixture.storage.error.lock() = Some(VfsError::Unavailable);
    let request = WriteRequest { file_id, data: "lost".into(), ..Default::default() };
    let header = fixture.client.header(Opcode::WRITE);
    fixture.client.send(vec![(header, request.into())]).await;
    assert!(fixture.client.receive().await.is_none(), "the client gets no error");
    fixture.kill_mount().await;
    fixture.session_ended().await;
    let state = fixture.cluster.state();
    assert_eq!(Vec::from_iter(state.opens().map(|(_, open)| open.is_disconnected())), [true]);
    assert_eq!(fixture.node.storage_health.restart_required().now_or_never(), Some(()));
}

#[tokio::test]
async fn a_persistent_open_outlives_the_mount_that_failed_its_close() {
    // The CLOSE calls the storage to sync after a failed write, or to read the attributes.
    for flags in [CloseFlags::default(), CloseFlags::POSTQUERY_ATTRIB] {
        let mut fixture = OutageFixture::new(1).await;
        let file_id = fixture.open(persistent_request()).await;
        if flags == CloseFlags::default() {
            *fixture.storage.error.lock() = Some(VfsError::NoSpace);
            assert_eq!(write(&mut fixture.client, file_id, 0, b"a").await, NtStatus::DISK_FULL);
        }
        fixture.kill_mount().await;
        let header = fixture.client.header(Opcode::CLOSE);
        fixture.client.send(vec![(header, CloseRequest { file_id, flags }.into())]).await;
        assert!(fixture.client.receive().await.is_none(), "{flags:?}");
        fixture.session_ended().await;
        let state = fixture.cluster.state();
        assert_eq!(Vec::from_iter(state.opens().map(|(_, open)| open.is_disconnected())), [true]);
    }
}

#[tokio::test]
async fn a_close_whose_deletion_dies_with_the_mount_gets_no_response() {
    let mut fixture = OutageFixture::new(1).await;
    let create_options = CreateOptions::DELETE_ON_CLOSE;
    let file_id = fixture.open(CreateRequest { create_options, ..persistent_request() }).await;
    fixture.kill_mount().await;
    let header = fixture.client.header(Opcode::CLOSE);
    let request = CloseRequest { file_id, ..Default::default() };
    fixture.client.send(vec![(header, request.into())]).await;
    assert!(fixture.client.receive().await.is_none());
    assert_eq!(fixture.cluster.state().duties().count(), 1, "another node deletes the file");
}

#[tokio::test]
async fn a_durable_open_ends_with_its_mount_only_if_writes_may_be_lost() {
    for (writes, opens_left) in [(false, 1), (true, 0)] {
        let mut fixture = OutageFixture::new(1).await;
        let settings =
            ShareSettings { name: "plain".to_owned(), volume: VOLUME, ..ShareSettings::default() };
        fixture
            .cluster
            .apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
        assert_eq!(fixture.client.tree_connect("plain").await, NtStatus::SUCCESS);
        let mut request =
            CreateRequest { requested_oplock_level: OplockLevel::BATCH, ..persistent_request() };
        request.contexts.durable_request_v2.as_mut().expect("durable").flags =
            DurableHandleFlags::NONE;
        let file_id = fixture.open(request).await;
        if writes {
            assert_eq!(write(&mut fixture.client, file_id, 0, b"cached").await, NtStatus::SUCCESS);
        }
        fixture.kill_mount().await;
        fixture.advance_clock(1).await;
        fixture.session_ended().await;
        assert_eq!(fixture.cluster.state().open_count(), opens_left);
    }
}

#[tokio::test]
async fn a_node_with_a_dead_mount_serves_its_other_volume_until_another_node_has_both() {
    let mut fixture = OutageFixture::new(2).await;
    fixture.other_reports(Some(VolumeTroubleKind::Missing));
    fixture.kill_mount().await;
    fixture.advance_clock(60).await;
    assert_eq!(fixture.recorded_troubles(), [VolumeTroubleKind::Missing]);
    assert!(!fixture.node.rejects_clients());
    fixture.other_reports(None);
    fixture.advance_clock(11).await;
    assert_eq!(fixture.node.storage_health.restart_required().now_or_never(), Some(()));
}

#[tokio::test]
async fn if_all_nodes_have_lost_a_mount_the_higher_id_restarts_to_get_a_new_one() {
    const LOWER: NodeId = NodeId(0);
    for (is_remounted, lost_by_lower, restarts) in
        [(true, VOLUME, true), (true, VolumeId(2), false), (false, VOLUME, false)]
    {
        let mut fixture = OutageFixture::new(2).await;
        let remounted = is_remounted.then_some(VOLUME);
        fixture.node.storage_health.set_remounted_at_restart(remounted.into_iter());
        fixture.other_reports(Some(VolumeTroubleKind::Missing));
        fixture.kill_mount().await;
        fixture.advance_clock(60).await;
        assert!(!fixture.node.rejects_clients(), "the other node has the higher id");

        fixture.cluster.join(LOWER);
        let kind = VolumeTroubleKind::Missing;
        let troubles = vec![VolumeTrouble { volume: lost_by_lower, kind, reason: String::new() }];
        fixture
            .cluster
            .apply_as(LOWER, Command::Cluster(ClusterCommand::ReportVolumes { troubles }));
        fixture.advance_clock(11).await;
        assert_eq!(fixture.node.storage_health.is_restart_required(), restarts);
    }
}

#[tokio::test]
async fn a_withheld_volume_is_served_to_no_client() {
    let mut fixture = OutageFixture::new(2).await;
    fixture.node.storage_health.set_withheld(VOLUME, Some("it is not coherent".to_owned()));
    fixture.advance_clock(60).await;
    fixture.session_ended().await;
    assert_eq!(fixture.recorded_troubles(), [VolumeTroubleKind::Withheld]);
    let mut client = WireClient::logged_on(&fixture.node).await;
    assert_eq!(client.tree_connect("data").await, NtStatus::SHARE_UNAVAILABLE);
    fixture.node.storage_health.set_withheld(VOLUME, None);
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
}
