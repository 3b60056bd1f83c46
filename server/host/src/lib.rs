//! Everything that a node uses of its machine: random numbers, its data
//! directory, certificates, fencing, mounts, the audit log and the network interface of floating addresses.

pub mod addresses;
pub mod audit;
pub mod broken_pipe;
pub mod build_info;
#[cfg(not(madsim))]
pub mod certificates;
pub mod cluster_identity;
pub mod config;
#[cfg(not(madsim))]
pub mod data_directory;
pub mod fence;
#[cfg(not(madsim))]
pub mod mounts;
#[cfg(not(madsim))]
pub mod notification;
#[cfg(not(madsim))]
pub mod own_address;
pub mod own_process;
pub mod random;
#[cfg(not(madsim))]
pub mod snapshot_command;
pub mod sockets;
#[cfg(not(madsim))]
pub mod wireguard;
