//! Environment of unit tests: a cluster of one node that applies commands at once. Clocks and
//! random numbers are the same in every run.

mod local_cluster;
mod log_capture;
mod panics;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_cluster::command::{ClusterCommand, Command, ShareSettings, UserSettings};
use holdfast_proto::auth::ntlmv2::NtHash;
use holdfast_proto::types::VolumeId;

pub use local_cluster::SingleNodeCluster;
pub use log_capture::LogCapture;
pub use panics::PanicCounter;

use crate::Node;
use crate::ports::{Clock, PeerReply, RandomSource, Vfs};
use crate::tasks::effects;
use crate::tasks::peer_responder::{ExaminationHandler, PeerResponder};

/// A clock that only moves by [`advance_clocks`].
#[derive(Debug, Default)]
pub struct ManualClock;

thread_local! {
    static CLOCK_OFFSET: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Moves the boot clocks of the test's nodes forward. `tokio::test` runs their tasks on its own
/// thread.
pub fn advance_clocks(duration: Duration) {
    CLOCK_OFFSET.set(CLOCK_OFFSET.get() + duration);
}

impl Clock for ManualClock {
    fn boot(&self) -> Duration {
        Duration::from_secs(1_000) + CLOCK_OFFSET.get()
    }

    fn wall(&self) -> Duration {
        Duration::from_secs(1_700_000_000)
    }
}

/// Numbers that look random and are the same in every run.
#[derive(Debug, Default)]
pub struct DeterministicRandom(AtomicU64);

impl RandomSource for DeterministicRandom {
    fn fill(&self, out: &mut [u8]) {
        for chunk in out.chunks_mut(8) {
            let count = self.0.fetch_add(1, Ordering::Relaxed) + 1;
            let mixed = count.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_le_bytes();
            chunk.copy_from_slice(&mixed[..chunk.len()]);
        }
    }
}

/// The user that every test cluster has.
pub const USER: &str = "alice";
/// Password of [`USER`].
pub const PASSWORD: &str = "secret";

/// Creates a node in a cluster of its own, with the user [`USER`] and the share `data` on volume 1.
pub fn node(volumes: BTreeMap<VolumeId, Arc<dyn Vfs>>) -> (Arc<Node>, Arc<SingleNodeCluster>) {
    node_with(usize::MAX, volumes)
}

/// Like [`node`], with a limit for the file descriptors of its opens.
pub fn node_with(
    descriptors: usize,
    volumes: BTreeMap<VolumeId, Arc<dyn Vfs>>,
) -> (Arc<Node>, Arc<SingleNodeCluster>) {
    let cluster = Arc::new(SingleNodeCluster::new());
    // Tests read and damage frames, and choose for each request whether it is encrypted.
    cluster.apply(Command::Cluster(ClusterCommand::SetEncryption {
        required: false,
        accept_unencrypted: false,
        marked_shares_only: true,
    }));
    let settings = UserSettings {
        name: USER.to_owned(),
        nt_hash: *NtHash::of_password(PASSWORD).expose(),
        disabled: false,
        ..UserSettings::default()
    };
    cluster.apply(Command::Cluster(ClusterCommand::PutUser { settings, replace: false }));
    for (name, encrypt) in [("data", false), ("vault", true)] {
        let settings = ShareSettings {
            name: name.to_owned(),
            comment: "for tests".to_owned(),
            volume: VolumeId(1),
            path: String::new(),
            continuously_available: true,
            encrypt,
            read_only: false,
            ca_timeout_millis: 0,
            ..ShareSettings::default()
        };
        cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
    }
    let clock = Arc::new(ManualClock);
    let random = Arc::new(DeterministicRandom::default());
    let node = Arc::new(Node::new(cluster.clone(), volumes, clock, random, descriptors));
    serve_peers(&node, &cluster, NoExaminations);
    tokio::spawn(carry_out_effects(Arc::downgrade(&node), cluster.clone()));
    (node, cluster)
}

/// Lets the node reply to its own peer requests.
pub fn serve_peers(
    node: &Arc<Node>,
    cluster: &SingleNodeCluster,
    examinations: impl ExaminationHandler + 'static,
) {
    let peers = Arc::new(PeerResponder::new(examinations));
    peers.serve(node);
    cluster.set_peers(peers);
}

/// Stands in for `holdfast-doctor`, whose tests replace it by [`serve_peers`].
struct NoExaminations;

#[async_trait]
impl ExaminationHandler for NoExaminations {
    async fn handle(&self, _: &Arc<Node>, _: Bytes) -> PeerReply {
        PeerReply::NotNow
    }
}

/// Carries out the effects of log entries, as a real node does.
async fn carry_out_effects(node: Weak<Node>, cluster: Arc<SingleNodeCluster>) {
    loop {
        for (id, effect) in cluster.next_effects().await {
            let Some(node) = node.upgrade() else { return };
            effects::start(&node, id, effect);
        }
    }
}
