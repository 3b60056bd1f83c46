//! The opens of a file, by id and by other keys that are looked up.
//!
//! Invariant: the secondary indexes follow from the opens, so that snapshots do not contain them.

use std::sync::Arc;

use holdfast_proto::types::{AccessMask, OpenId};
use imbl::OrdSet;

use super::lease::LeaseId;
use super::open::Open;
use super::share_modes::{ShareMode, ShareModeClass};
use crate::collections::SmallMap;
use crate::command::NodeIncarnation;

/// Up to this number, lookups scan all opens. Most files have one open, and the smallest index would need a third of
/// that open's memory.
const LINEAR_SCAN_MAX: usize = 16;

/// The opens of a file.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct OpenTable {
    by_id: SmallMap<OpenId, Arc<Open>>,
    /// None while there are few opens.
    indexes: Option<Arc<OpenIndexes>>,
}

/// Secondary indexes over the opens of a file that has many, so that lookups need not scan all of them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct OpenIndexes {
    by_lease: OrdSet<(LeaseId, OpenId)>,
    by_share_class: OrdSet<(ShareModeClass, OpenId)>,
    /// Opens that are served.
    by_incarnation: OrdSet<(NodeIncarnation, OpenId)>,
    /// Persistent opens whose clients are disconnected.
    disconnected_persistent: OrdSet<OpenId>,
}

impl OpenIndexes {
    fn link(&mut self, open: &Open) {
        self.by_lease.extend(open.lease_id().map(|lease| (lease, open.id)));
        self.by_share_class.extend(open.share_mode().class().map(|class| (class, open.id)));
        self.link_binding(open);
    }

    fn unlink(&mut self, open: &Open) {
        if let Some(lease) = open.lease_id() {
            self.by_lease.remove(&(lease, open.id));
        }
        if let Some(class) = open.share_mode().class() {
            self.by_share_class.remove(&(class, open.id));
        }
        self.unlink_binding(open);
    }

    fn link_binding(&mut self, open: &Open) {
        match open.bound_to() {
            Some((incarnation, _)) => {
                self.by_incarnation.insert((incarnation, open.id));
            }
            None => self.disconnected_persistent.extend(open.is_persistent().then_some(open.id)),
        }
    }

    fn unlink_binding(&mut self, open: &Open) {
        match open.bound_to() {
            Some((incarnation, _)) => {
                self.by_incarnation.remove(&(incarnation, open.id));
            }
            None => {
                self.disconnected_persistent.remove(&open.id);
            }
        }
    }

    /// The open with the lowest id that conflicts with `class`.
    fn first_conflict(&self, class: ShareModeClass) -> Option<OpenId> {
        let mut next = self.by_share_class.get_min();
        let mut first = None;
        while let Some(&(other, id)) = next {
            if other.conflicts_with(class) {
                first = Some(first.map_or(id, |first: OpenId| first.min(id)));
            }
            next = self
                .by_share_class
                .range((other, OPEN_ID_MAX)..)
                .find(|(after, _)| *after != other);
        }
        first
    }

    fn incarnations(&self) -> Vec<NodeIncarnation> {
        let mut next = self.by_incarnation.get_min();
        let mut incarnations = Vec::new();
        while let Some(&(incarnation, _)) = next {
            incarnations.push(incarnation);
            next = self
                .by_incarnation
                .range((incarnation, OPEN_ID_MAX)..)
                .find(|(after, _)| *after != incarnation);
        }
        incarnations
    }
}

/// Above the id of every open.
const OPEN_ID_MAX: OpenId = OpenId(u64::MAX);

impl OpenTable {
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All opens, by id.
    pub fn iter(&self) -> impl Iterator<Item = &Open> {
        self.by_id.iter().map(|(_, open)| open.as_ref())
    }

    pub fn get(&self, id: OpenId) -> Option<&Open> {
        self.by_id.get(&id).map(|open| open.as_ref())
    }

    /// An open, to change what no index depends on. Otherwise use [`Self::update`].
    pub fn get_mut(&mut self, id: OpenId) -> Option<&mut Open> {
        self.by_id.get_mut(&id).map(Arc::make_mut)
    }

    /// The opens of a lease, by id. Takes no longer if thousands of opens belong to other leases.
    pub fn of_lease(&self, id: LeaseId) -> impl Iterator<Item = &Open> {
        let indexed = self.indexes.iter().flat_map(move |indexes| {
            indexes
                .by_lease
                .range((id, OpenId(0))..=(id, OPEN_ID_MAX))
                .filter_map(|(_, open)| self.get(*open))
        });
        indexed.chain(self.unindexed().filter(move |open| open.lease_id() == Some(id)))
    }

