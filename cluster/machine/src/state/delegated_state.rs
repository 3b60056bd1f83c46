//! The delegated state: what the holder of delegations has decided without the log. It is a separate [`ClusterState`],
//! to which the same rules apply.
//!
//! The node publishes it as an overlay of the replicated state, so that its own queries find both. Time, sessions,
//! shares, users and nodes are always those of the replicated state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_proto::types::{FileKey, OpenId, SessionId};

use super::{ClusterState, DelegationScope, FileState, Intent, Open, SubtreeItem, limits};
use crate::command::{FileLocation, IntentId, LocatedDirectory, RecordedFile};

/// With more opens and storage steps beneath it, a directory counts as used by the log.
const SCANNED_ITEMS_MAX: usize = 256;

impl ClusterState {
    /// A copy of the replicated state, with this node's delegated state as its overlay.
    pub fn with_delegated_state(&self, delegated_state: Arc<ClusterState>) -> ClusterState {
        ClusterState { overlay: Some(delegated_state), ..self.clone() }
    }

    /// Replaces the overlay of a state that [`Self::with_delegated_state`] has made.
    pub fn set_delegated_state(&mut self, delegated_state: Arc<ClusterState>) {
        self.overlay = Some(delegated_state);
    }

    /// True if the open is in this node's delegated state. No other node uses its file then.
    pub fn is_delegated_open(&self, open: OpenId) -> bool {
        self.overlay.as_ref().is_some_and(|delegated| delegated.file_of_open(open).is_some())
    }

    /// True for a delegated open in a directory that only this node uses, so that no other node has a lease on it.
    pub fn is_exclusively_delegated_open(&self, open: OpenId) -> bool {
        let is_holder = |open: &Open| {
            self.delegation_holder_at(&open.location)
                == open.bound_to().map(|(incarnation, _)| incarnation)
        };
        self.is_delegated_open(open) && self.open(open).is_some_and(is_holder)
    }

    /// True if the intent is in this node's delegated state, and not in the log.
    pub fn is_delegated_intent(&self, intent: IntentId) -> bool {
        self.overlay.as_ref().is_some_and(|delegated| delegated.intents.contains_key(&intent))
    }

    /// Copies into a delegated state the tables that only the log changes.
    pub fn copy_shared_tables_from(&mut self, replicated: &ClusterState) {
        self.time = replicated.time;
        self.cluster = replicated.cluster.clone();
        self.nodes = replicated.nodes.clone();
        self.shares = replicated.shares.clone();
        self.users = replicated.users.clone();
        self.domain_users = replicated.domain_users.clone();
        self.sessions = replicated.sessions.clone();
        self.indexes.shares = replicated.indexes.shares.clone();
        self.indexes.user_sids = replicated.indexes.user_sids.clone();
        self.indexes.client_sessions = replicated.indexes.client_sessions.clone();
        self.indexes.node_sessions = replicated.indexes.node_sessions.clone();
    }

    /// True if both states have the same sessions. Compares pointers, so false does not mean that they differ.
    pub fn has_same_sessions(&self, other: &ClusterState) -> bool {
        self.sessions.ptr_eq(&other.sessions)
    }

    /// True if both states have the same waiting requests. Compares pointers, so false does not mean that they differ.
    pub fn has_same_waits(&self, other: &ClusterState) -> bool {
        self.waits.ptr_eq(&other.waits)
    }

    /// The sessions that have something open.
    pub fn sessions_with_opens(&self) -> impl Iterator<Item = SessionId> {
        self.indexes.session_opens.iter().map(|(session, _)| session)
    }

    /// True if there are no files or storage steps.
    pub fn is_unused(&self) -> bool {
        self.files.is_empty() && self.intents.is_empty() && self.duties.is_empty()
    }

    /// True if a storage step is under way that changes the listing of a directory.
    pub fn has_storage_steps_in(&self, dir: FileKey) -> bool {
        self.items_directly_in(dir).any(|item| !matches!(item, SubtreeItem::Open(_)))
    }

    /// The files that a delegation of `dir` covers and that are in use, also the directory itself. None while a storage step is
    /// under way there.
    pub fn files_under_delegation(
        &self,
        dir: FileKey,
        scope: DelegationScope,
    ) -> Option<BTreeSet<FileKey>> {
        let is_covered =
            |item: &SubtreeItem| scope == DelegationScope::Tree || self.is_directly_in(*item, dir);
        let mut files = BTreeSet::from_iter(self.file(dir).map(|_| dir));
        for item in self.subtree_items(dir).filter(is_covered) {
            match item {
                SubtreeItem::Open(open) => files.extend(self.file_of_open(open)),
                SubtreeItem::Intent(_) | SubtreeItem::Duty(_) => return None,
            }
        }
        Some(files)
    }

