//! How fast a node detects failures, and which settings contradict each other.

use std::ops::RangeInclusive;
use std::time::Duration;

use holdfast_cluster::raft::{
    NODE_LEASE, NODE_LEASE_RENEWAL, NODE_LEASE_SUSPECT_AFTER, NODE_LEASE_TIMED, RaftTiming,
};

use super::reader::ConfigSection;

/// The longest time that clients of a share with timed fencing wait with the default timers, in milliseconds. It is the sum of:
///
/// - the longest election that is allowed, in which the leader was lost;
/// - a whole lease, which a new leader has to allow for;
/// - the time after that lease.
const TIMED_FENCING_BUDGET_MS: u128 = 4_000;
const _: () = assert!(
    NODE_LEASE.as_millis() - NODE_LEASE_RENEWAL.as_millis()
        + NODE_LEASE.as_millis()
        + NODE_LEASE_TIMED.as_millis()
        < TIMED_FENCING_BUDGET_MS
);

/// The timers of one node. All nodes of a cluster should have the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeTimers {
    /// Interval between the heartbeats of a leader.
    pub heartbeat: Duration,
    /// Shortest time without a heartbeat after which a follower starts an election. Each time is drawn at random.
    pub election_min: Duration,
    /// Longest time without a heartbeat after which a follower starts an election.
    pub election_max: Duration,
    pub storage: StorageTimers,
}

/// How long nodes wait for slow storage, for each other, and for clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StorageTimers {
    /// A volume whose probe gets no reply for this long is stalled.
    pub stall: Duration,
    /// How long another node must have reached the storage before a node that cannot reach it disconnects its clients.
    pub failover: Duration,
    /// A single call that takes this long on storage that replies to probes is hung.
    pub call: Duration,
    /// A node that does not reply to a request for this long is reported to the leader.
    pub peer_silence: Duration,
    /// While this node leads, it suspects a node that has not renewed its lease for this long, and has it fenced.
    pub suspect_after: Duration,
    /// How long a planned stop waits for clients to finish what they could not continue on another node.
    pub drain_grace: Duration,
}

impl Default for StorageTimers {
    fn default() -> Self {
        StorageTimers {
            stall: Duration::from_secs(3),
            failover: Duration::from_secs(10),
            call: Duration::from_secs(180),
            peer_silence: Duration::from_secs(5),
            suspect_after: NODE_LEASE_SUSPECT_AFTER,
            drain_grace: Duration::from_secs(20),
        }
    }
}

/// How much later than `stall` a node's report may reach the other nodes. The node first has to notice a reason for a
/// probe.
const STALL_REPORT_DELAY: Duration = Duration::from_secs(4);

impl StorageTimers {
    fn read(section: &ConfigSection<'_>) -> Option<StorageTimers> {
        let defaults = StorageTimers::default();
        let stall = timer(section, "storage_stall_ms", 1_000..=600_000, defaults.stall);
        let failover = timer(section, "storage_failover_ms", 1_000..=86_400_000, defaults.failover);
        let call = timer(section, "storage_call_ms", 5_000..=86_400_000, defaults.call);
        // A request gives up on a silent node after 10 s.
        let peer_silence = timer(section, "peer_silence_ms", 2_000..=9_000, defaults.peer_silence);
        let shortest = NODE_LEASE_SUSPECT_AFTER.as_millis() as u64;
        let suspect_after =
            timer(section, "suspect_after_ms", shortest..=10_000, defaults.suspect_after);
        // A stopping node extends the service manager's timeout for 300 s.
        let drain_grace = timer(section, "drain_grace_ms", 0..=240_000, defaults.drain_grace);
        Some(StorageTimers {
            stall: stall?,
            failover: failover?,
            call: call?,
            peer_silence: peer_silence?,
            suspect_after: suspect_after?,
            drain_grace: drain_grace?,
        })
    }

    /// The lines of settings that differ from their defaults. Older versions refuse a file that names them.
    fn to_toml(self) -> String {
        let defaults = StorageTimers::default();
        let all = [
            ("storage_stall_ms", self.stall, defaults.stall),
            ("storage_failover_ms", self.failover, defaults.failover),
            ("storage_call_ms", self.call, defaults.call),
            ("peer_silence_ms", self.peer_silence, defaults.peer_silence),
            ("suspect_after_ms", self.suspect_after, defaults.suspect_after),
            ("drain_grace_ms", self.drain_grace, defaults.drain_grace),
        ];
        let changed = all.into_iter().filter(|(_, value, default)| value != default);
        changed.map(|(key, value, _)| format!("{key} = {}\n", value.as_millis())).collect()
    }
}

