//! Raft around the replicated state machine: the only place that names openraft.
//!
//! From the bottom up (`tests/layers.rs` enforces the order):
//! - `runtime` runs openraft on tokio and in the simulator; `type_config` and `messages` are its types and their
//!   encoding.
//! - `replication_pacing` decides when the leader sends an append.
//! - `change_reports` holds the changes that travel to the watches of trees without entries of their own.
//! - `replica` is what the rest of the node uses of the state machine.
//! - `log_health` reports whether the log is slow or low on space.
//! - `storage` holds the log, snapshots and the state machine for openraft.
//! - `peers` records the members, and detects nodes whose data directory was lost or restored.
//! - `network` carries everything between nodes.
//! - `leadership_transfer` transfers leadership, and ends a transfer that no node completes.
//! - `submit` brings commands from any node to the leader and into the log.
//! - `node_lease` decides which nodes may use the storage, and fences the others.
//! - `membership` changes the members.
//! - `version_barrier` keeps a node from serving beside programs before release 0.5.0.
//! - `log_monitor` keeps a node from leading if its log is unhealthy or its process stalls (`stalls`).
//! - `member` is a node that has joined, and `startup` starts one from its data directory.

pub(crate) mod change_reports;
mod command_shares;
pub mod config;
mod incarnations;
mod leader_placement;
mod leadership_transfer;
mod log_health;
mod log_monitor;
pub mod member;
mod membership;
mod messages;
pub(crate) mod network;
mod node_lease;
mod peers;
mod replica;
mod replication_pacing;
pub mod runtime;
mod stalls;
pub mod startup;
pub mod storage;
pub mod submit;
mod task_scope;
pub mod type_config;
pub mod version_barrier;

#[cfg(fuzzing)]
pub use network::any_bytes;

pub use crate::handle::NODE_LEASE_LENGTH as NODE_LEASE;
pub use crate::raft::startup::context::MemberPorts;
pub use crate::raft::startup::data_directory::{
    BootstrapConfig, DataDirectoryRecord, DirectoryRecordError,
};
pub use crate::raft::startup::error::StartError;
pub use crate::raft::startup::recovery::{RecoveryError, SurvivingNode};
pub use crate::raft::startup::start::StartedMember;
#[cfg(not(madsim))]
pub use crate::raft::startup::thread::ClusterThread;
pub use crate::raft::startup::view::StartupView;
pub use config::{MemberConfig, RaftTiming, SnapshotConfig};
pub use member::ClusterMember;
#[cfg(not(madsim))]
pub use network::{CredentialsError, ParcelId, ParcelStore, PeerCredentials, fetch_parcel};
pub use network::{PeerSecurity, peer_name};
pub use node_lease::expiry::{GrantedLeases, ProposalAdmission};
pub use node_lease::timing::{
    DRAIN_TIMEOUT as NODE_LEASE_DRAIN, LEADER_LEASE_LENGTH as LEADER_LEASE,
    RENEWAL_INTERVAL as NODE_LEASE_RENEWAL, SUSPECT_AFTER as NODE_LEASE_SUSPECT_AFTER,
    TIMED_FENCING_DELAY as NODE_LEASE_TIMED,
};
pub use replica::EffectReceiver;
