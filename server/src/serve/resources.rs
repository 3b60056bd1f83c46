//! What the process holds from its start to its end, and the identity that follows from it.

use std::net::SocketAddr;

use anyhow::anyhow;
use holdfast_cluster::command::NodeIdentity;
use holdfast_cluster::version;
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::{
    DataDirectory, DataDirectoryLock, IncarnationLock, ProcessStamp,
};
use holdfast_host::fence::declared_watchdog_seconds;
use holdfast_host::random::HostRandom;
use holdfast_proto::types::VolumeId;

use super::ownership;

/// The data directory, which stays locked until this process exits, and the identity of the process.
pub struct ProcessResources {
    pub data_directory: DataDirectory,
    pub incarnation_lock: IncarnationLock,
    pub stamp: ProcessStamp,
    /// Where this process listens for the other nodes.
    pub peer_address: SocketAddr,
}

/// Locks the data directory, and takes the lock of a new incarnation.
pub fn acquire_resources(
    config: &NodeConfig,
    peer_address: SocketAddr,
) -> anyhow::Result<ProcessResources> {
    let data_directory = DataDirectory::at(&config.data_directory);
    data_directory.check_initialized()?;
    ownership::check(&data_directory)?;
    let directory_lock = DataDirectoryLock::acquire(&data_directory)?;
    data_directory
        .write_pid()
        .map_err(|error| anyhow!("{}: {error}", data_directory.pid_file().display()))?;
    let stamp = ProcessStamp::of_this_process()?;
    let incarnation_lock = IncarnationLock::create(&data_directory, &stamp, &HostRandom)
        .map_err(|error| anyhow!("{}: {error}", data_directory.incarnation_locks().display()))?;
    // Other nodes take the released locks as proof that this process has exited. A storage call that hangs may outlive
    // everything else in it.
    let kept = directory_lock.keep_until_exit().and_then(|()| incarnation_lock.keep_until_exit());
    kept.map_err(|error| {
        anyhow!("mapping the locks in {}: {error}", data_directory.path().display())
    })?;
    Ok(ProcessResources { data_directory, incarnation_lock, stamp, peer_address })
}

/// The identity with which this incarnation joins.
pub fn node_identity(config: &NodeConfig, resources: &ProcessResources) -> NodeIdentity {
    let address = config.smb_listen.first().map(ToString::to_string).unwrap_or_default();
    let needs_fence_command = |volume: &VolumeId| config.fence.requires_command_proof(*volume);
    let all_by_command =
        !config.volumes.is_empty() && config.volumes.keys().all(needs_fence_command);
    let volumes_by_command = config
        .volumes
        .keys()
        .copied()
        .filter(|volume| !all_by_command && needs_fence_command(volume));
    NodeIdentity {
        name: config.name.clone(),
        smb_address: address,
        peer_address: resources.peer_address.to_string(),
        dns_name: config.peer_listen.dns_name().map(ToString::to_string).unwrap_or_default(),
        boot_id: resources.stamp.boot_id.clone(),
        pid: resources.stamp.pid,
        process_start: resources.stamp.process_start,
        lock_path: resources.incarnation_lock.path().to_string_lossy().into_owned(),
        machine_version: version::NEWEST,
        // Filled in later, from the data directory.
        data_directory_id: None,
        requires_fence_command: all_by_command,
        fence_command_volumes: volumes_by_command.collect(),
        // Filled in later, when the volumes are mounted.
        storage_clients: Vec::new(),
        watchdog_seconds: config.fence.watchdog.as_ref().map_or(0, declared_watchdog_seconds),
    }
}
