//! Background work of a node: effects of log entries, replies to other nodes, the keytab, probes of
//! the storage and repair.

#[cfg(not(madsim))]
pub mod domain_identity;
#[cfg(not(madsim))]
pub mod domain_keeper;
pub mod effects;
pub mod machine_password;
pub mod peer_responder;
pub mod reconciler;
pub mod space_monitor;

pub use holdfast_keeper::storage_monitor;
