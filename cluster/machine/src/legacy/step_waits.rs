//! The storage steps for which each rule waits before version 23. Since then, one check of the guards precedes all rules.

use std::collections::BTreeSet;

use holdfast_proto::types::{AccessMask, FileKey, OpenId};

use super::LegacyRule;
use crate::apply::CommandDecision;
use crate::command::{FileLocation, OpenTerms};
use crate::outcome::{CommandRefusal, DutyKind};
use crate::state::{
    ClusterState, FileState, Intent, NameHolder, NameKey, Open, SubtreeItem, WaitTarget,
};

/// A state whose version has no guards.
#[derive(Clone, Copy)]
pub(crate) struct StepWaits<'s>(&'s ClusterState);

impl ClusterState {
    /// What `rule` waits for, if the active version has no guards.
    pub(crate) fn legacy_wait(
        &self,
        rule: impl FnOnce(StepWaits<'_>) -> Option<WaitTarget>,
    ) -> Option<WaitTarget> {
        self.has_legacy_rule(LegacyRule::WaitsWithoutGuards).then(|| rule(StepWaits(self)))?
    }

    /// True if the file has a storage step, and no guard shows that.
    pub(crate) fn legacy_has_step(&self, key: FileKey) -> bool {
        let has_step = |file: &FileState| file.duty.is_some() || file.overwriting.is_some();
        self.has_legacy_rule(LegacyRule::WaitsWithoutGuards)
            && (self.file(key).is_some_and(has_step) || self.staged_intent(key).is_some())
    }

    /// The first storage step among the `items` beneath a rename delays or refuses it. An open that no step concerns decides at
    /// once. `None`: there is no step, or it has guards.
    pub(crate) fn legacy_decide_steps_beneath(
        &self,
        items: &[SubtreeItem],
        stays_behind: &dyn Fn(&Open) -> bool,
    ) -> Option<CommandDecision> {
        if !self.has_legacy_rule(LegacyRule::WaitsWithoutGuards) {
            return None;
        }
        let steps = StepWaits(self);
        let step = *items.iter().find(|item| !matches!(item, SubtreeItem::Open(_)))?;
        let is_decisive =
            |open: &Open| stays_behind(open) && steps.for_name(&open.location).is_none();
        let files: BTreeSet<FileKey> = self.files_of_opens(items).collect();
        let is_refused = !self.has_legacy_rule(LegacyRule::StepBeneathRefusesRename)
            && files.iter().any(|file| self.has_unbreakable_open(*file, &is_decisive));
        let blocker = steps.for_step_beneath(step).filter(|_| !is_refused);
        Some(blocker.map_or(CommandRefusal::AccessDenied.into(), CommandDecision::Wait))
    }
}

fn name_of(intent: &Intent) -> WaitTarget {
    WaitTarget::Name(NameKey::of(&intent.location))
}

impl<'s> StepWaits<'s> {
    /// The reservation of the name, a rename of a directory above it, or the creation of its directory.
    pub fn for_name(self, location: &FileLocation) -> Option<WaitTarget> {
        let name = NameKey::of(location);
        if self.0.reservation(&name).is_some() {
            return Some(WaitTarget::Name(name));
        }
        if let Some(dir) = location.enclosing_directories().find(|dir| self.is_being_renamed(*dir))
        {
            return Some(WaitTarget::File(dir));
        }
        if self.0.has_legacy_rule(LegacyRule::NamesIgnoreNewDirectory) {
            return None;
        }
        let creates_parent = |intent: &Intent| {
            intent.directory
                && NameKey::of(&intent.location) == NameKey::of(&location.parent_location())
        };
        self.0
            .intents()
            .find(|(_, intent)| creates_parent(intent))
            .map(|(id, _)| WaitTarget::Intent(id))
    }

    /// An overwrite of the file, or of the file that has the stream.
    pub fn for_overwrite(
        self,
        location: &FileLocation,
        target: Option<FileKey>,
    ) -> Option<WaitTarget> {
        let base_file = location.is_stream().then_some(location.parent);
        let intent =
            [target, base_file].into_iter().find_map(|file| *self.0.file(file?)?.overwriting)?;
        self.0.intent(intent).map(name_of)
    }

    pub fn for_staged_create_in(self, dir: FileKey) -> Option<WaitTarget> {
        let mut intents = self.0.intents();
        intents
            .any(|(_, intent)| intent.staged.is_some() && intent.location.parent == dir)
            .then_some(WaitTarget::File(dir))
    }