    /// The opens whose share modes exclude `mode`, by id. Takes no time if there are none.
    pub fn conflicting_with(&self, mode: ShareMode) -> impl Iterator<Item = &Open> {
        let first = match &self.indexes {
            Some(indexes) => mode.class().and_then(|class| indexes.first_conflict(class)),
            None => Some(OpenId(0)),
        };
        let opens = first.into_iter().flat_map(|first| self.by_id.range(first..));
        let opens = opens.map(|(_, open)| open.as_ref());
        opens.filter(move |open| open.share_mode().conflicts_with(mode))
    }

    /// True if an open has DELETE access. Takes no longer with many opens.
    pub fn any_may_delete(&self) -> bool {
        let indexed = self
            .indexes
            .as_ref()
            .and_then(|indexes| indexes.first_conflict(ShareModeClass::NO_DELETE));
        indexed.is_some() || self.unindexed().any(|open| open.access.contains(AccessMask::DELETE))
    }

    /// Persistent opens whose clients are disconnected, by id.
    pub fn disconnected_persistent(&self) -> impl Iterator<Item = &Open> {
        let indexed = self.indexes.iter().flat_map(|indexes| &indexes.disconnected_persistent);
        let is_match = |open: &&Open| open.is_disconnected() && open.is_persistent();
        indexed.filter_map(|id| self.get(*id)).chain(self.unindexed().filter(is_match))
    }

    /// The incarnations that serve an open, in order.
    pub fn incarnations(&self) -> Vec<NodeIncarnation> {
        match &self.indexes {
            Some(indexes) => indexes.incarnations(),
            None => {
                let incarnations: OrdSet<NodeIncarnation> =
                    self.iter().filter_map(|open| Some(open.bound_to()?.0)).collect();
                incarnations.into_iter().collect()
            }
        }
    }

    /// True if an open other than `id` is served.
    pub fn has_other_bound_open(&self, id: OpenId) -> bool {
        let indexed =
            self.indexes.iter().flat_map(|indexes| &indexes.by_incarnation).map(|(_, open)| *open);
        let served = self.unindexed().filter(|open| !open.is_disconnected());
        indexed.chain(served.map(|open| open.id)).any(|other| other != id)
    }

    /// All opens if there are few. None if there are many, because lookups then use the indexes.
    fn unindexed(&self) -> impl Iterator<Item = &Open> {
        self.iter().take(if self.indexes.is_none() { LINEAR_SCAN_MAX } else { 0 })
    }

    pub fn insert(&mut self, open: Open) {
        if let Some(indexes) = &mut self.indexes {
            Arc::make_mut(indexes).link(&open);
        }
        self.by_id.insert(open.id, Arc::new(open));
        if self.indexes.is_none() {
            self.indexes = self.build_indexes();
        }
    }

    pub fn remove(&mut self, id: OpenId) -> Option<Open> {
        let open = self.by_id.remove(&id)?;
        if self.by_id.len() <= LINEAR_SCAN_MAX {
            self.indexes = None;
        } else if let Some(indexes) = &mut self.indexes {
            Arc::make_mut(indexes).unlink(&open);
        }
        Some(Arc::unwrap_or_clone(open))
    }

    /// Changes an open in place. Returns the open before and after the change.
    pub fn update(
        &mut self,
        id: OpenId,
        change: impl FnOnce(&mut Open),
    ) -> Option<(Arc<Open>, &Open)> {
        let open = self.by_id.get_mut(&id)?;
        let before = Arc::clone(open);
        change(Arc::make_mut(open));
        let index_keys = |open: &Open| {
            (open.lease_id(), open.share_mode().class(), open.bound_to(), open.is_persistent())
        };
        if let Some(indexes) = &mut self.indexes
            && index_keys(&before) != index_keys(open)
        {
            let indexes = Arc::make_mut(indexes);
            indexes.unlink(&before);
            indexes.link(open);
        }
        Some((before, open))
    }

    /// Changes the binding of an open, and nothing else.
    pub fn update_binding(&mut self, id: OpenId, bind: impl FnOnce(&mut Open)) {
        let Some(open) = self.by_id.get_mut(&id).map(Arc::make_mut) else { return };
        let mut indexes = self.indexes.as_mut().map(Arc::make_mut);
        if let Some(indexes) = &mut indexes {
            indexes.unlink_binding(open);
        }
        bind(open);
        if let Some(indexes) = &mut indexes {
            indexes.link_binding(open);
        }
    }

    /// True if the stored indexes equal those that follow from the opens.
    pub fn indexes_are_consistent(&self) -> bool {
        self.indexes == self.build_indexes()
    }

