//! Conflicts of a requested open with what others hold on the file, and how they are resolved: by a refusal, by lease
//! breaks, or by closing disconnected opens.
//!
//! Opens of one lease never break each other. For holders whose client is disconnected, [MS-SMB2] 3.3.5.9 and 3.3.4.7
//! apply: a persistent open makes the contender wait or has it refused, any other open is closed.

use std::collections::BTreeSet;

use holdfast_proto::types::{AccessMask, LeaseState, OpenId, ShareAccess};

use super::lease::{Lease, LeaseId};
use super::share_modes::{ShareMode, breaks_no_oplock, is_stat_only};
use super::{FileState, Open};
use crate::command::NodeIncarnation;
use crate::outcome::CommandRefusal;
use crate::sometimes;
use crate::state::wait::NameKey;

/// An open that is requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Contender {
    pub lease: Option<LeaseId>,
    pub mode: ShareMode,
    /// The content is about to be replaced.
    pub overwrites: bool,
    /// The client has negotiated Apple's extensions.
    pub is_apple_client: bool,
}

/// What has to happen before a contender can be granted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConflictResolution {
    /// The contender is refused. All other fields are invalid then.
    pub refusal: Option<CommandRefusal>,
    /// Leases and oplocks to break, and to what.
    pub breaks: Vec<(LeaseId, LeaseState)>,
    /// Disconnected opens that are closed in favour of the contender.
    pub opens_to_close: BTreeSet<OpenId>,
    /// Leases whose client is disconnected and cannot acknowledge a break. They are revoked, and the resilient opens
    /// that hold them stay without a lease (3.3.4.7).
    pub leases_to_revoke: BTreeSet<LeaseId>,
    /// The contender has to wait: for the end of a break, or for the last sessions of an incarnation that is fenced.
    pub must_wait: bool,
}

impl ConflictResolution {
    fn refused(refusal: CommandRefusal) -> ConflictResolution {
        ConflictResolution { refusal: Some(refusal), ..ConflictResolution::default() }
    }
}

impl FileState {
    /// Resolves the conflicts of `contender`. `reachable` returns whether a lease's client can be notified. The opens
    /// of an incarnation that `is_ending` are not in use any more: the contender waits for them instead of
    /// being refused.
    pub fn resolve_open_conflicts(
        &self,
        contender: &Contender,
        reachable: &dyn Fn(LeaseId) -> bool,
        is_ending: &dyn Fn(NodeIncarnation) -> bool,
    ) -> ConflictResolution {
        if self.delete_pending {
            return ConflictResolution::refused(CommandRefusal::DeletePending);
        }
        if let Some(refusal) = self.refusal_by_disconnected_open(contender) {
            sometimes!("kept_out_by_a_client_that_is_away");
            return ConflictResolution::refused(refusal);
        }
        let mut resolution = ConflictResolution::default();
        // Each handle lease is broken once, however many opens belong to it.
        let mut broken_handle_leases = BTreeSet::new();
        for open in self.opens.conflicting_with(contender.mode) {
            let lease = self.foreign_lease(open, contender);
            if let Some((id, lease)) = lease.filter(|(_, l)| l.state.contains(LeaseState::HANDLE)) {
                // The holder may close the file now. Further breaks are begun only if it does not.
                if broken_handle_leases.insert(id) {
                    let to = lease.state.without(LeaseState::HANDLE);
                    self.add_break(&mut resolution, id, lease, to, true, reachable);
                }
            } else if open.is_disconnected() && open.is_persistent() {
                return ConflictResolution::refused(CommandRefusal::FileNotAvailable);
            } else if open.is_disconnected() && !open.is_resilient() {
                resolution.opens_to_close.insert(open.id);
            } else if open.bound_to().is_some_and(|(incarnation, _)| is_ending(incarnation)) {
                sometimes!("waits_for_the_other_proofs_of_a_life");
                resolution.must_wait = true;
            } else {
                return ConflictResolution::refused(CommandRefusal::SharingViolation);
            }
        }
        if broken_handle_leases.is_empty() {
            self.add_caching_breaks(&mut resolution, contender, reachable);
        }
        resolution
    }

    /// True if share modes alone exclude the contender. That decides the error for a request that has waited too long.
    pub fn share_modes_conflict(&self, mode: ShareMode) -> bool {
        self.opens.conflicting_with(mode).next().is_some()
    }

    fn foreign_lease(&self, open: &Open, contender: &Contender) -> Option<(LeaseId, &Lease)> {
        let id = open.lease_id().filter(|id| Some(*id) != contender.lease)?;
        Some((id, self.lease(id)?))
    }

    /// The refusal of a contender by a disconnected persistent open. The file stays available only under a handle
    /// lease, which can be broken when the client reconnects. With byte-range locks on the file, the lease needs WRITE,
    /// too. The rule does not apply to directories.
    fn refusal_by_disconnected_open(&self, contender: &Contender) -> Option<CommandRefusal> {
        if self.directory {
            return None;
        }
        // Macs take no lease with a persistent open, so each of their files would be reserved. Nor do they repeat a refused
        // CREATE. Share modes, locks and lease breaks protect the absent client all the same.
        let concerns_mac = |open: &Open| contender.is_apple_client || open.is_apple_client;
        for open in self.opens.disconnected_persistent().filter(|open| !concerns_mac(open)) {
            if open.lease_id().is_some() && open.lease_id() == contender.lease {
                continue;
            }
            let state = open
                .lease_id()
                .and_then(|id| self.lease(id))
                .map_or(LeaseState::NONE, |lease| lease.state);
            let locked = !self.locks.is_empty() && !state.contains(LeaseState::WRITE);
            if !state.contains(LeaseState::HANDLE) || locked {
                return Some(CommandRefusal::FileNotAvailable);
            }
        }
        None
    }

