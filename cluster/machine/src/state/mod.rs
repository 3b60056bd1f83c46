//! The replicated state and `apply`, the only way to change it.
//!
//! Invariant: pure. The state before an entry and the entry determine the state after it, on every node and at any
//! time. Nothing here depends on clocks, I/O, randomness, the order of a hash map or the node that it runs on.
//!
//! Invalid commands are refused. Only invariants of the state itself are asserted, because a panic would stop every
//! replica at the same entry.

mod address;
mod coherence;
mod deadline;
mod decided_here;
mod delegation;
mod file_state;
mod indexes;
mod intent;
mod invariants;
pub mod limits;
mod local_step;
mod node;
mod partial_fence;
mod path_quota;
mod pending_effects;
mod read;
mod replay_cache;
mod session;
mod settings;
mod submit_history;
mod transient_open;
mod volume_health;
mod wait;

use std::sync::Arc;

use holdfast_proto::types::{FileKey, FoldedName, NodeId, SessionId, Sid};
use imbl::{OrdMap, OrdSet};

use crate::apply::Transition;
use crate::change::Change;
use crate::command::{Command, DutyId, IntentId, NodeLife, SubmitId};
use crate::effect::Effect;
use crate::log_time::LogTime;
use crate::outcome::Outcome;

pub use address::{Addresses, Destination, FloatingAddress};
pub use coherence::CoherenceRecord;
pub use deadline::DeadlineRow;
pub use delegation::{Delegation, is_beneath};
pub use file_state::{
    Binding, BreakTimer, Breaking, ByteLock, Contender, Contention, FileState, Lease, LeaseId,
    Open, ShareMode, is_addressable, is_stat_only, level_of_state, state_of_level,
};
pub(crate) use file_state::{DeletedName, SortedLocks};
pub use indexes::{Beneath, GuidUse};
pub use intent::{DutyRecord, Intent, NameHolder};
pub use local_step::LocalStep;
pub(crate) use local_step::Trace;
pub use node::{NodeEnd, NodeRecord, NodeStatus};
pub(crate) use partial_fence::ScopedProof;
pub(crate) use path_quota::surplus;
pub use replay_cache::ReplayCache;
pub use session::SessionRecord;
pub use settings::{
    ClusterInfo, FIRST_RID, GroupRecord, ShareRecord, UnfitVolume, UserRecord, VolumeMark,
};
pub(crate) use submit_history::SubmitHistoryParts;
pub use submit_history::{SubmitHistory, SubmitLookup};
pub use transient_open::TransientOpen;
pub use wait::{NameKey, Reservation, Wait, WaitNumber, WaitOn};

pub(crate) use indexes::Indexes;

/// Counters from which ids are taken. No id is given out twice.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Counters {
    pub joins: u32,
    pub open: u64,
    pub intent: u64,
    pub duty: u64,
    pub wait: u64,
    pub share: u64,
    pub rid: u32,
}

impl Default for Counters {
    fn default() -> Counters {
        Counters { joins: 0, open: 0, intent: 0, duty: 0, wait: 0, share: 0, rid: FIRST_RID }
    }
}

/// Everything that the cluster agrees on. Equal on every node that applied the same entries.
/// A clone is cheap: the tables are persistent maps.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    pub(crate) time: LogTime,
    pub(crate) cluster: Option<ClusterInfo>,
    pub(crate) counters: Counters,
    pub(crate) nodes: OrdMap<NodeId, NodeRecord>,
    /// Nodes that were removed from the cluster.
    pub(crate) removed: OrdSet<NodeId>,
    pub(crate) shares: OrdMap<FoldedName, ShareRecord>,
    pub(crate) users: OrdMap<FoldedName, UserRecord>,
    /// Names of domain users who have logged on, each with its domain (`EXAMPLE\jane`).
    pub(crate) domain_users: OrdMap<Sid, String>,
    pub(crate) groups: OrdMap<FoldedName, GroupRecord>,
    pub(crate) sessions: OrdMap<SessionId, SessionRecord>,
    pub(crate) replay_cache: ReplayCache,
    pub(crate) files: OrdMap<FileKey, Arc<FileState>>,
    pub(crate) intents: OrdMap<IntentId, Arc<Intent>>,
    pub(crate) duties: OrdMap<DutyId, Arc<DutyRecord>>,
    pub(crate) waits: OrdMap<WaitNumber, Arc<Wait>>,
    pub(crate) windows: OrdMap<NodeLife, SubmitHistory>,
    pub(crate) addresses: Addresses,
    pub(crate) indexes: Indexes,
    /// Directories in which one node decides alone.
    pub(crate) delegations: OrdMap<FileKey, Delegation>,
    /// A second state whose files queries find, too. In the copies that a node publishes to itself, this is what it
    /// decides alone. During a [`LocalStep`], it is the replicated state. Never replicated.
    pub(crate) counterpart: Option<Arc<State>>,
}

/// One log entry, decoded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The leader's stamp: elapsed leader time since its previous entry, at most
    /// [`LogTime::STEP_MAX_NANOS`].
    pub elapsed_nanos: u64,
    /// The submitting node, and the number of the submit.
    pub submit: SubmitId,
    pub command: Command,
}

/// The result of applying one entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Applied {
    pub outcome: Outcome,
    /// Effects in order. The ordinal of an effect is its position.
    pub effects: Vec<Effect>,
    /// Changes in order, for clients that watch directories.
    pub changes: Vec<Change>,
}

impl State {
    /// Applies the entry at log index `index`: the only way to change the state.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> Applied {
        let elapsed = entry.elapsed_nanos.min(LogTime::STEP_MAX_NANOS);
        self.time = LogTime(self.time.0.saturating_add(elapsed));
        Transition::new(self, index, entry.submit).run(&entry.command)
    }
}
