//! Rules of the node, the helper and the device that can be switched off where they meet the model.
//!
//! The rules inside the state machine and the keeper are switched off by their planted bugs.

use holdfast_device::CopyPolicy;

use crate::world::World;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A node holds its responses until a copy that has fallen behind lacks the generation. With only two faults, the next
    /// two rules protect such a copy too, so all three are switched off.
    ResponsesWaitForGeneration,
    /// An outdated copy that still has the log's generation does not connect while the volume has no owner. That matters
    /// only if somebody connects an empty disk by hand, so the next rule is switched off too.
    OutdatedCopyIsIsolated,
    /// An empty disk does not connect unless the other host serves.
    EmptyDiskWaitsForServer,
    /// The helper compares a disk with the mark that its copy once had, before DRBD connects.
    DiskIsReadBeforeItConnects,
    /// DRBD's fence-peer handler asks the log.
    HandlerAsksLog,
    /// The shared disk refuses the writes of a host without the reservation.
    ReservationsAreEnforced,
    /// A node shows the helper that it runs, also while it waits for the log.
    NodeSendsHeartbeats,
    /// The helper abandons a suspended mount whose node is gone.
    HelperEndsSuspensions,
    /// The helper makes DRBD drop a peer whose disk hangs, before the owner counts as stalled.
    HangingPeerIsDropped,
    /// The helper proves its host's disk by reading it.
    DiskIsProbed,
    /// A copy loses a split brain only while another host serves.
    OnlySupersededCopyIsDiscarded,
    /// A copy loses a split brain while another host serves.
    SupersededCopyIsDiscarded,
    /// A copy of the wrong generation does not connect, unless it is overwritten as a whole.
    RejectedCopyIsDistrusted,
    /// A node starts its keeper only when all members are updated.
    NodeWaitsForUpdate,
    /// The source of random numbers does not repeat itself.
    GenerationsAreRandom,
    /// A node keeps a volume open until its keeper removes it.
    NodeKeepsVolumeOpen,
    /// Only the keeper lets clients use a moving volume.
    OnlyKeeperAdmitsClients,
}

impl World {
    pub fn follows(&self, rule: Rule) -> bool {
        match (self.disabled_rule, rule) {
            (
                Some(Rule::ResponsesWaitForGeneration | Rule::OutdatedCopyIsIsolated),
                Rule::EmptyDiskWaitsForServer,
            ) => false,
            (disabled, _) => disabled != Some(rule),
        }
    }

    /// The policy that reaches the helper if the node of `host` asks for `policy`.
    pub fn effective_policy(&self, host: usize, policy: CopyPolicy) -> CopyPolicy {
        let is_outdated =
            self.log.volume().is_some_and(|it| it.is_outdated(self.log.node_ids[host]));
        match (self.disabled_rule, policy) {
            (
                Some(Rule::ResponsesWaitForGeneration | Rule::OutdatedCopyIsIsolated),
                CopyPolicy::Isolate,
            ) if is_outdated => CopyPolicy::Outdate,
            (Some(Rule::OnlySupersededCopyIsDiscarded), CopyPolicy::Keep | CopyPolicy::Outdate) => {
                CopyPolicy::Discard
            }
            (Some(Rule::SupersededCopyIsDiscarded), CopyPolicy::Discard) => CopyPolicy::Keep,
            (Some(Rule::RejectedCopyIsDistrusted), CopyPolicy::Isolate | CopyPolicy::Overwrite) => {
                CopyPolicy::Keep
            }
            _ => policy,
        }
    }
}