    /// For a CREATE of a stream: a rename that gives the name of its file to another one. For a CREATE of `file`: the creation of
    /// a stream that it would remove, or whose open does not share DELETE.
    pub fn for_streams(
        self,
        terms: &OpenTerms,
        location: &FileLocation,
        file: Option<FileKey>,
    ) -> Option<WaitTarget> {
        if self.0.has_legacy_rule(LegacyRule::StreamsIgnoreStorageSteps) {
            return None;
        }
        if location.is_stream() {
            let name = NameKey::of(&location.parent_location());
            let NameHolder::Duty(duty) = self.0.reservation(&name)?.holder else { return None };
            let is_replaced = matches!(self.0.duty(duty)?.duty.kind, DutyKind::Rename { replace: Some(file), .. } if file == location.parent);
            return is_replaced.then_some(WaitTarget::Name(name));
        }
        let is_in_the_way = |intent: &&Intent| {
            terms.disposition.overwrites()
                || terms.access.contains(AccessMask::DELETE)
                    && !self.0.stream_shares_delete(&intent.terms, intent.target)
        };
        self.stream_intents(file?).find(is_in_the_way).map(name_of)
    }

    /// The reservation of a name of a rename, or another duty about one of its files.
    pub fn for_rename(
        self,
        from: &FileLocation,
        to: &FileLocation,
        files: [Option<FileKey>; 2],
    ) -> Option<WaitTarget> {
        self.for_name(from)
            .or_else(|| self.for_name(to))
            .or_else(|| files.into_iter().flatten().find_map(|file| self.for_duty(file)))
    }

    /// A rename to the name that its open has already.
    pub fn for_own_name(self, location: &FileLocation) -> Option<WaitTarget> {
        self.for_name(location).filter(|_| !self.0.has_legacy_rule(LegacyRule::OwnNameWithoutWait))
    }

    pub fn for_deletion_mark(self, file: FileKey) -> Option<WaitTarget> {
        self.for_duty(file)
            .filter(|_| !self.0.has_legacy_rule(LegacyRule::DeletionMarkDuringRename))
    }

    /// The rename of the open's file or of a directory above it, or the staged create of the file.
    pub fn for_reattachment(self, open: OpenId) -> Option<WaitTarget> {
        let (file, _, open) = self.0.open_with_file(open)?;
        let moving = self.0.moving_directory_above(&open.location);
        let moving = moving.or(Some(file).filter(|file| self.is_being_renamed(*file)));
        moving.map(WaitTarget::File).or_else(|| self.0.staged_intent(file).map(WaitTarget::Intent))
    }

    /// The end of a step beneath a renamed directory. None if the step refuses the rename instead.
    fn for_step_beneath(self, step: SubtreeItem) -> Option<WaitTarget> {
        let (target, refusing_rule) = match step {
            SubtreeItem::Open(_) => return None,
            SubtreeItem::Intent(id) => {
                (name_of(self.0.intent(id)?), LegacyRule::StepBeneathRefusesRename)
            }
            SubtreeItem::Duty(id) => match self.0.duty(id)?.duty.kind {
                DutyKind::Delete { file, .. } => {
                    (WaitTarget::File(file), LegacyRule::DeletionBeneathRefusesRename)
                }
                DutyKind::Restore { .. } => return None,
                DutyKind::Rename { file, .. } | DutyKind::CheckEmpty { file, .. } => {
                    (WaitTarget::File(file), LegacyRule::StepBeneathRefusesRename)
                }
            },
        };
        (!self.0.has_legacy_rule(refusing_rule)).then_some(target)
    }

    fn for_duty(self, file: FileKey) -> Option<WaitTarget> {
        self.0.file(file).and_then(FileState::duty).map(|_| WaitTarget::File(file))
    }

    fn is_being_renamed(self, file: FileKey) -> bool {
        let record = self.0.file(file).and_then(|file| self.0.duty(file.duty()?));
        record.is_some_and(|record| matches!(record.duty.kind, DutyKind::Rename { .. }))
    }

    fn stream_intents(self, file: FileKey) -> impl Iterator<Item = &'s Intent> {
        self.0.streams_in_use(file).filter_map(move |item| match item {
            SubtreeItem::Intent(id) => self.0.intent(id),
            SubtreeItem::Open(_) | SubtreeItem::Duty(_) => None,
        })
    }
}
