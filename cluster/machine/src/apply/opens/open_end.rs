//! How an open ends, or stays behind for its client ([MS-SMB2] 3.3.4.17, 3.3.7.1).

use holdfast_proto::types::CreateAction;
use holdfast_proto::types::{LeaseState, OpenId, ShareId, Sid};

use super::closing::DirectoryContent;
use crate::apply::*;
use crate::command::{FileLocation, OpenDurability};
use crate::legacy::LegacyRule;
use crate::outcome::Duty;
use crate::outcome::RecycleRequest;
use crate::state::{CloseCause, FileState, LeaseId, NameKey, Open, OpenBinding};

/// Which opens survive the end of the session or node that served them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::apply) enum SurvivalRule {
    /// Persistent and resilient ones, and durable ones whose handle lease is held and not breaking.
    Reclaimable,
    /// Like `Reclaimable`, if the memory of their host is lost. A durable or resilient open does not survive if data
    /// that was written through it may have been only there. Otherwise its client would flush through another node and
    /// get a success response, although the data is lost.
    ReclaimableIfStable,
    /// Every persistent, resilient or durable one.
    AllDurable,
    /// No open.
    CloseAll,
}

impl StateTransition<'_> {
    fn survives(&self, open: &Open, file: &FileState, survival: SurvivalRule) -> bool {
        match (survival, open.durability) {
            (SurvivalRule::CloseAll, _) | (_, OpenDurability::None) => false,
            (_, OpenDurability::Persistent { .. }) | (SurvivalRule::AllDurable, _) => true,
            (SurvivalRule::ReclaimableIfStable, _) if !open.writes_are_stable() => false,
            (_, OpenDurability::Resilient { .. }) => true,
            (
                SurvivalRule::Reclaimable | SurvivalRule::ReclaimableIfStable,
                OpenDurability::Durable { .. },
            ) => open.lease_id().and_then(|lease| file.lease(lease)).is_some_and(|lease| {
                lease.breaking.is_none() && lease.state.contains(LeaseState::HANDLE)
            }),
        }
    }

    /// Detaches opens from their session, or closes them if they do not survive. Returns the detached opens, and the
    /// duties that began with the closes. The caller dispatches the duties.
    pub(in crate::apply) fn detach_or_close(
        &mut self,
        opens: Vec<OpenId>,
        survival: SurvivalRule,
    ) -> (Vec<OpenId>, Vec<Duty>) {
        let mut detached = Vec::new();
        let mut closed = Vec::new();
        for id in opens {
            let Some((file, state, open)) = self.state.open_with_file(id) else { continue };
            if self.survives(open, state, survival) {
                let deadline = self.reconnect_deadline(open.durability);
                let oplock = open.lease_id().filter(|lease| lease.key.is_oplock());
                self.bind_open(id, OpenBinding::Disconnected { deadline });
                if let Some(oplock) = oplock {
                    self.on_oplock_client_disconnected(file, oplock);
                }
                self.mark_dirty(file);
                detached.push(id);
            } else {
                closed.push(id);
            }
        }
        (detached, self.force_close(closed))
    }

    /// Closes opens without a request of their clients, or marks them as closing. The caller dispatches the duties.
    pub(in crate::apply) fn force_close(
        &mut self,
        opens: impl IntoIterator<Item = OpenId>,
    ) -> Vec<Duty> {
        let mut opens = Vec::from_iter(opens);
        opens
            .retain(|open| !self.defer_close(*open, CloseCause::Server, DirectoryContent::Unknown));
        self.close_with_cause(opens, CloseCause::Server)
    }

    /// Closes opens and removes their locks. A lease ends with its last open, and a pending deletion begins with the
    /// last open of the file. Directory leases break if data may have been written through the opens.
    pub(in crate::apply) fn close_with_cause(
        &mut self,
        opens: impl IntoIterator<Item = OpenId>,
        cause: CloseCause,
    ) -> Vec<Duty> {
        let mut files: BTreeMap<FileKey, ClosedOpens> = BTreeMap::new();
        let mut listings = BTreeSet::new();
        for id in opens {
            let Some((file, open)) = self.remove_open(id) else { continue };
            let sets_delete_pending =
                open.deletes_on_close() && !self.state.is_delete_pending_at(file, &open.location);
            let exempt_lease = self.file_mut(file).parent_lease(&open);
            if sets_delete_pending {
                // A file that was created in order to be deleted on close is temporary.
                let recycle = self
                    .recycle_request(file, &open)
                    .filter(|_| open.action != CreateAction::Created);
                self.mark_delete_pending(file, &open.location, exempt_lease, recycle);
            }
            let exempt_lease = exempt_lease.filter(|_| cause != CloseCause::Server);
            let directory = self.file_mut(file).directory;
            if !directory && open.may_write() && cause != (CloseCause::Client { unchanged: true }) {
                listings.insert((open.location.listing_directory(), exempt_lease));
            }
            let closed = files.entry(file).or_default();
            closed.sets_delete_pending |= sets_delete_pending;
            closed.opens.insert(id);
            closed.leases.extend(open.lease_id());
            closed.exempt_lease = exempt_lease;
            closed.add_location(open.share, open.location);
        }
        let duties =
            files.into_iter().filter_map(|(file, closed)| self.finish_closes(file, closed));
        let duties = duties.collect();
        for (dir, exempt_lease) in listings {
            self.break_listing_leases(dir, exempt_lease);
        }
        duties
    }

    /// Carries out what follows for a file after some of its opens were removed.
    fn finish_closes(&mut self, file: FileKey, mut closed: ClosedOpens) -> Option<Duty> {
        self.mark_dirty(file);
        self.release_locks_and_leases(file, &closed.opens, std::mem::take(&mut closed.leases));
        if closed.sets_delete_pending {
            self.report_delete_pending(file);
            self.break_handles_for_deletion(file, None);
        }
        let base_file = closed.locations.last().map(|(_, location)| location);
        let base_file =
            base_file.filter(|location| location.is_stream()).map(|location| location.parent);
        if let Some(base_file) = base_file
            && self.state.file(base_file).is_some_and(|base| !base.queued_deletions.is_empty())
            && !self.state.has_legacy_rule(LegacyRule::ExemptionOutlastsStreams)
        {
            self.limit_exemption_to_closer(base_file, closed.exempt_lease);
        }
        if self.state.delete_pending(file) {
            self.queue_deletions_of_closed_names(file, closed);
        }
        // The deletion of a stream's file may have waited for this.
        self.begin_delete(file).or_else(|| self.begin_delete(base_file?))
    }

    /// Records the deletion of names that are delete pending and by which the file is not open any more.
    fn queue_deletions_of_closed_names(&mut self, file: FileKey, mut closed: ClosedOpens) {
        let state = self.file_mut(file);
        if !state.legacy_keep_last_location(&mut closed.locations) {
            closed.locations.retain(|(_, location)| {
                state.is_delete_pending_at(location) && !state.is_open_by(&NameKey::of(location))
            });
        }
        if closed.locations.is_empty() {
            return;
        }
        self.limit_exemption_to_closer(file, closed.exempt_lease);
        for (share, location) in closed.locations {
            let name = NameKey::of(&location);
            let base_name =
                (!self.state.has_legacy_rule(LegacyRule::StreamBreaksByFile)).then_some(&name);
            for stream in self.open_streams_by(file, &location) {
                self.break_handles_for_deletion(stream, base_name);
                self.mark_dirty(stream);
            }
            self.queue_deletion(file, share, location);
        }
    }

    /// Called for a close that a deletion has waited for. The client that requested the deletion does not know when it happens,
    /// unless the close is its own, and so its directory lease has to break.
    fn limit_exemption_to_closer(&mut self, file: FileKey, closer_lease: Option<LeaseId>) {
        let state = self.file_mut(file);
        *state.exempt_lease = state.exempt_lease.filter(|lease| Some(*lease) == closer_lease);
    }

    /// The open streams of a file that were opened by that name of it.
    fn open_streams_by(&self, file: FileKey, location: &FileLocation) -> BTreeSet<FileKey> {
        let mut streams = self.state.open_streams(file);
        if !streams.is_empty() && !self.state.has_legacy_rule(LegacyRule::DeletionByFile) {
            let name = NameKey::of(location);
            let is_by = |open: &Open| is_stream_open_by(open, &name);
            streams.retain(|stream| {
                self.state.file(*stream).is_some_and(|stream| stream.opens().any(is_by))
            });
        }
        streams
    }

    /// Selects the opens of a file that the deletion or rename of its name at `location` concerns.
    pub(in crate::apply) fn opens_by_name(
        &self,
        location: &FileLocation,
    ) -> impl Fn(&Open) -> bool + use<> {
        let name = NameKey::of(location);
        let concerns_all = self.state.has_legacy_rule(LegacyRule::DeletionByFile);
        move |open| concerns_all || open.was_opened_by(&name)
    }

    /// The recycle bin for a deletion through `open`. Directories and streams are not kept.
    pub(in crate::apply) fn recycle_request(
        &self,
        file: FileKey,
        open: &Open,
    ) -> Option<RecycleRequest> {
        let settings = &self.state.share(open.share)?.settings;
        let is_kept = settings.policy.recycle_days.is_some()
            && !open.location.is_stream()
            && !self.state.file(file)?.is_directory();
        is_kept.then(|| RecycleRequest {
            deleted_by: Sid::clone(&open.owner),
            share: open.share,
            root: settings.root_of(&open.location.path),
        })
    }

    /// Marks the name at `location` to be deleted with the last open by it. `exempt_lease` is the directory lease of
    /// the client that requests the deletion.
    pub(in crate::apply) fn mark_delete_pending(
        &mut self,
        file: FileKey,
        location: &FileLocation,
        exempt_lease: Option<LeaseId>,
        recycle: Option<RecycleRequest>,
    ) {
        let by_name = !self.state.has_legacy_rule(LegacyRule::DeletionByFile);
        let state = self.file_mut(file);
        // Another client may have requested the deletion of another name.
        let is_only = state.delete_pending_names.is_empty();
        match by_name {
            true => state.set_name_delete_pending(NameKey::of(location), recycle),
            false => state.delete_pending = true,
        }
        *state.exempt_lease = exempt_lease.filter(|_| state.duty.is_none() && is_only);
    }

    /// Removes the locks of closed opens, and the leases that no open holds any more.
    fn release_locks_and_leases(
        &mut self,
        file: FileKey,
        opens: &BTreeSet<OpenId>,
        leases: BTreeSet<LeaseId>,
    ) {
        let state = self.file_mut(file);
        state.remove_locks_of(opens);
        for lease in state.leases_without_opens(leases) {
            self.update_lease(file, lease, |state| {
                state.remove_lease(lease);
            });
        }
    }

    /// Breaks handle leases on a file that is deleted with its last open, so that clients close handles that they only
    /// cache. For a stream that goes with its file, `base_name` is the name that the file loses.
    fn break_handles_for_deletion(&mut self, file: FileKey, base_name: Option<&NameKey>) {
        let reachable = |lease| self.state.is_lease_reachable(lease);
        let Some(state) = self.state.file(file) else { return };
        let is_affected = |open: &Open| match base_name {
            Some(name) => is_stream_open_by(open, name),
            // A stream is not marked itself if it goes with its file.
            None => !state.delete_pending() || state.is_delete_pending_at(&open.location),
        };
        let resolution = state.resolve_name_conflicts(None, &is_affected, &reachable);
        let purged: Vec<_> =
            resolution.opens_to_close.iter().filter_map(|open| self.remove_open(*open)).collect();
        let leases = purged.iter().filter_map(|(_, open)| open.lease_id()).collect();
        self.release_locks_and_leases(file, &resolution.opens_to_close, leases);
        self.revoke_leases(file, resolution.leases_to_revoke);
        for (lease, to) in resolution.breaks {
            self.begin_break(file, lease, to);
        }
    }
}

/// True if the open of a stream has reached its file by `name`.
fn is_stream_open_by(open: &Open, name: &NameKey) -> bool {
    NameKey::of(&open.location.parent_location()) == *name
}

/// Opens of one file that are closed by one entry.
#[derive(Default)]
struct ClosedOpens {
    opens: BTreeSet<OpenId>,
    leases: BTreeSet<LeaseId>,
    /// One of these opens made the file delete pending.
    sets_delete_pending: bool,
    /// The locations of the opens, in the order of their closes.
    locations: Vec<(ShareId, FileLocation)>,
    /// The directory lease of the client that closed the last open.
    exempt_lease: Option<LeaseId>,
}

impl ClosedOpens {
    /// Adds the location of an open. Most files have one name, so that the last location is often the same.
    fn add_location(&mut self, share: ShareId, location: FileLocation) {
        if self.locations.last().is_some_and(|(_, last)| *last == location) {
            self.locations.pop();
        }
        self.locations.push((share, location));
    }
}
