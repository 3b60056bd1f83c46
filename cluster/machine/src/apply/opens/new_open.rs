//! What OpenFile, BeginCreate and GrantCreate share: the checks of [MS-SMB2] 3.3.5.9 in their
//! order, and the making of the open.

use std::sync::Arc;

use holdfast_proto::types::{CreateAction, LeaseState, OpenId, Sid};

use super::replay::is_replay_eligible;
use crate::apply::*;
use crate::command::{
    FileLocation, LeaseInstance, LeaseName, LeaseRequest, OpenDurability, OpenTerms,
};
use crate::legacy::LegacyRule;
use crate::log_time::LogTime;
use crate::outcome::{GrantBarrier, LeaseGrant, OpenGrant};
use crate::state::{
    ConflictResolution, Contender, LeaseId, Open, OpenBinding, PathLookup, ShareMode, ShareRecord,
    excess_path_bytes, guards_of_open, level_of_state, limits, state_of_level,
};

/// What a new open is made of.
pub(in crate::apply) struct NewOpen<'t> {
    pub terms: &'t OpenTerms,
    pub file: FileKey,
    pub location: FileLocation,
    pub directory: bool,
    pub action: CreateAction,
}

/// What a CREATE does to the content of an existing file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::apply) enum ContentChange {
    Keep,
    Overwrite,
}

/// Which open a grant describes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::apply) enum GrantKind {
    /// An open that this entry has created.
    New,
    /// An existing open, for a replayed CREATE or a reconnect.
    Reattached,
}

impl ClusterState {
    /// What has to happen before `contender` can open `file`. None if nothing is recorded of the file.
    pub(in crate::apply) fn open_conflicts(
        &self,
        file: FileKey,
        contender: &Contender,
    ) -> Option<ConflictResolution> {
        let reachable = |lease| self.is_lease_reachable(lease);
        let is_ending = |incarnation| !self.is_active(incarnation);
        let state = self.file(file)?;
        let mut resolution = state.resolve_open_conflicts(contender, &reachable, &is_ending);
        // 3.3.4.7 closes a durable open only for a break, and opens of one lease never break each other.
        let is_cached_by_contender = |open: &OpenId| {
            let lease = state
                .open(*open)
                .and_then(Open::lease_id)
                .filter(|id| Some(*id) == contender.lease);
            lease
                .and_then(|id| state.lease(id))
                .is_some_and(|lease| lease.state.contains(LeaseState::HANDLE))
        };
        if !self.has_legacy_rule(LegacyRule::OwnLeaseClosesDurableOpen)
            && resolution.opens_to_close.iter().any(is_cached_by_contender)
        {
            resolution.refusal = Some(CommandRefusal::SharingViolation);
        }
        Some(resolution)
    }
}

