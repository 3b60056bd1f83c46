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
mod deciding;
mod leadership_transfer;
mod local_machine;
mod log_health;
mod membership;
mod network;
pub mod node;
mod node_lease;
mod replica;
pub mod runtime;
mod shutdown;
mod stalls;
pub mod startup;
pub mod storage;
pub mod submit;

#[cfg(fuzzing)]
pub use network::any_bytes;

pub use crate::raft::startup::folder::{Folder, FolderError, Founding};
pub use crate::raft::startup::recovery::{RecoveryError, Survivor};
pub use crate::raft::startup::start::{Ports, StartError, Started};
pub use crate::raft::startup::starting_view::StartingView;
#[cfg(not(madsim))]
pub use crate::raft::startup::thread::ClusterThread;
pub use config::{NodeConfig, Snapshots, Timing};
#[cfg(not(madsim))]
pub use network::{CredentialsError, ParcelId, Parcels, PeerCredentials, fetch_parcel};
pub use network::{PeerSecurity, peer_name};
pub use node::Node;
pub use node_lease::{
    DRAIN as NODE_LEASE_DRAIN, LENGTH as NODE_LEASE, RENEWAL as NODE_LEASE_RENEWAL,
    TIMED as NODE_LEASE_TIMED,
};
pub use replica::Effects;

/// Raft, as instantiated here.
type Raft = openraft::Raft<
    crate::raft::storage::type_config::TypeConfig,
    crate::raft::storage::state_machine::StateMachine,
>;