    fn build_indexes(&self) -> Option<Arc<OpenIndexes>> {
        (self.by_id.len() > LINEAR_SCAN_MAX).then(|| {
            let mut indexes = OpenIndexes::default();
            self.iter().for_each(|open| indexes.link(open));
            Arc::new(indexes)
        })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::*;

    use super::*;
    use crate::command::{FileLocation, OpenDurability};
    use crate::log_time::LogTime;
    use crate::state::OpenBinding;

    /// An open whose lease has that key.
    fn open(id: u64, key: u8) -> Open {
        Open {
            id: OpenId(id),
            generation: 1,
            binding: OpenBinding::Disconnected { deadline: LogTime(0) },
            client_guid: Guid::ZERO,
            owner: Arc::new(Sid::new(5, &[18])),
            share: ShareId(1),
            location: FileLocation::default(),
            desired_access_raw: AccessMask::READ_DATA,
            access: AccessMask::READ_DATA,
            share_access: ShareAccess::READ,
            disposition: CreateDisposition::OPEN,
            create_options_raw: CreateOptions::NONE,
            create_options: CreateOptions::NONE,
            file_attributes: FileAttributes::NORMAL,
            durability: OpenDurability::None,
            create_guid: None,
            used: false,
            lease_key: Some(Guid([key; 16])),
            oplock: 0,
            channel_sequence: 0,
            action: CreateAction::Opened,
            lock_sequences: Default::default(),
            search: None.into(),
            barrier_passed: false,
            former_path: None.into(),
            app_instance: None.into(),
            position: 0,
            mode: 0,
            watches_tree: false,
            is_apple_client: false,
        }
    }

    /// A persistent open that is served or disconnected, depending on `id`.
    fn varied_open(id: u64) -> Open {
        let incarnation = |node| NodeIncarnation { node: NodeId(node), number: Incarnation(1) };
        let bound =
            OpenBinding::Bound { incarnation: incarnation(id % 2), session: SessionId::new(1, 1) };
        let open = open(id, (id % 3) as u8);
        let binding = if id.is_multiple_of(5) { open.binding } else { bound };
        let durability = OpenDurability::Persistent { timeout_millis: 1 };
        // Some opens access only attributes. Some of the others do not share WRITE.
        let access =
            [AccessMask::READ_DATA, AccessMask::READ_ATTRIBUTES][usize::from(id.is_multiple_of(4))];
        let share_access = ShareAccess(if id % 7 == 3 { 1 } else { 7 });
        Open { binding, durability, access, share_access, ..open }
    }

    /// Compares each lookup with a search through all opens.
    fn check(opens: &OpenTable) {
        let ids = |found: &mut dyn Iterator<Item = &Open>| -> Vec<u64> {
            found.map(|open| open.id.0).collect()
        };
        assert!(opens.indexes_are_consistent());
        assert_eq!(opens.indexes.is_none(), opens.len() <= LINEAR_SCAN_MAX);
        for lease in 0..3 {
            let id = open(0, lease).lease_id();
            let all = &mut opens.iter().filter(|open| open.lease_id() == id);
            assert_eq!(ids(&mut opens.of_lease(id.unwrap())), ids(all));
        }
        for access in [AccessMask::READ_DATA, AccessMask::WRITE_DATA, AccessMask::READ_ATTRIBUTES] {
            let mode = ShareMode { access, share: ShareAccess(7) };
            let all = &mut opens.iter().filter(|open| open.share_mode().conflicts_with(mode));
            assert_eq!(ids(&mut opens.conflicting_with(mode)), ids(all));
        }
        let all = &mut opens.iter().filter(|open| open.is_disconnected() && open.is_persistent());
        assert_eq!(ids(&mut opens.disconnected_persistent()), ids(all));
        let served = || opens.iter().filter_map(|open| Some((open.bound_to()?.0, open.id)));
        let incarnations: std::collections::BTreeSet<NodeIncarnation> =
            served().map(|(incarnation, _)| incarnation).collect();
        assert_eq!(opens.incarnations(), Vec::from_iter(incarnations));
        for id in opens.iter().map(|open| open.id) {
            assert_eq!(opens.has_other_bound_open(id), served().any(|(_, other)| other != id));
        }
    }

    #[test]
    fn opens_are_found_in_small_and_large_tables() {
        const MOST: u64 = 2 * LINEAR_SCAN_MAX as u64;
        let mut opens = OpenTable::default();
        for id in 0..MOST {
            check(&opens);
            opens.insert(varied_open(id));
        }
        // `indexes_are_consistent` notices a change that bypasses the indexes. `update` and `update_binding` update the
        // indexes.
        let changes: [fn(&mut Open); 4] = [
            |open| open.lease_key = None,
            |open| open.share_access = ShareAccess::NONE,
            |open| open.binding = OpenBinding::Disconnected { deadline: LogTime(0) },
            |open| *open = varied_open(6),
        ];
        for change in changes {
            let mut unsorted = opens.clone();
            change(unsorted.get_mut(OpenId(6)).unwrap());
            assert!(!unsorted.indexes_are_consistent());
            opens.update(OpenId(6), change);
            check(&opens);
        }
        for binding in [OpenBinding::Disconnected { deadline: LogTime(0) }, varied_open(6).binding]
        {
            opens.update_binding(OpenId(6), |open| open.binding = binding);
            check(&opens);
        }
        for id in 0..MOST {
            check(&opens);
            assert_eq!(opens.remove(OpenId(id)).map(|open| open.id), Some(OpenId(id)));
        }
        assert!(opens.is_empty());
    }
}