impl StateTransition<'_> {
    /// The checks that come before those of the file itself. `Some` ends the command or makes it wait.
    pub(in crate::apply) fn check_open_preconditions(
        &mut self,
        submit_id: SubmitId,
        terms: &OpenTerms,
        location: &FileLocation,
        target: Option<FileKey>,
    ) -> Option<CommandDecision> {
        if let Err(refusal) = self.check_terms(submit_id, terms, location) {
            return Some(refusal.into());
        }
        if let Some(decision) = self.check_create_guid(submit_id, terms) {
            return Some(decision);
        }
        if self.is_outdated(PathLookup::new(terms.looked_up_at, location, target)) {
            return Some(CommandRefusal::PlaceChanged.into());
        }
        if let Some(other_file) = self.other_file_with_lease_key(terms, target) {
            // The open that has the key may still be withdrawn.
            let blocker = self.state.staged_intent(other_file).map(WaitTarget::Intent);
            return Some(
                blocker.map_or(CommandRefusal::InvalidParameter.into(), CommandDecision::Wait),
            );
        }
        if let Some(wait_target) = self.state.legacy_wait(|steps| steps.for_name(location)) {
            return Some(CommandDecision::Wait(wait_target));
        }
        if let Some(file) = target.filter(|file| self.state.takeover_of(*file).is_some()) {
            sometimes!("open_waits_for_a_takeover");
            return Some(CommandDecision::Wait(WaitTarget::File(file)));
        }
        self.state
            .legacy_wait(|steps| steps.for_overwrite(location, target))
            .map(CommandDecision::Wait)
    }

    /// What a CREATE of `file` has to wait for after it has closed opens that were in its way.
    pub(in crate::apply) fn blocker_after_closes(
        &self,
        location: &FileLocation,
        file: FileKey,
    ) -> Option<WaitTarget> {
        self.recheck_guards(|| guards_of_open(location, file))
            .or_else(|| self.state.legacy_wait(|steps| steps.for_name(location)))
    }

    fn check_terms(
        &self,
        submit_id: SubmitId,
        terms: &OpenTerms,
        location: &FileLocation,
    ) -> Result<(), CommandRefusal> {
        let session = self.state.session(terms.session).ok_or(CommandRefusal::NoSession)?;
        if session.incarnation != submitter_of(submit_id) {
            return Err(CommandRefusal::NoSession);
        }
        if session.client_guid != terms.client_guid {
            return Err(CommandRefusal::InvalidParameter);
        }
        self.state.share(terms.share).ok_or(CommandRefusal::NotFound)?;
        Self::check_location(location)?;
        let opens = self.state.open_count();
        let session_is_full = self.state.session_open_count(terms.session) >= limits::SESSION_OPENS;
        let has_room = self
            .state
            .indexes
            .path_quota
            .has_room(terms.session, excess_path_bytes(location.approximate_size()));
        if opens >= limits::OPENS || session_is_full || !has_room {
            return Err(CommandRefusal::InsufficientResources);
        }
        Ok(())
    }

    /// The other file to which the lease key belongs (3.3.5.9.8, 3.3.5.9.11), unless that file is to be deleted.
    fn other_file_with_lease_key(
        &self,
        terms: &OpenTerms,
        target: Option<FileKey>,
    ) -> Option<FileKey> {
        let request = terms.lease?;
        let id = LeaseId { client_guid: terms.client_guid, key: request.key.into() };
        let (file, lease) = self.state.lease(id)?;
        (Some(file) != target && !lease.file_delete_on_close).then_some(file)
    }

    /// Checks a requested open against an existing file. Unless the open is refused, breaks are begun and conflicting
    /// disconnected opens are closed. Such a close may be the file's last, so everything is checked again after one.
    /// `None`: nothing prevents the open.
    pub(in crate::apply) fn resolve_open_conflicts(
        &mut self,
        terms: &OpenTerms,
        location: &FileLocation,
        file: FileKey,
        content: ContentChange,
    ) -> Option<CommandDecision> {
        if let Some(decision) = self.close_app_instance_opens(terms, location, file) {
            return Some(decision);
        }
        let overwrites = content == ContentChange::Overwrite;
        let contender = Contender {
            lease: terms
                .lease
                .map(|lease| LeaseId { client_guid: terms.client_guid, key: lease.key.into() }),
            mode: ShareMode::of_contender(terms.access, terms.share_access, overwrites),
            overwrites,
            is_apple_client: terms.is_apple_client,
        };
        loop {
            if self.state.is_delete_pending_at(file, location) {
                return Some(CommandRefusal::DeletePending.into());
            }
            let resolution = self.state.open_conflicts(file, &contender).unwrap_or_default();
            if let Some(refusal) = resolution.refusal {
                return Some(refusal.into());
            }
            let is_closing = |open: &OpenId| self.state.open(*open).is_some_and(Open::is_closing);
            let changes = !resolution.opens_to_close.iter().all(is_closing)
                || !resolution.leases_to_revoke.is_empty();
            let waits = self.apply_resolution(file, resolution).must_wait;
            if !changes {
                return waits.then_some(CommandDecision::Wait(WaitTarget::File(file)));
            }
            if let Some(wait_target) = self.blocker_after_closes(location, file) {
                sometimes!("what_gave_way_was_the_last_open");
                return Some(CommandDecision::Wait(wait_target));
            }
        }
    }

    /// Closes the opens, revokes the leases and begins the breaks that `resolution` lists.
    pub(in crate::apply) fn apply_resolution(
        &mut self,
        file: FileKey,
        resolution: ConflictResolution,
    ) -> ResolutionStatus {
        sometimes!("absent_opens_give_way", !resolution.opens_to_close.is_empty());
        for duty in self.force_close(resolution.opens_to_close.iter().copied()) {
            self.dispatch_duty(duty);
        }
        // A closing open is still in the way. Its end marks the file as dirty.
        let awaits_close =
            resolution.opens_to_close.iter().any(|open| self.state.open(*open).is_some());
        let must_recheck = !resolution.leases_to_revoke.is_empty()
            && !self.state.has_legacy_rule(LegacyRule::RevocationIgnoresShareModes);
        self.revoke_leases(file, resolution.leases_to_revoke);
        for (lease, to) in resolution.breaks {
            // A break that runs already is not begun again: a file may have thousands of leases, and each break that
            // ends causes another check of all.
            let needed = lease.break_target(to);
            let running_break = self.state.lease(lease).and_then(|(_, lease)| *lease.breaking);
            let is_running =
                running_break.is_some_and(|breaking| needed.contains(breaking.final_target()));
            if !is_running {
                self.begin_break(file, lease, to);
            }
        }
        ResolutionStatus { must_wait: resolution.must_wait || awaits_close, must_recheck }
    }

    /// Resolves conflicts of share modes on `file`, which `find_conflicts` lists. `None`: none is left.
    pub(in crate::apply) fn resolve_share_conflicts(
        &mut self,
        file: FileKey,
        find_conflicts: impl Fn(&ClusterState) -> Option<ConflictResolution>,
    ) -> Option<CommandDecision> {
        loop {
            let resolution = find_conflicts(self.state)?;
            if let Some(refusal) = resolution.refusal {
                return Some(refusal.into());
            }
            let status = self.apply_resolution(file, resolution);
            if !status.must_recheck {
                return status.must_wait.then_some(CommandDecision::Wait(WaitTarget::File(file)));
            }
        }
    }

    /// Creates the open, bound to its session if that still exists. Otherwise the open waits for its client. The caller
    /// closes it if it is not durable.
    pub(in crate::apply) fn create_open(&mut self, new: NewOpen<'_>) -> OpenId {
        let terms = new.terms;
        self.state.counters.open += 1;
        let id = OpenId(self.state.counters.open);
        self.file_mut(new.file).directory = new.directory;
        let lease = self.grant_requested_lease(&new, id);
        let oplock =
            if lease.is_none() { self.grant_requested_oplock(&new, id) } else { LeaseState::NONE };
        let caches = lease.map_or(oplock, |lease| lease.state);
        let incarnation = self.state.active_session_server(terms.session);
        let durability = self.granted_durability(&new, caches);
        let binding = match incarnation {
            Some(incarnation) => OpenBinding::Bound { incarnation, session: terms.session },
            None => OpenBinding::Disconnected { deadline: self.reconnect_deadline(durability) },
        };
        let (owner, location) = self.share_allocations(terms, new.location);
        let open = Open {
            id,
            generation: 1,
            binding,
            client_guid: terms.client_guid,
            owner,
            share: terms.share,
            location,
            desired_access_raw: terms.desired_access_raw,
            access: terms.access,
            share_access: terms.share_access,
            disposition: terms.disposition,
            create_options_raw: terms.create_options_raw,
            create_options: terms.create_options,
            file_attributes: terms.file_attributes,
            durability,
            create_guid: terms.create_guid,
            used: !is_replay_eligible(terms, new.directory, durability),
            lease_key: lease.map(|lease| lease.key),
            oplock: level_of_state(oplock).0,
            channel_sequence: terms.channel_sequence,
            action: new.action,
            lock_sequences: Default::default(),
            search: None.into(),
            barrier_passed: false,
            former_path: None.into(),
            app_instance: terms.app_instance.into(),
            position: 0,
            watches_tree: false,
            is_apple_client: terms.is_apple_client,
            mode: 0,
        };
        self.add_open(new.file, open);
        self.wake_app_instance_waiters(id);
        id
    }

    /// The owner and location of a new open, in the allocations of its session's previous open where their values are equal.
    fn share_allocations(
        &self,
        terms: &OpenTerms,
        mut location: FileLocation,
    ) -> (Arc<Sid>, FileLocation) {
        let opens = self.state.indexes.session_opens.get(terms.session);
        let previous = opens.and_then(|ids| self.state.open(*ids.get_max()?));
        if let Some(open) = previous.filter(|open| open.location.ancestors == location.ancestors) {
            location.ancestors = Arc::clone(&open.location.ancestors);
        }
        let owner = match previous {
            Some(open) if *open.owner == terms.owner => Arc::clone(&open.owner),
            _ => Arc::new(terms.owner.clone()),
        };
        (owner, location)
    }

    /// Grants the lease that the CREATE requests. None if the key belongs to another file, or for a directory unless
    /// the lease is of version 2.
    fn grant_requested_lease(&mut self, new: &NewOpen<'_>, open: OpenId) -> Option<LeaseGrant> {
        let fits = |request: &LeaseRequest| !new.directory || request.version == 2;
        let request: LeaseRequest = new.terms.lease.filter(fits)?;
        let id = LeaseId { client_guid: new.terms.client_guid, key: request.key.into() };
        if self.state.lease(id).is_some_and(|(file, _)| file != new.file) {
            return None;
        }
        let deletes = new
            .terms
            .create_options
            .contains(holdfast_proto::types::CreateOptions::DELETE_ON_CLOSE);
        let client = new.terms.client_guid;
        let instance = match self.state.has_legacy_rule(LegacyRule::LeasesWithoutInstance) {
            true => LeaseInstance::default(),
            false => LeaseInstance::beginning_with(open),
        };
        let counts_empty_grant = self.state.has_legacy_rule(LegacyRule::EpochWithoutCaching);
        self.update_lease(new.file, id, |file| {
            file.grant_lease(client, &request, instance, deletes, counts_empty_grant)
        });
        let (_, lease) = self.state.lease(id)?;
        Some(lease.to_grant(request.key))
    }

    /// Grants the oplock that the CREATE requests ([MS-FSA] 2.1.5.18). Directories have none.
    fn grant_requested_oplock(&mut self, new: &NewOpen<'_>, open: OpenId) -> LeaseState {
        let requested = state_of_level(new.terms.oplock);
        let mut granted = LeaseState::NONE;
        if !requested.is_empty() && !new.directory {
            let id = LeaseId { client_guid: new.terms.client_guid, key: LeaseName::Oplock(open) };
            self.update_lease(new.file, id, |file| granted = file.grant_oplock(id, requested));
        }
        granted
    }

    /// The granted durability (3.3.5.9.6, 3.3.5.9.10) of an open whose client may cache `caches`.
    fn granted_durability(&self, new: &NewOpen<'_>, caches: LeaseState) -> OpenDurability {
        let timers = self.state.timers();
        let share: Option<&ShareRecord> = self.state.share(new.terms.share);
        let available = new.terms.continuously_available
            && share.is_some_and(|share| self.state.is_continuously_available(&share.settings));
        let limited = |requested: u64, default: u64| match requested {
            0 => default,
            _ => requested.min(timers.durable_max_millis),
        };
        match new.terms.durability {
            // An open with an oplock does not become persistent. How it should behave is not specified: Windows drops
            // the oplock silently when the client reconnects, and Samba does not grant such opens either.
            OpenDurability::Persistent { timeout_millis } if available && new.terms.oplock == 0 => {
                let default = share
                    .map(|share| share.settings.ca_timeout_millis)
                    .filter(|millis| *millis != 0)
                    .unwrap_or(timers.persistent_millis);
                OpenDurability::Persistent { timeout_millis: limited(timeout_millis, default) }
            }
            OpenDurability::Durable { timeout_millis }
            | OpenDurability::Persistent { timeout_millis }
                if !new.directory && caches.contains(LeaseState::HANDLE) =>
            {
                let timeout_millis = limited(timeout_millis, timers.durable_millis);
                OpenDurability::Durable { timeout_millis }
            }
            _ => OpenDurability::None,
        }
    }

    /// The deadline of an open whose client disconnects now.
    pub(crate) fn reconnect_deadline(&self, durability: OpenDurability) -> LogTime {
        match durability {
            OpenDurability::None => self.state.time,
            OpenDurability::Durable { timeout_millis }
            | OpenDurability::Persistent { timeout_millis }
            | OpenDurability::Resilient { timeout_millis } => {
                self.state.time.plus_millis(timeout_millis)
            }
        }
    }

    /// The open as the response describes it, with the barrier that its grant needs. A lease with READ limits the plain
    /// I/O of other opens, and so do locks whose barrier may not have been passed.
    pub(in crate::apply) fn build_grant(&mut self, id: OpenId, kind: GrantKind) -> OpenGrant {
        let file = self.state.file_of_open(id).expect("an open that is granted is in the index");
        let index = self.index;
        let state = self.file_mut(file);
        let barrier = state.grant_barrier(file, id, index);
        if barrier.nodes.is_empty()
            && let Some(open) = state.open_mut(id)
        {
            open.barrier_passed = true;
        }
        self.state.describe_grant(file, id, kind, barrier)
    }
}

