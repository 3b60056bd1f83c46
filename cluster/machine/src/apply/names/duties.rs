//! Duties: storage steps that the log has decided. Each has an owner that carries it out.

use std::sync::Arc;

use holdfast_proto::types::{SessionId, ShareId};

use crate::apply::*;
use crate::command::{DutyId, FileLocation, IntentId};
use crate::legacy::LegacyRule;
use crate::outcome::{Duty, DutyKind};
use crate::state::DutyRecord;

impl StateTransition<'_> {
    /// Begins the deletion of a file whose last open is closed, as soon as nothing else holds
    /// the file or its name.
    pub(in crate::apply) fn begin_delete(&mut self, key: FileKey) -> Option<Duty> {
        let queued = self.state.file(key)?.queued_deletions.to_vec();
        queued.into_iter().find_map(|(share, location)| self.begin_delete_at(key, share, location))
    }

    fn begin_delete_at(
        &mut self,
        key: FileKey,
        share: ShareId,
        location: FileLocation,
    ) -> Option<Duty> {
        let file = self.state.file(key)?;
        let name = NameKey::of(&location);
        let (is_open, has_streams) =
            self.state.legacy_uses_of_whole_file(key).unwrap_or_else(|| {
                (file.is_open_by(&name), self.state.has_streams_in_use_by(key, &name))
            });
        if is_open {
            // An intent has opened the file meanwhile. The deletion begins again when that open is closed.
            sometimes!("opened_before_its_deletion_began");
            self.dequeue_deletion(key, &name);
            return None;
        }
        let is_busy = file.overwriting.is_some() || file.duty.is_some() || has_streams;
        if is_busy
            || self.state.reservation(&name).is_some()
            || self.state.is_reserved_for_lookup(&location)
        {
            sometimes!("deletion_waits_for_the_name");
            return None;
        }
        if self.state.moving_directory_above(&location).is_some() {
            // The storage would not find the name, and the file would stay.
            return None;
        }
        // A deletion that has waited for a stream has not checked its guards since its close.
        if self.state.is_tree_guarded_by_step(key, &location) {
            return None;
        }
        let directory = file.is_directory();
        let recycle = file.recycle_request_at(&location).cloned();
        self.dequeue_deletion(key, &name);
        let owner = self.duty_owner_at(&location);
        let kind = DutyKind::Delete { file: key, location, directory };
        Some(self.begin_duty(owner, key, |id| Duty { id, share, kind, recycle }))
    }

    /// Records that the name at `location` is to be deleted as soon as nothing reserves it.
    pub(crate) fn queue_deletion(&mut self, key: FileKey, share: ShareId, location: FileLocation) {
        let name = NameKey::of(&location);
        self.legacy_dequeue_other_names(key);
        self.dequeue_deletion(key, &name);
        self.state.indexes.queued_deletions.insert((name, key));
        self.file_mut(key).queued_deletions.push((share, location));
    }

    /// Cancels the pending removal of one name of a file, and returns what was recorded of it.
    pub(crate) fn dequeue_deletion(
        &mut self,
        key: FileKey,
        name: &NameKey,
    ) -> Option<(ShareId, FileLocation)> {
        let file = self.file_mut(key);
        let at = file
            .queued_deletions
            .iter()
            .position(|(_, location)| NameKey::of(location) == *name)?;
        let removed = file.queued_deletions.remove(at);
        self.state.indexes.queued_deletions.remove(&(name.clone(), key));
        Some(removed)
    }

    /// Creates a duty and reserves its names, which the caller has found free.
    pub(in crate::apply) fn begin_duty(
        &mut self,
        owner: NodeIncarnation,
        file: FileKey,
        make: impl FnOnce(DutyId) -> Duty,
    ) -> Duty {
        self.state.counters.duty += 1;
        let id = DutyId(self.state.counters.duty);
        let duty = make(id);
        for location in duty.locations() {
            invariant!(
                self.state.reservation(&NameKey::of(location)).is_none(),
                "a duty begins only at free names"
            );
        }
        let exempt_lease = self.state.file(file).and_then(|state| *state.exempt_lease);
        for dir in duty.changed_directories() {
            self.track_listing_change(dir, exempt_lease);
        }
        let record = DutyRecord { owner, duty: duty.clone(), session: None };
        self.state.indexes.link_duty(&record);
        for file in [Some(file), record.replaced_open_file()].into_iter().flatten() {
            let other = self.file_mut(file).duty.replace(id);
            invariant!(other.is_none(), "a file has one duty at a time");
        }
        self.state.duties.insert(id, Arc::new(record));
        duty
    }

    /// Records the session whose request has begun a duty.
    pub(in crate::apply) fn record_duty_session(
        &mut self,
        duty: DutyId,
        session: Option<SessionId>,
    ) {
        if !self.state.has_legacy_rule(LegacyRule::DutyWithoutSession)
            && let Some(record) = self.state.duties.get_mut(&duty)
        {
            Arc::make_mut(record).session = session;
        }
    }

    /// Sends a duty to its owner, for duties that no outcome reports.
    pub(in crate::apply) fn dispatch_duty(&mut self, duty: Duty) {
        let Some(record) = self.state.duty(duty.id) else {
            return inconsistency::report("a duty is sent out after its end");
        };
        self.emit(Effect::RunDuty { to: record.owner.node, duty });
    }

    /// The owner of a duty at `location` that this entry begins without a client's request.
    pub(in crate::apply) fn duty_owner_at(&self, location: &FileLocation) -> NodeIncarnation {
        let holder = self.state.delegation_holder_at(location);
        holder.unwrap_or_else(|| {
            self.state.default_duty_owner(self.submitter(), location.parent.volume)
        })
    }

    /// Gives intents and duties to another incarnation if their owner has ended or is fenced on the volume. If there is
    /// no other incarnation, they keep their owner until a node joins, or serves the moving volume.
    pub(in crate::apply) fn reassign_orphaned_steps(&mut self) {
        let intents: Vec<(IntentId, NodeIncarnation)> = self
            .state
            .intents()
            .filter_map(|(id, intent)| {
                Some((id, self.state.next_step_owner(intent.owner, intent.volume())?))
            })
            .collect();
        sometimes!("create_passes_to_another_node", !intents.is_empty());
        for (id, successor) in intents {
            if let Some(intent) = self.state.intents.get_mut(&id) {
                let intent = Arc::make_mut(intent);
                intent.owner = successor;
                intent.orphaned = true;
            }
            self.emit(Effect::ResolveIntent { to: successor.node, intent: id });
        }
        let duties: Vec<(DutyId, NodeIncarnation)> = self
            .state
            .duties()
            .filter_map(|record| {
                Some((
                    record.duty.id,
                    self.state.next_step_owner(record.owner, record.file().volume)?,
                ))
            })
            .collect();
        sometimes!("storage_step_passes_to_another_node", !duties.is_empty());
        for (id, successor) in duties {
            if let Some(record) = self.state.duties.get_mut(&id) {
                let record = Arc::make_mut(record);
                record.owner = successor;
                let duty = record.duty.clone();
                self.emit(Effect::RunDuty { to: successor.node, duty });
            }
        }
    }
}
