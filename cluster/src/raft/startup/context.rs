//! What the phases of a node's start share.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::data_directory::DataDirectoryRecord;
use super::view::StartupView;
use crate::disk::Disk;
use crate::kv::KeyValueStore;
use crate::peer::PeerHandler;
use crate::ports::{Clock, Fencer, RandomSource, StorageCheck};
use crate::raft::config::MemberConfig;
use crate::raft::log_health::LogHealth;
use crate::raft::membership::MemberChangeExecutor;
use crate::raft::node_lease::fencing::FencingService;
use crate::raft::node_lease::grantor::LeaseGrantor;
use crate::raft::submit::submitter::CommandSubmitter;
use crate::raft::task_scope::TaskScope;

/// The ports that a node needs.
pub struct MemberPorts {
    /// The directory of the log.
    pub disk: Arc<dyn Disk>,
    /// The key-value store of the data directory.
    pub kv: Arc<dyn KeyValueStore>,
    pub clock: Arc<dyn Clock>,
    pub random: Arc<dyn RandomSource>,
    pub fencer: Arc<dyn Fencer>,
    pub storage: Arc<dyn StorageCheck>,
    pub peer_handler: Arc<dyn PeerHandler>,
}

/// A node that is starting.
pub(super) struct MemberStartup {
    pub(super) config: MemberConfig,
    pub(super) ports: MemberPorts,
    pub(super) data_directory: DataDirectoryRecord,
    pub(super) tasks: Arc<TaskScope>,
    pub(super) own_address: SocketAddr,
    pub(super) view: Arc<StartupView>,
}

impl MemberStartup {
    pub(super) fn is_arbiter(&self) -> bool {
        self.data_directory.arbiters().contains(&self.config.node)
    }
}

/// What several tasks of the node share.
pub(super) struct StartupServices {
    pub(super) submitter: Arc<CommandSubmitter>,
    pub(super) grantor: Arc<LeaseGrantor>,
    pub(super) fencing: Arc<FencingService>,
    pub(super) member_changes: Arc<MemberChangeExecutor>,
    pub(super) log_health: Arc<LogHealth>,
    pub(super) only_votes: Arc<AtomicBool>,
}
