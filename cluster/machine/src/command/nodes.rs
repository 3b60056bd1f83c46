//! What a node reports about itself when it joins, and the fence proofs that end its incarnations.

use holdfast_proto::types::{Guid, VolumeId};

use crate::version;

/// The evidence that an incarnation cannot touch the storage any more.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum FenceProof {
    /// The end of its process was observed. `lock_dropped`: so was the release of the incarnation's lock.
    ProcessEnded { pid: u32, lock_dropped: bool },
    /// The node has joined again and holds the exclusive lock of its data directory.
    Rejoined,
    /// Its host has booted again since.
    HostRebooted,
    /// The site's fence command exited with this status. Only 0 is a proof.
    Command { exit_status: i32 },
    /// No evidence but time: the node lease expired a while ago. Enough only for volumes whose shares allow it
    /// ([`super::ShareSettings::timed`]).
    LeaseExpired,
}

impl FenceProof {
    /// True if the proof shows that the process has ended.
    pub fn proves_process_exit(&self) -> bool {
        match self {
            FenceProof::ProcessEnded { .. } | FenceProof::Rejoined | FenceProof::HostRebooted => {
                true
            }
            FenceProof::Command { .. } | FenceProof::LeaseExpired => false,
        }
    }

    /// The volumes that the proof covers if it was obtained for `volumes`. Empty: all volumes, because the end of a
    /// process concerns all of them.
    pub fn covered_volumes(&self, volumes: &[VolumeId]) -> Vec<VolumeId> {
        match self.proves_process_exit() {
            true => Vec::new(),
            false => volumes.to_vec(),
        }
    }
}

/// How a node can be fenced and reached, as the node reports it at its join.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct NodeIdentity {
    /// The node's name for people.
    pub name: String,
    /// `address:port` of its SMB listener.
    pub smb_address: String,
    /// `ip:port` at which it listens for the other nodes.
    pub peer_address: String,
    /// The kernel's boot id of its host: nodes with the same one share a host.
    pub boot_id: String,
    pub pid: u32,
    /// Start time of the process, which distinguishes it from a later one with the same pid.
    pub process_start: u64,
    /// The incarnation's lock file, on the host named by `boot_id`.
    pub lock_path: String,
    /// The newest version of the state machine that the node supports ([`crate::version`]).
    pub machine_version: u32,
    /// Id of the node's data directory. All joins of a node must have the same one.
    pub data_directory_id: Option<Guid>,
    /// The storage may execute operations after their process has exited. Only the site's fence command can then prove
    /// that this incarnation can write no more.
    pub requires_fence_command: bool,
    /// Volumes for which only the fence command is a proof, if `requires_fence_command` is not set for all.
    pub fence_command_volumes: Vec<VolumeId>,
    /// The clients through which this incarnation reaches its volumes, where the storage can evict a single client.
    ///
    /// Only fencers read this field and the next, and no decision of the state machine depends on them: replicas before
    /// version 22 drop both. A fencer that lacks them obtains no proof.
    pub storage_clients: Vec<StorageClient>,
    /// Timeout of the watchdog device that resets the host if this incarnation stops. 0: none.
    pub watchdog_seconds: u32,
    /// The name by which other nodes find this one, and which led to `peer_address` when it started. Empty if they use
    /// the IP address. No decision depends on it, because replicas before version 23 drop it.
    pub dns_name: String,
}

/// One instance of a file system's client, such as a mount of CephFS. A new mount is another instance.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct StorageClient {
    pub volume: VolumeId,
    /// Names the storage cluster and its file system, within which `id` and `address` are unique.
    pub file_system: String,
    pub id: u64,
    /// The address by which the storage servers recognise this instance, and no other of the same host.
    pub address: String,
}

impl NodeIdentity {
    /// The newest version of the state machine that the node supports. A node that reports none supports the first.
    pub fn supported_version(&self) -> u32 {
        self.machine_version.max(version::FIRST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proofs_of_a_process_end_apply_to_all_volumes() {
        let volumes = [VolumeId(1), VolumeId(2)];
        let ended = FenceProof::ProcessEnded { pid: 7, lock_dropped: true };
        for proof in [ended, FenceProof::Rejoined, FenceProof::HostRebooted] {
            assert!(
                proof.proves_process_exit() && proof.covered_volumes(&volumes).is_empty(),
                "{proof:?}"
            );
        }
        for proof in [FenceProof::Command { exit_status: 0 }, FenceProof::LeaseExpired] {
            assert!(
                !proof.proves_process_exit() && proof.covered_volumes(&volumes) == volumes,
                "{proof:?}"
            );
        }
    }
}
