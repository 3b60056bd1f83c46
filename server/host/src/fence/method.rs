//! The interface of the fence methods, and the construction of the configured one.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_cluster::command::{NodeIdentity, NodeIncarnation};
use holdfast_cluster::peer_address::PeerHost;
use holdfast_cluster::ports::{Clock, FenceError};
use holdfast_proto::types::{Guid, NodeId, VolumeId};

use super::agent::AgentFencer;
use super::cephfs::CephFsFencer;
use super::command::CommandFencer;
use super::error::FenceMethodError;
use super::history::FenceHistory;
use crate::config::{FenceMethod, NodeConfig};
use crate::data_directory::ProcessStamp;
use holdfast_cluster::clock::HostClock;

/// Carries out one [`FenceMethod`].
#[async_trait]
pub trait MethodFencer: Send + Sync {
    /// Called when an incarnation of another node has joined, so that [`MethodFencer::check`] can cover it.
    fn prepare(&self, _incarnation: NodeIncarnation, _identity: &NodeIdentity) {}

    /// Succeeds only if the incarnation can no longer write to the storage. Several nodes may call this for the same
    /// incarnation, at the same time and repeatedly.
    async fn fence(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
    ) -> Result<(), FenceError>;

    /// Tests whether [`MethodFencer::fence`] could work now, without fencing anything. Ends within the method's timeout.
    ///
    /// # Errors
    /// The cause and its remedy.
    async fn check(&self) -> Result<(), FenceMethodError>;

    /// Downcasts to the CephFS fencer, which [`FenceRecovery`](super::FenceRecovery) needs to identify this node's
    /// mounts.
    fn as_cephfs(self: Arc<Self>) -> Option<Arc<CephFsFencer>> {
        None
    }
}

/// What a fence method needs to know about the node on which it runs.
#[derive(Clone)]
pub struct FenceContext {
    pub own_node: NodeId,
    /// The address or name by which other nodes reach this host.
    pub own_host: PeerHost,
    /// Identifies this process by its host's boot id, its pid and its start time.
    pub process: ProcessStamp,
    pub cluster_id: Guid,
    /// The only volume that the method concerns. `None`: all volumes without a method of their own.
    pub volume: Option<VolumeId>,
    /// The volumes that the method concerns, with their paths on this host.
    pub volumes: BTreeMap<VolumeId, PathBuf>,
    /// The node's data directory.
    pub data_directory: PathBuf,
    pub clock: Arc<dyn Clock>,
    pub history: Arc<FenceHistory>,
}

impl FenceContext {
    /// The context for a command-line tool that checks the methods and fences no node. The cluster need not exist yet.
    ///
    /// # Errors
    /// This process cannot be identified.
    pub fn for_checks(config: &NodeConfig) -> io::Result<FenceContext> {
        Ok(FenceContext {
            own_node: config.id,
            own_host: config.peer_listen.host(),
            process: ProcessStamp::of_this_process()?,
            cluster_id: Guid::ZERO,
            volume: None,
            volumes: config.volumes.clone(),
            data_directory: config.data_directory.clone(),
            clock: Arc::new(HostClock),
            history: Arc::default(),
        })
    }

    /// Node 1 in this process, with the volumes 1 to 3.
    #[cfg(test)]
    pub(super) fn for_tests() -> FenceContext {
        FenceContext {
            own_node: NodeId(1),
            own_host: PeerHost::Ip([127, 0, 0, 1].into()),
            process: ProcessStamp::of_this_process().unwrap(),
            cluster_id: Guid([5; 16]),
            volume: None,
            volumes: [1, 2, 3].map(|id| (VolumeId(id), PathBuf::from("/nowhere"))).into(),
            data_directory: "/nowhere".into(),
            clock: Arc::new(HostClock),
            history: Arc::default(),
        }
    }

    /// True if the identity is that of this process, and not of an earlier incarnation of this node.
    pub(super) fn is_this_process(&self, identity: &NodeIdentity) -> bool {
        let own = (&self.process.boot_id, self.process.pid, self.process.process_start);
        (&identity.boot_id, identity.pid, identity.process_start) == own
    }
}

pub(super) fn build_fencer(method: &FenceMethod, context: FenceContext) -> Arc<dyn MethodFencer> {
    match method {
        FenceMethod::Command(command) => Arc::new(CommandFencer::new(command.clone(), context)),
        FenceMethod::Agent(agent) => Arc::new(AgentFencer::new(agent, context)),
        FenceMethod::CephFs(cephfs) => Arc::new(CephFsFencer::new(cephfs, context)),
        FenceMethod::Device => Arc::new(DeviceFencer),
    }
}

/// Has nothing to do: no other node touches a moving volume before its attach has fenced the old mount. For the log it is enough
/// that the node lease has ended, which it awaits for every method.
struct DeviceFencer;

#[async_trait]
impl MethodFencer for DeviceFencer {
    async fn fence(&self, _: NodeIncarnation, _: &NodeIdentity) -> Result<(), FenceError> {
        Ok(())
    }

    /// The node reports the state of its device separately.
    async fn check(&self) -> Result<(), FenceMethodError> {
        Ok(())
    }
}
