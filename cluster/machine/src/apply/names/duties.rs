//! Duties: storage steps that the log has decided. Each has an owner that carries it out.

use std::sync::Arc;

use holdfast_proto::types::ShareId;

use crate::apply::*;
use crate::command::{DutyId, IntentId, Place, VolumeTrouble};
use crate::outcome::{Duty, DutyKind};
use crate::planted::{self, PlantedBug};
use crate::state::{DutyRecord, NodeStatus};

impl Transition<'_> {
    /// Begins the deletion of a file whose last open is closed, as soon as nothing else holds
    /// the file or its name.
    pub(in crate::apply) fn begin_delete(&mut self, key: FileKey) -> Option<Duty> {
        let doomed = self.state.file(key)?.doomed.clone();
        doomed.into_iter().find_map(|(share, place)| self.begin_delete_at(key, share, place))
    }

    fn begin_delete_at(&mut self, key: FileKey, share: ShareId, place: Place) -> Option<Duty> {
        let file = self.state.file(key)?;
        let name = NameKey::of(&place);
        let (is_open, has_streams) = match file.delete_pending {
            true => (!file.opens.is_empty(), self.state.streams_in_use(key).next().is_some()),
            false => (file.is_open_by(&name), self.state.has_streams_in_use_by(key, &name)),
        };
        if is_open {
            // An intent has opened the file meanwhile. The deletion begins again when that open is closed.
            sometimes!("opened_before_its_deletion_began");
            self.undoom(key, &name);
            return None;
        }
        let held = file.overwriting.is_some() || file.duty.is_some() || has_streams;
        if held || self.state.reservation(&name).is_some() {
            sometimes!("deletion_waits_for_the_name");
            return None;
        }
        if self.state.moving_directory_above(&place).is_some() {
            // The storage would not find the name, and the file would stay.
            return None;
        }
        let directory = file.is_directory();
        self.undoom(key, &name);
        let owner = self.state.holder_at(&place).unwrap_or_else(|| self.carrier());
        let kind = DutyKind::Delete { file: key, place, directory };
        Some(self.begin_duty(owner, key, |id| Duty { id, share, kind }))
    }

    /// Records that the name at `place` is to be deleted as soon as nothing reserves it. If the whole file is to be
    /// deleted, this is its only recorded name.
    pub(in crate::apply) fn doom(&mut self, key: FileKey, share: ShareId, place: Place) {
        let name = NameKey::of(&place);
        let file = self.file_mut(key);
        let before: Vec<NameKey> = match file.delete_pending {
            true => file.doomed.iter().map(|(_, place)| NameKey::of(place)).collect(),
            false => vec![name.clone()],
        };
        for name in before {
            self.undoom(key, &name);
        }
        self.state.indexes.doomed.insert((name, key));
        self.file_mut(key).doomed.push((share, place));
    }

    /// Cancels the pending removal of one name of a file, and returns what was recorded of it.
    pub(in crate::apply) fn undoom(
        &mut self,
        key: FileKey,
        name: &NameKey,
    ) -> Option<(ShareId, Place)> {
        let file = self.file_mut(key);
        let at = file.doomed.iter().position(|(_, place)| NameKey::of(place) == *name)?;
        let doomed = file.doomed.remove(at);
        self.state.indexes.doomed.remove(&(name.clone(), key));
        Some(doomed)
    }

    /// Creates a duty and reserves its names, which the caller has found free.
    pub(in crate::apply) fn begin_duty(
        &mut self,
        owner: NodeLife,
        file: FileKey,
        make: impl FnOnce(DutyId) -> Duty,
    ) -> Duty {
        self.state.counters.duty += 1;
        let id = DutyId(self.state.counters.duty);
        let duty = make(id);
        let known_to = self.state.file(file).and_then(|state| state.known_to);
        for dir in duty.dirs() {
            self.foresee_listing_change(dir, known_to);
        }
        let record = DutyRecord { owner, duty: duty.clone() };
        self.state.indexes.link_duty(&record);
        for file in [Some(file), record.set_aside()].into_iter().flatten() {
            self.file_mut(file).duty = Some(id);
        }
        self.state.duties.insert(id, Arc::new(record));
        duty
    }

    /// Sends a duty to its owner, for duties that no outcome reports.
    pub(in crate::apply) fn hand_over(&mut self, duty: Duty) {
        if let Some(record) = self.state.duty(duty.id) {
            let to = record.owner.node;
            self.effect(Effect::RunDuty { to, duty });
        }
    }

    /// The life that carries out what this entry begins: the submitter, or another one if that has ended.
    pub(in crate::apply) fn carrier(&self) -> NodeLife {
        let submitter = self.submitter();
        if self.state.counts(submitter) {
            return submitter;
        }
        self.heir().unwrap_or(submitter)
    }

    /// The life that takes over storage steps: the live node with the lowest id, else a suspected one. Among those, nodes
    /// that reach all of their storage come first.
    fn heir(&self) -> Option<NodeLife> {
        let candidates =
            self.state.nodes().filter(|(_, record)| !record.has_ended() && !record.is_doomed());
        let best = candidates.min_by_key(|(_, record)| {
            let has_outage = record.volume_troubles.iter().any(VolumeTrouble::is_outage);
            (record.status != NodeStatus::Live, has_outage)
        });
        best.map(|(node, record)| record.life(node))
    }

    /// Gives intents and duties to another life if their owner has ended or is fenced on the volume. If there is no
    /// other life, they keep their owner until a node joins.
    pub(in crate::apply) fn inherit(&mut self) {
        if planted::is(PlantedBug::BegunStepsDie) {
            return;
        }
        let Some(heir) = self.heir() else { return };
        let intents: Vec<IntentId> = self
            .state
            .intents()
            .filter(|(_, intent)| self.state.is_cut_off(intent.owner, intent.volume()))
            .map(|(id, _)| id)
            .collect();
        sometimes!("create_passes_to_another_node", !intents.is_empty());
        for id in intents {
            if let Some(intent) = self.state.intents.get_mut(&id) {
                let intent = Arc::make_mut(intent);
                intent.owner = heir;
                intent.orphaned = true;
            }
            self.effect(Effect::ResolveIntent { to: heir.node, intent: id });
        }
        let duties: Vec<DutyId> = self
            .state
            .duties()
            .filter(|record| self.state.is_cut_off(record.owner, record.file().volume))
            .map(|record| record.duty.id)
            .collect();
        sometimes!("storage_step_passes_to_another_node", !duties.is_empty());
        for id in duties {
            if let Some(record) = self.state.duties.get_mut(&id) {
                let record = Arc::make_mut(record);
                record.owner = heir;
                let duty = record.duty.clone();
                self.effect(Effect::RunDuty { to: heir.node, duty });
            }
        }
    }
}