impl ClusterState {
    /// The open as the response describes it.
    pub(super) fn describe_grant(
        &self,
        file: FileKey,
        id: OpenId,
        kind: GrantKind,
        barrier: GrantBarrier,
    ) -> OpenGrant {
        let state = self.file(file).expect("a file with an open has a state");
        let directory = state.is_directory();
        let open = state.open(id).expect("an open that is granted is in its file");
        let held = open.lease_id().and_then(|id| state.lease(id));
        let lease = held.zip(open.lease_key).map(|(lease, key)| lease.to_grant(key));
        let oplock = held.filter(|_| open.lease_key.is_none());
        OpenGrant {
            open: open.open_ref(),
            file,
            location: open.location.clone(),
            directory,
            share: open.share,
            action: open.action,
            access: open.access,
            share_access: open.share_access,
            create_options: open.create_options,
            durability: open.durability,
            create_guid: open.create_guid,
            lease,
            oplock: oplock.map_or(0, |oplock| level_of_state(oplock.state).0),
            channel_sequence: open.channel_sequence,
            reattached: kind == GrantKind::Reattached,
            barrier,
            search: Option::clone(&open.search),
            position: open.position,
            mode: open.mode,
        }
    }
}

/// What remains of a [`ConflictResolution`] after it was applied.
pub(in crate::apply) struct ResolutionStatus {
    pub must_wait: bool,
    /// A lease was revoked instead of broken. Its resilient opens stay, and their share modes may still conflict.
    must_recheck: bool,
}