    /// Adds the breaks that caching needs. An open that accesses more than attributes takes WRITE. An overwrite takes
    /// everything, but waits only for leases with WRITE.
    fn add_caching_breaks(
        &self,
        resolution: &mut ConflictResolution,
        contender: &Contender,
        reachable: &dyn Fn(LeaseId) -> bool,
    ) {
        let access = contender.mode.access;
        for (id, lease) in self.leases().filter(|(id, _)| Some(*id) != contender.lease) {
            let is_attribute_only = match id.key.is_oplock() {
                true => breaks_no_oplock(access),
                false => is_stat_only(access),
            };
            if is_attribute_only && !contender.overwrites {
                continue;
            }
            let exclusive = lease.is_exclusive();
            if contender.overwrites && !lease.state.is_empty() {
                self.add_break(resolution, id, lease, LeaseState::NONE, exclusive, reachable);
            } else if exclusive {
                let to = lease.state.without(LeaseState::WRITE);
                let waits = true;
                self.add_break(resolution, id, lease, to, waits, reachable);
            }
        }
    }

    /// Adds the break of a lease, or what takes its place if the client cannot be notified. The contender waits if
    /// `wait` is set, or if a running break leaves bits that have to go: another break takes those.
    fn add_break(
        &self,
        resolution: &mut ConflictResolution,
        id: LeaseId,
        lease: &Lease,
        to: LeaseState,
        wait: bool,
        reachable: &dyn Fn(LeaseId) -> bool,
    ) {
        if !reachable(id) && !self.is_lease_persistent(id) {
            for open in self.lease_opens(id) {
                if open.is_resilient() {
                    resolution.leases_to_revoke.insert(id);
                } else {
                    resolution.opens_to_close.insert(open.id);
                }
            }
            return;
        }
        let to = id.break_target(to);
        let needs_further_break =
            lease.breaking.is_some_and(|breaking| !to.contains(breaking.target()));
        resolution.must_wait |= wait || needs_further_break;
        resolution.breaks.push((id, to));
    }

    /// The breaks that are needed before an I/O by the holder of `own` changes cached content. Other leases lose
    /// everything, and the I/O waits only for those with WRITE.
    pub fn resolve_io_conflicts(
        &self,
        own: Option<LeaseId>,
        reachable: &dyn Fn(LeaseId) -> bool,
    ) -> ConflictResolution {
        let mut resolution = ConflictResolution::default();
        for (id, lease) in self.leases().filter(|(id, lease)| id.is_broken_by_write(lease, own)) {
            if !lease.state.is_empty() {
                let exclusive = lease.is_exclusive();
                self.add_break(&mut resolution, id, lease, LeaseState::NONE, exclusive, reachable);
            }
        }
        resolution
    }

    /// The breaks that a rename, a deletion or a change of permissions needs: HANDLE of other leases, if `concerns` is
    /// true for one of their opens.
    pub fn resolve_name_conflicts(
        &self,
        lease: Option<LeaseId>,
        concerns: &dyn Fn(&Open) -> bool,
        reachable: &dyn Fn(LeaseId) -> bool,
    ) -> ConflictResolution {
        let mut resolution = ConflictResolution::default();
        for (id, other) in self.leases().filter(|(id, _)| Some(*id) != lease) {
            if other.state.contains(LeaseState::HANDLE) && self.lease_opens(id).any(concerns) {
                let to = other.state.without(LeaseState::HANDLE);
                self.add_break(&mut resolution, id, other, to, true, reachable);
            }
        }
        resolution
    }

    /// The conflicts of a rename that gives the file's `name` to another file. An open by that name stays, but it must
    /// share DELETE or have a handle lease that can break. A disconnected client is notified of the break when it
    /// reconnects.
    pub(crate) fn resolve_replacement_conflicts(
        &self,
        name: &NameKey,
        reachable: &dyn Fn(LeaseId) -> bool,
    ) -> ConflictResolution {
        let delete_mode = ShareMode { access: AccessMask::DELETE, share: ShareAccess(7) };
        let is_disconnected = |id: LeaseId| !reachable(id) && self.is_lease_persistent(id);
        let may_close = |open: &Open| {
            open.lease_id().is_some_and(|id| {
                let lease = self.lease(id);
                lease.is_some_and(|lease| lease.state.contains(LeaseState::HANDLE))
                    && !is_disconnected(id)
            })
        };
        if self
            .opens
            .conflicting_with(delete_mode)
            .any(|open| open.was_opened_by(name) && !may_close(open))
        {
            return ConflictResolution::refused(CommandRefusal::SharingViolation);
        }
        let can_acknowledge = |id| !is_disconnected(id);
        let by_name = |open: &Open| open.was_opened_by(name);
        let mut resolution = self.resolve_name_conflicts(None, &by_name, reachable);
        resolution.must_wait &= resolution.breaks.iter().any(|(id, _)| can_acknowledge(*id));
        resolution
    }
}
