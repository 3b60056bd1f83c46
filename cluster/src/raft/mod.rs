//! Raft around the replicated state machine: the only place that names openraft.
//!
//! - `storage` is what openraft is given: types, the log, snapshots and the state machine.
//! - `runtime` runs openraft on tokio and in the simulator.
//! - `network` carries everything between nodes.
//! - `submit` brings commands from any node to the leader and into the log.
//! - `local_machine` decides alone in directories that are delegated to this node; `deciding` finds out which
//!   commands these are.
//! - `replica` is what the rest of the node uses of the state machine.
//! - `node_lease` decides which nodes may use the storage.
//! - `membership` changes the members, and refuses nodes whose data directory was lost or restored.
//! - `log_health` keeps a node from leading if its log is in trouble or its process stalls (`stalls`).
//! - `leadership_transfer` hands leadership over, and ends a transfer that no node completes.
//! - `startup` starts a `node` from its data directory.

pub mod config;
mod leadership_transfer;
mod log_health;
pub mod member;
mod membership;
pub(crate) mod network;
mod node_lease;
mod replica;
mod router;
pub mod runtime;
mod stalls;
pub mod startup;
pub mod storage;
pub mod submit;
mod task_scope;

#[cfg(fuzzing)]
pub use network::any_bytes;

pub use crate::raft::startup::data_directory::{
    BootstrapConfig, DataDirectoryRecord, DirectoryRecordError,
};
pub use crate::raft::startup::recovery::{RecoveryError, SurvivingNode};
pub use crate::raft::startup::start::{MemberPorts, StartError, StartedMember};
#[cfg(not(madsim))]
pub use crate::raft::startup::thread::ClusterThread;
pub use crate::raft::startup::view::StartupView;
pub use config::{MemberConfig, RaftTiming, SnapshotConfig};
pub use member::ClusterMember;
#[cfg(not(madsim))]
pub use network::{CredentialsError, ParcelId, ParcelStore, PeerCredentials, fetch_parcel};
pub use network::{PeerSecurity, peer_name};
pub use node_lease::{
    DRAIN_TIMEOUT as NODE_LEASE_DRAIN, LENGTH as NODE_LEASE,
    RENEWAL_INTERVAL as NODE_LEASE_RENEWAL, TIMED_FENCING_DELAY as NODE_LEASE_TIMED,
};
pub use replica::EffectReceiver;

/// Raft, as instantiated here.
type Raft = openraft::Raft<
    crate::raft::storage::type_config::TypeConfig,
    crate::raft::storage::state_machine::StateMachine,
>;
