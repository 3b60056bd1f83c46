//! What nodes should do after an entry was applied. Effects are only hints: a node that missed one derives it from the
//! state again.

use holdfast_proto::types::{ClientGuid, LeaseState, NodeId};

use crate::command::{IntentId, LeaseName, NodeIncarnation, SubmitId};
use crate::outcome::{Duty, Outcome};

/// Position of an effect in the log, by which nodes drop repeats.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct EffectId {
    pub index: u64,
    pub ordinal: u32,
}

/// A break notification ([MS-SMB2] 2.2.23), kept in the state until it is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct BreakNotification {
    pub client_guid: ClientGuid,
    pub key: LeaseName,
    pub current: LeaseState,
    pub new: LeaseState,
    /// One more than the last epoch that was sent to the client. Ignored by the client of a version 1 lease.
    pub epoch: u16,
    pub ack_required: bool,
}

/// What a node should do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Send the notification over any connection of its client, then submit [`crate::command::Command::BreakSent`]. An
    /// incarnation sends each epoch once, unless the open was reattached since.
    SendBreak { to: NodeIncarnation, notification: BreakNotification },
    /// Respond to the waiting request of that submit: it is decided.
    WaitResolved { wait: SubmitId, outcome: Outcome },
    /// Carry out a duty: the node owns it now.
    RunDuty { to: NodeId, duty: Duty },
    /// Resolve an intent that the node owns now: check the storage for its intent marker, then grant or drop it.
    ResolveIntent { to: NodeId, intent: IntentId },
    /// `fencer` must obtain a fence proof for the suspected incarnation.
    Fence { fencer: NodeId, incarnation: NodeIncarnation },
    /// Stop waiting for the incarnation at grant barriers: it has ended.
    IncarnationEnded { incarnation: NodeIncarnation },
}