/// Reads one timer. None if its value is wrong.
fn timer(
    section: &ConfigSection<'_>,
    key: &'static str,
    millis: RangeInclusive<u64>,
    default: Duration,
) -> Option<Duration> {
    let is_absent = section.is_absent(key);
    let read = section.optional(key, |value| value.number(millis));
    if is_absent { Some(default) } else { read.map(Duration::from_millis) }
}

impl Default for NodeTimers {
    fn default() -> Self {
        NodeTimers {
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(250),
            election_max: Duration::from_millis(500),
            storage: StorageTimers::default(),
        }
    }
}

impl From<NodeTimers> for RaftTiming {
    fn from(
        NodeTimers { heartbeat, election_min, election_max, storage }: NodeTimers,
    ) -> RaftTiming {
        RaftTiming { heartbeat, election_min, election_max, suspect_after: storage.suspect_after }
    }
}

impl NodeTimers {
    /// Reads the section `[timers]`. Missing settings have their default.
    pub(super) fn read(section: &ConfigSection<'_>) -> Option<NodeTimers> {
        let defaults = NodeTimers::default();
        let timer = |key, default| timer(section, key, 10..=60_000, default);
        let heartbeat = timer("heartbeat_ms", defaults.heartbeat);
        let election_min = timer("election_min_ms", defaults.election_min);
        let election_max = timer("election_max_ms", defaults.election_max);
        let storage = StorageTimers::read(section);
        section.reject_unknown_keys();
        let timers = NodeTimers {
            heartbeat: heartbeat?,
            election_min: election_min?,
            election_max: election_max?,
            storage: storage?,
        };
        for (key, message) in timers.conflicts() {
            section.reject(key, &message);
        }
        Some(timers)
    }

    /// Combinations that would break a healthy cluster: the setting to change, and the reason.
    pub fn conflicts(&self) -> Vec<(&'static str, String)> {
        let mut conflicts = Vec::new();
        if self.heartbeat * 3 > self.election_min {
            let message = format!(
                "{} is too long: two lost heartbeats must not cause an election, so it is at most \
                 a third of election_min_ms, {}",
                self.heartbeat.as_millis(),
                self.election_min.as_millis() / 3
            );
            conflicts.push(("heartbeat_ms", message));
        }
        if self.election_min >= self.election_max {
            let message = format!(
                "{} leaves the nodes no time to differ in, so elections would tie; it must be \
                 longer than election_min_ms, {}",
                self.election_max.as_millis(),
                self.election_min.as_millis()
            );
            conflicts.push(("election_max_ms", message));
        }
        let longest = NODE_LEASE.saturating_sub(NODE_LEASE_RENEWAL) / 2;
        if self.election_max > longest {
            let message = format!(
                "{} is too long: the node leases of healthy nodes ({} ms, renewed every {} ms) \
                 must outlast the election of a new leader, so it is at most {}",
                self.election_max.as_millis(),
                NODE_LEASE.as_millis(),
                NODE_LEASE_RENEWAL.as_millis(),
                longest.as_millis()
            );
            conflicts.push(("election_max_ms", message));
        }
        let shortest = self.storage.stall + STALL_REPORT_DELAY;
        if self.storage.failover < shortest {
            let message = format!(
                "{} is too short: the other nodes need time to notice that their storage is \
                 stalled, too, so it is at least {}",
                self.storage.failover.as_millis(),
                shortest.as_millis()
            );
            conflicts.push(("storage_failover_ms", message));
        }
        conflicts
    }

    /// The section `[timers]`.
    pub(super) fn to_toml(self) -> String {
        format!(
            "[timers]\nheartbeat_ms = {}\nelection_min_ms = {}\nelection_max_ms = {}\n{}",
            self.heartbeat.as_millis(),
            self.election_min.as_millis(),
            self.election_max.as_millis(),
            self.storage.to_toml()
        )
    }
}