    /// The directories, and the trees, whose delegations would cover all that is in use in the tree of `top`, now and when its
    /// storage steps have ended. None if they are too many, or if the whole tree is needed.
    pub fn used_parts_of_tree(
        &self,
        top: FileKey,
    ) -> Option<(Vec<LocatedDirectory>, Vec<LocatedDirectory>)> {
        let (mut directories, mut trees) = (BTreeMap::new(), BTreeMap::new());
        let own_opens = self
            .file(top)
            .into_iter()
            .flat_map(|file| file.opens())
            .map(|open| SubtreeItem::Open(open.id));
        for item in self.subtree_items(top).chain(own_opens) {
            let (file, locations) = match item {
                SubtreeItem::Open(id) => (self.file_of_open(id), vec![&self.open(id)?.location]),
                SubtreeItem::Duty(id) => {
                    self.duty(id).map(|record| (Some(record.file()), record.locations()))?
                }
                SubtreeItem::Intent(id) => {
                    let Intent { location, directory, .. } = self.intent(id)?;
                    // Only a tree covers a directory that has no key yet.
                    if *directory {
                        trees.insert(location.parent, location.parent_location());
                    }
                    (None, vec![location])
                }
            };
            let directory =
                file.filter(|file| self.file(*file).is_some_and(FileState::is_directory));
            for location in locations.into_iter().map(FileLocation::without_stream) {
                directories.extend(directory.map(|dir| (dir, location.clone())));
                if directory != Some(top) {
                    directories.insert(location.parent, location.parent_location());
                }
            }
        }
        directories.retain(|dir, _| !trees.contains_key(dir));
        let is_useful =
            !trees.contains_key(&top) && directories.len() + trees.len() <= limits::NARROWED_PARTS;
        let located = |all: BTreeMap<_, _>| {
            all.into_iter().map(|(dir, location)| LocatedDirectory { dir, location }).collect()
        };
        is_useful.then(|| (located(directories), located(trees)))
    }

    /// True if an open or a storage step concerns a stream of `file`, or a name in it. The state of `file` matters to these.
    pub fn has_dependents(&self, file: FileKey) -> bool {
        let depends = |location: &FileLocation| {
            location.parent == file || location.listing_directory() == file
        };
        let mut items = self.subtree_items(file);
        items.by_ref().take(SCANNED_ITEMS_MAX).any(|item| self.has_location(item, depends))
            || items.next().is_some()
    }

    /// The opens and storage steps of the streams of a file, in a delegated state. That has no stream of a directory, so the search
    /// ends at the first name beneath one.
    pub fn delegated_streams(&self, file: FileKey) -> impl Iterator<Item = SubtreeItem> {
        let is_own_stream =
            move |location: &FileLocation| location.parent == file && location.is_stream();
        self.subtree_items(file).take_while(move |item| self.has_location(*item, is_own_stream))
    }

    fn items_directly_in(&self, dir: FileKey) -> impl Iterator<Item = SubtreeItem> {
        self.subtree_items(dir).filter(move |item| self.is_directly_in(*item, dir))
    }

    /// Makes `first` the next id of an open, an intent and a duty: the start of the range that came with a delegation.
    pub fn allocate_ids_from(&mut self, first: u64) {
        let before = first - 1;
        let counters = &mut self.counters;
        counters.open = before;
        counters.intent = before;
        counters.duty = before;
    }

    /// The highest id that was allocated to an open, an intent or a duty.
    pub fn last_allocated_id(&self) -> u64 {
        self.counters.open.max(self.counters.intent).max(self.counters.duty)
    }

    /// The state of a file, to be recorded in the log.
    pub fn export_file(&self, file: FileKey) -> Option<RecordedFile> {
        let state = Arc::clone(self.files.get(&file)?);
        Some(RecordedFile { file, state })
    }

    /// Removes a file from the delegated state, because it is decided in the log from now on.
    pub fn remove_file(&mut self, file: FileKey) {
        if let Some(state) = self.files.remove(&file) {
            self.indexes.unlink_file(file, &state);
        }
    }
}
