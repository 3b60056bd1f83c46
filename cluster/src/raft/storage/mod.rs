//! What openraft is given to store: the log, snapshots and the state machine.

pub mod log_store;
pub mod snapshot_store;
pub mod state_machine;

/// openraft, instantiated with this package's types and state machine.
pub(crate) type Raft =
    openraft::Raft<crate::raft::type_config::TypeConfig, state_machine::StateMachine>;
