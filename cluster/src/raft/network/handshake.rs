//! What a node sends about itself in a handshake.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_proto::types::Guid;

use super::{PROTOCOL_VERSION, pb};
use crate::raft::peers::founders::FoundingMembers;
use crate::raft::peers::log_ends::{NodeProcess, OwnLogEnd};
use crate::raft::peers::roster::MemberRoster;

/// Events of the streams, for the tasks that watch the other nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkEvent {
    /// A stream that was up has ended: the peer died, or the path to it.
    Lost { peer: u64 },
}

/// What a node sends about itself in a handshake.
#[derive(Clone)]
pub struct HandshakeIdentity {
    pub cluster_id: Guid,
    pub node: u64,
    /// 0 until this node's join is applied.
    pub incarnation: Arc<AtomicU64>,
    /// The identity of this node's data directory.
    pub directory_id: Guid,
    /// The newest version of the state machine that this node supports.
    pub machine_version: u32,
    /// The boot id of this node's host.
    pub boot_id: Arc<str>,
    pub roster: Arc<MemberRoster>,
    pub founders: Arc<FoundingMembers>,
    pub log_end: Arc<OwnLogEnd>,
}

impl HandshakeIdentity {
    /// This node and its current process.
    pub fn process(&self) -> NodeProcess {
        NodeProcess { node: self.node, process_id: self.log_end.process_id() }
    }

    /// The first frame of a stream to a node.
    pub fn hello(&self, to: u64) -> pb::Hello {
        pb::Hello {
            version: PROTOCOL_VERSION,
            cluster_id: self.cluster_id.0.to_vec().into(),
            from: self.node,
            to,
            incarnation: self.incarnation.load(Ordering::Acquire),
            folder: self.directory_id.0.to_vec().into(),
            boot_id: self.boot_id.to_string(),
            member_since: self.roster.member_since(),
            founders: self.founders.members.clone(),
            begun: self.founders.is_bootstrapped(),
            log: self.log_end.end(),
        }
    }

    /// The reply to an accepted hello.
    pub fn welcome(&self) -> pb::Welcome {
        pb::Welcome {
            version: PROTOCOL_VERSION,
            incarnation: self.incarnation.load(Ordering::Acquire),
            folder: self.directory_id.0.to_vec().into(),
            waiting: self.roster.awaits_admission(),
            arbiter: self.roster.is_arbiter(),
            machine_version: self.machine_version,
            log: self.log_end.end(),
        }
    }
}
