//! What tests of whole nodes share: clocks, randomness, a fencer that the test controls, and a server that replies to
//! every request.

#![allow(dead_code)] // each test binary uses its part

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_cluster::command::{
    ClusterCommand, ClusterTimers, Command, FenceProof, NodeIdentity, NodeIncarnation,
    ShareSettings,
};
use holdfast_cluster::peer::{PeerHandler, PeerReply, PeerRequest};
use holdfast_cluster::ports::{Clock, FenceError, Fencer, RandomSource};
use holdfast_cluster::raft::{
    BootstrapConfig, MemberConfig, PeerSecurity, RaftTiming, SnapshotConfig,
};
use holdfast_proto::types::{Guid, NodeId, VolumeId};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Counts from the moment at which the test began.
pub struct TestClock(pub Instant);

impl Clock for TestClock {
    fn boot(&self) -> Duration {
        self.0.elapsed() + Duration::from_secs(100)
    }

    fn wall(&self) -> Duration {
        self.boot()
    }
}

/// A generator that needs no operating system; seeded differently for each boot.
pub struct TestRandom(pub Mutex<u64>);

impl RandomSource for TestRandom {
    fn fill(&self, out: &mut [u8]) {
        let mut state = self.0.lock();
        for byte in out {
            *state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            *byte = (*state >> 56) as u8;
        }
    }
}

/// The incarnations that the test has ended.
#[derive(Default)]
pub struct FenceRegistry {
    pub ended: Mutex<BTreeSet<NodeIncarnation>>,
    pub prepared: Mutex<BTreeSet<NodeIncarnation>>,
    /// Incarnations that a fencer has ended. The test must stop them.
    pub killed: Mutex<Vec<NodeIncarnation>>,
    changed: Notify,
}

impl FenceRegistry {
    pub fn mark_ended(&self, incarnation: NodeIncarnation) {
        self.ended.lock().insert(incarnation);
        self.changed.notify_waiters();
    }
}

/// A fencer that can end every incarnation, if the test allows it.
pub struct TestFencer {
    pub registry: Arc<FenceRegistry>,
    /// True if it notices when incarnations end by themselves, as on one host.
    pub detects_exits: bool,
    /// True if it may kill incarnations that have not ended.
    pub may_kill: bool,
}

#[async_trait]
impl Fencer for TestFencer {
    fn prepare(&self, incarnation: NodeIncarnation, _identity: &NodeIdentity) {
        self.registry.prepared.lock().insert(incarnation);
    }

    async fn wait_for_exit(&self, incarnation: NodeIncarnation, _identity: &NodeIdentity) {
        loop {
            let changed = self.registry.changed.notified();
            if self.detects_exits && self.registry.ended.lock().contains(&incarnation) {
                return;
            }
            changed.await;
        }
    }

    async fn fence(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
        _volumes: &[VolumeId],
    ) -> Result<FenceProof, FenceError> {
        if !self.registry.ended.lock().contains(&incarnation) {
            if !self.may_kill {
                return Err(FenceError::NoProof(incarnation, "it runs".to_owned()));
            }
            self.registry.killed.lock().push(incarnation);
            self.registry.mark_ended(incarnation);
        }
        Ok(FenceProof::ProcessEnded { pid: identity.pid, lock_dropped: true })
    }
}

/// Replies `NotNow` to requests about sessions and service, and `Done` to all others.
pub struct StubPeerHandler;

#[async_trait]
impl PeerHandler for StubPeerHandler {
    async fn handle(&self, _from: NodeIncarnation, request: PeerRequest) -> PeerReply {
        match request {
            PeerRequest::EndSession { .. } | PeerRequest::Withdraw | PeerRequest::ResumeServing => {
                PeerReply::NotNow
            }
            _ => PeerReply::Done,
        }
    }
}

pub fn bootstrap_config(members: BTreeMap<NodeId, String>) -> BootstrapConfig {
    BootstrapConfig {
        cluster_id: Guid([7; 16]),
        server_guid: Guid([8; 16]),
        name: "test".to_owned(),
        timers: ClusterTimers::default(),
        members,
        arbiters: BTreeSet::new(),
    }
}

pub fn config(node: NodeId, address: &str, boot: u64) -> MemberConfig {
    MemberConfig {
        node,
        identity: NodeIdentity {
            name: format!("node{}", node.0),
            peer_address: address.to_owned(),
            boot_id: "host".to_owned(),
            pid: boot as u32,
            machine_version: holdfast_cluster::version::NEWEST,
            ..NodeIdentity::default()
        },
        #[cfg(not(madsim))]
        security: PeerSecurity::Loopback,
        #[cfg(madsim)]
        security: PeerSecurity::Simulated,
        timing: RaftTiming::default(),
        snapshots: SnapshotConfig {
            interval_entries: 100,
            retained_entries: 20,
            ..SnapshotConfig::default()
        },
        batch_linger: MemberConfig::DEFAULT_BATCH_LINGER,
        replication_delay: MemberConfig::DEFAULT_REPLICATION_DELAY,
        commands_to_lead: Some(MemberConfig::DEFAULT_COMMANDS_TO_LEAD),
        delegation: None,
    }
}

/// A command whose effect is easy to see: it creates a share of that name.
pub fn put_share(name: &str) -> Command {
    Command::Cluster(ClusterCommand::PutShare {
        settings: ShareSettings {
            name: name.to_owned(),
            volume: VolumeId(1),
            continuously_available: true,
            ca_timeout_millis: 60_000,
            ..ShareSettings::default()
        },
        replace: true,
    })
}

/// Shows the nodes' log if `RUST_LOG` asks for it.
pub fn init_logging() {
    let _ = tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_test_writer()
        .try_init();
}
