//! A node's settings, as far as the cluster needs them.

use std::time::Duration;

use holdfast_proto::types::NodeId;
use openraft::{Config, SnapshotPolicy};

use super::network::{MAX_APPEND_ENTRIES, PeerSecurity};
use super::node_lease::timing::SUSPECT_AFTER;
use crate::command::NodeIdentity;
use crate::delegation::machine::DelegationPolicy;
use crate::peer_address::PeerAddress;
use crate::wal::WalConfig;

/// How a node takes part in its cluster.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    /// This node's id: the one for which its data directory was made.
    pub node: NodeId,
    /// What the node reports about itself when it joins.
    pub identity: NodeIdentity,
    /// How the nodes authenticate each other.
    pub security: PeerSecurity,
    pub timing: RaftTiming,
    pub snapshots: SnapshotConfig,
    /// If set, the node requests delegations of what no other node uses.
    pub delegation: Option<DelegationPolicy>,
    /// The longest that a busy leader waits for further commands before it proposes a batch.
    pub batch_linger: Duration,
    /// The longest that a leader holds back an append for which neither a commit nor a request waits.
    pub replication_delay: Duration,
    /// If set, the node asks to lead once most commands come from it, and at least so many recent ones.
    pub commands_to_lead: Option<u64>,
}

/// The timers of Raft, and of the leader's watch over the other nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RaftTiming {
    pub heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
    /// How long after a node's last renewal this node suspects it, while it leads. No lease depends on it.
    pub suspect_after: Duration,
}

impl Default for RaftTiming {
    fn default() -> RaftTiming {
        RaftTiming {
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(250),
            election_max: Duration::from_millis(500),
            suspect_after: SUSPECT_AFTER,
        }
    }
}

/// When snapshots are made, and how much of the log stays.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotConfig {
    /// A snapshot is made after this many entries.
    pub interval_entries: u64,
    /// Entries before the snapshot that stay, for nodes that were away for a short time.
    pub retained_entries: u64,
    /// Size of the log in bytes above which snapshots are made, and entries purged, earlier than the numbers above say.
    /// The last segment, and what arrives while a snapshot is made, are not included.
    pub log_bytes: u64,
    /// Size in bytes at which a file of the log is full. Entries are purged from the disk only with a whole file.
    pub segment_bytes: u64,
}

impl Default for SnapshotConfig {
    fn default() -> SnapshotConfig {
        let segment_bytes = WalConfig::default().segment_bytes;
        SnapshotConfig {
            interval_entries: 20_000,
            retained_entries: 5_000,
            log_bytes: 256 << 20,
            segment_bytes,
        }
    }
}

impl MemberConfig {
    pub const DEFAULT_BATCH_LINGER: Duration = Duration::from_millis(2);
    pub const DEFAULT_REPLICATION_DELAY: Duration = Duration::from_millis(5);
    pub const DEFAULT_COMMANDS_TO_LEAD: u64 = 256;

    /// The address by which this node is a member: with its DNS name, if it has one.
    pub fn member_address(&self) -> String {
        let address = PeerAddress::of(&self.identity);
        address.map_or_else(|| self.identity.peer_address.clone(), |address| address.to_string())
    }

    /// The settings in openraft's form. An arbiter lets others stand for election first.
    ///
    /// # Errors
    /// The timers contradict each other.
    pub fn to_raft_config(&self, arbiter: bool) -> Result<Config, openraft::ConfigError> {
        let RaftTiming { election_min, election_max, .. } = self.timing;
        // An arbiter stands for election last, but while the others may still trust their leader.
        let election_timeout_min = match arbiter {
            true => election_max - (election_max - election_min) / 8,
            false => election_min,
        };
        let millis = |duration: Duration| duration.as_millis() as u64;
        let config = Config {
            cluster_name: "holdfast".to_owned(),
            heartbeat_interval: millis(self.timing.heartbeat),
            election_timeout_min: millis(election_timeout_min),
            election_timeout_max: millis(election_max),
            enable_pre_vote: Some(true),
            // A restarted leader has no connections yet, and may be about to fail again. It names a successor instead.
            enable_leader_restore: Some(false),
            max_payload_entries: MAX_APPEND_ENTRIES,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshots.interval_entries),
            max_in_snapshot_log_to_keep: self.snapshots.retained_entries,
            replication_lag_threshold: self.snapshots.interval_entries
                + self.snapshots.retained_entries,
            install_snapshot_timeout: 60_000,
            // Short at first: a restarted node needs the log before it can fence its earlier process.
            backoff: Some(format!("{}100ms 200ms ..400ms", "50ms ".repeat(30))),
            ..Config::default()
        };
        config.validate()
    }
}
