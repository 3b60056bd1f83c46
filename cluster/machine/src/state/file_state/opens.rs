//! The opens of a file, by id and by other keys that are looked up.
//!
//! Invariant: the other orders follow from the opens, so that snapshots do not contain them.

use std::sync::Arc;

use holdfast_proto::types::{AccessMask, OpenId};
use imbl::{OrdMap, OrdSet};

use super::lease::LeaseId;
use super::open::Open;
use super::share_modes::{Part, ShareMode};
use crate::command::NodeLife;

/// Up to this number, lookups go through all opens. Most files have one open, and the smallest table of another order
/// would need a third of that open's memory.
const FEW: usize = 16;

/// The opens of a file.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Opens {
    by_id: OrdMap<OpenId, Arc<Open>>,
    /// None while there are few opens.
    orders: Option<Arc<Orders>>,
}

/// Other orders of the opens of a file that has many, so that lookups need not go through all of them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Orders {
    by_lease: OrdSet<(LeaseId, OpenId)>,
    by_part: OrdSet<(Part, OpenId)>,
    /// Opens that are served.
    by_life: OrdSet<(NodeLife, OpenId)>,
    /// Persistent opens whose clients are away.
    absent: OrdSet<OpenId>,
}

impl Orders {
    fn link(&mut self, open: &Open) {
        self.by_lease.extend(open.lease_id().map(|lease| (lease, open.id)));
        self.by_part.extend(open.share_mode().part().map(|part| (part, open.id)));
        self.link_binding(open);
    }

    fn unlink(&mut self, open: &Open) {
        if let Some(lease) = open.lease_id() {
            self.by_lease.remove(&(lease, open.id));
        }
        if let Some(part) = open.share_mode().part() {
            self.by_part.remove(&(part, open.id));
        }
        self.unlink_binding(open);
    }

    fn link_binding(&mut self, open: &Open) {
        match open.bound_to() {
            Some((life, _)) => {
                self.by_life.insert((life, open.id));
            }
            None => self.absent.extend(open.is_persistent().then_some(open.id)),
        }
    }

    fn unlink_binding(&mut self, open: &Open) {
        match open.bound_to() {
            Some((life, _)) => {
                self.by_life.remove(&(life, open.id));
            }
            None => {
                self.absent.remove(&open.id);
            }
        }
    }

    /// The open with the lowest id that excludes `part`.
    fn first_conflict(&self, part: Part) -> Option<OpenId> {
        let mut next = self.by_part.get_min();
        let mut first = None;
        while let Some(&(other, id)) = next {
            if other.excludes(part) {
                first = Some(first.map_or(id, |first: OpenId| first.min(id)));
            }
            next = self.by_part.range((other, LAST)..).find(|(after, _)| *after != other);
        }
        first
    }

    fn lives(&self) -> Vec<NodeLife> {
        let mut next = self.by_life.get_min();
        let mut lives = Vec::new();
        while let Some(&(life, _)) = next {
            lives.push(life);
            next = self.by_life.range((life, LAST)..).find(|(after, _)| *after != life);
        }
        lives
    }
}

/// Above the id of every open.
const LAST: OpenId = OpenId(u64::MAX);

impl Opens {
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// All opens, by id.
    pub fn iter(&self) -> impl Iterator<Item = &Open> {
        self.by_id.values().map(|open| open.as_ref())
    }

    pub fn get(&self, id: OpenId) -> Option<&Open> {
        self.by_id.get(&id).map(|open| open.as_ref())
    }

    /// An open, to change what no other order depends on. Otherwise use [`Self::change`].
    pub fn get_mut(&mut self, id: OpenId) -> Option<&mut Open> {
        self.by_id.get_mut(&id).map(Arc::make_mut)
    }

    /// The opens of a lease, by id. Takes no longer if thousands of opens belong to other leases.
    pub fn of_lease(&self, id: LeaseId) -> impl Iterator<Item = &Open> {
        let sorted = self.orders.iter().flat_map(move |orders| {
            orders
                .by_lease
                .range((id, OpenId(0))..=(id, LAST))
                .filter_map(|(_, open)| self.get(*open))
        });
        sorted.chain(self.looked_through().filter(move |open| open.lease_id() == Some(id)))
    }

    /// The opens whose share modes exclude `mode`, by id. Takes no time if there are none.
    pub fn in_conflict(&self, mode: ShareMode) -> impl Iterator<Item = &Open> {
        let first = match &self.orders {
            Some(orders) => mode.part().and_then(|part| orders.first_conflict(part)),
            None => Some(OpenId(0)),
        };
        let opens = first.into_iter().flat_map(|first| self.by_id.range(first..));
        let opens = opens.map(|(_, open)| open.as_ref());
        opens.filter(move |open| open.share_mode().conflicts(mode))
    }

    /// True if an open has DELETE access. Takes no longer with many opens.
    pub fn any_may_delete(&self) -> bool {
        let sorted = self.orders.as_ref().and_then(|orders| orders.first_conflict(Part::NO_DELETE));
        sorted.is_some()
            || self.looked_through().any(|open| open.access.contains(AccessMask::DELETE))
    }

    /// Persistent opens whose clients are away, by id.
    pub fn absent(&self) -> impl Iterator<Item = &Open> {
        let sorted = self.orders.iter().flat_map(|orders| &orders.absent);
        let is_absent = |open: &&Open| open.is_disconnected() && open.is_persistent();
        sorted.filter_map(|id| self.get(*id)).chain(self.looked_through().filter(is_absent))
    }

    /// The lives that serve an open, in order.
    pub fn lives(&self) -> Vec<NodeLife> {
        match &self.orders {
            Some(orders) => orders.lives(),
            None => {
                let lives: OrdSet<NodeLife> =
                    self.iter().filter_map(|open| Some(open.bound_to()?.0)).collect();
                lives.into_iter().collect()
            }
        }
    }

    /// True if an open other than `id` is served.
    pub fn is_other_served(&self, id: OpenId) -> bool {
        let sorted = self.orders.iter().flat_map(|orders| &orders.by_life).map(|(_, open)| *open);
        let served = self.looked_through().filter(|open| !open.is_disconnected());
        sorted.chain(served.map(|open| open.id)).any(|other| other != id)
    }

    /// All opens if there are few. None if there are many, because lookups then use the other orders.
    fn looked_through(&self) -> impl Iterator<Item = &Open> {
        self.iter().take(if self.orders.is_none() { FEW } else { 0 })
    }

    pub fn insert(&mut self, open: Open) {
        if let Some(orders) = &mut self.orders {
            Arc::make_mut(orders).link(&open);
        }
        self.by_id.insert(open.id, Arc::new(open));
        if self.orders.is_none() {
            self.orders = self.sorted();
        }
    }

    pub fn remove(&mut self, id: OpenId) -> Option<Open> {
        let open = self.by_id.remove(&id)?;
        if self.by_id.len() <= FEW {
            self.orders = None;
        } else if let Some(orders) = &mut self.orders {
            Arc::make_mut(orders).unlink(&open);
        }
        Some(Arc::unwrap_or_clone(open))
    }

    /// Changes an open in place. Returns the open before and after the change.
    pub fn change(
        &mut self,
        id: OpenId,
        change: impl FnOnce(&mut Open),
    ) -> Option<(Arc<Open>, &Open)> {
        let open = self.by_id.get_mut(&id)?;
        let before = Arc::clone(open);
        change(Arc::make_mut(open));
        let sorted_by = |open: &Open| {
            (open.lease_id(), open.share_mode().part(), open.bound_to(), open.is_persistent())
        };
        if let Some(orders) = &mut self.orders
            && sorted_by(&before) != sorted_by(open)
        {
            let orders = Arc::make_mut(orders);
            orders.unlink(&before);
            orders.link(open);
        }
        Some((before, open))
    }

    /// Changes the binding of an open, and nothing else.
    pub fn bind(&mut self, id: OpenId, bind: impl FnOnce(&mut Open)) {
        let Some(open) = self.by_id.get_mut(&id).map(Arc::make_mut) else { return };
        let mut orders = self.orders.as_mut().map(Arc::make_mut);
        if let Some(orders) = &mut orders {
            orders.unlink_binding(open);
        }
        bind(open);
        if let Some(orders) = &mut orders {
            orders.link_binding(open);
        }
    }

    /// True if the stored orders equal those that follow from the opens.
    pub fn is_sorted(&self) -> bool {
        self.orders == self.sorted()
    }

    fn sorted(&self) -> Option<Arc<Orders>> {
        (self.by_id.len() > FEW).then(|| {
            let mut orders = Orders::default();
            self.iter().for_each(|open| orders.link(open));
            Arc::new(orders)
        })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::*;

    use super::*;
    use crate::command::{Durability, Place};
    use crate::log_time::LogTime;
    use crate::state::Binding;

    /// An open whose lease has that key.
    fn open(id: u64, key: u8) -> Open {
        Open {
            id: OpenId(id),
            generation: 1,
            binding: Binding::Disconnected { deadline: LogTime(0) },
            client_guid: Guid::ZERO,
            owner: Sid::new(5, &[18]),
            share: ShareId(1),
            place: Place::default(),
            desired_access_raw: AccessMask::READ_DATA,
            access: AccessMask::READ_DATA,
            share_access: ShareAccess::READ,
            disposition: CreateDisposition::OPEN,
            create_options_raw: CreateOptions::NONE,
            create_options: CreateOptions::NONE,
            file_attributes: FileAttributes::NORMAL,
            durability: Durability::None,
            create_guid: None,
            used: false,
            lease_key: Some(Guid([key; 16])),
            oplock: 0,
            channel_sequence: 0,
            action: CreateAction::Opened,
            lock_sequences: OrdMap::new(),
            search: None,
            effective: false,
            former_path: None,
            app_instance: None,
            position: 0,
            mode: 0,
            watches_tree: false,
        }
    }

    /// A persistent open that is served or disconnected, depending on `id`.
    fn varied(id: u64) -> Open {
        let life = |node| NodeLife { node: NodeId(node), incarnation: Incarnation(1) };
        let bound = Binding::Bound { life: life(id % 2), session: SessionId::new(1, 1) };
        let open = open(id, (id % 3) as u8);
        let binding = if id.is_multiple_of(5) { open.binding } else { bound };
        let durability = Durability::Persistent { timeout_millis: 1 };
        // Some opens access only attributes. Some of the others do not share WRITE.
        let access =
            [AccessMask::READ_DATA, AccessMask::READ_ATTRIBUTES][usize::from(id.is_multiple_of(4))];
        let share_access = ShareAccess(if id % 7 == 3 { 1 } else { 7 });
        Open { binding, durability, access, share_access, ..open }
    }

    /// Compares each lookup with a search through all opens.
    fn check(opens: &Opens) {
        let ids = |found: &mut dyn Iterator<Item = &Open>| -> Vec<u64> {
            found.map(|open| open.id.0).collect()
        };
        assert!(opens.is_sorted());
        assert_eq!(opens.orders.is_none(), opens.len() <= FEW);
        for lease in 0..3 {
            let id = open(0, lease).lease_id();
            let all = &mut opens.iter().filter(|open| open.lease_id() == id);
            assert_eq!(ids(&mut opens.of_lease(id.unwrap())), ids(all));
        }
        for access in [AccessMask::READ_DATA, AccessMask::WRITE_DATA, AccessMask::READ_ATTRIBUTES] {
            let mode = ShareMode { access, share: ShareAccess(7) };
            let all = &mut opens.iter().filter(|open| open.share_mode().conflicts(mode));
            assert_eq!(ids(&mut opens.in_conflict(mode)), ids(all));
        }
        let all = &mut opens.iter().filter(|open| open.is_disconnected() && open.is_persistent());
        assert_eq!(ids(&mut opens.absent()), ids(all));
        let served = || opens.iter().filter_map(|open| Some((open.bound_to()?.0, open.id)));
        let lives: std::collections::BTreeSet<NodeLife> = served().map(|(life, _)| life).collect();
        assert_eq!(opens.lives(), Vec::from_iter(lives));
        for id in opens.iter().map(|open| open.id) {
            assert_eq!(opens.is_other_served(id), served().any(|(_, other)| other != id));
        }
    }

    #[test]
    fn opens_are_found_in_small_and_large_tables() {
        const MOST: u64 = 2 * FEW as u64;
        let mut opens = Opens::default();
        for id in 0..MOST {
            check(&opens);
            opens.insert(varied(id));
        }
        // `is_sorted` notices a change that bypasses the orders. `change` and `bind` update the orders.
        let changes: [fn(&mut Open); 4] = [
            |open| open.lease_key = None,
            |open| open.share_access = ShareAccess::NONE,
            |open| open.binding = Binding::Disconnected { deadline: LogTime(0) },
            |open| *open = varied(6),
        ];
        for change in changes {
            let mut unsorted = opens.clone();
            change(unsorted.get_mut(OpenId(6)).unwrap());
            assert!(!unsorted.is_sorted());
            opens.change(OpenId(6), change);
            check(&opens);
        }
        for binding in [Binding::Disconnected { deadline: LogTime(0) }, varied(6).binding] {
            opens.bind(OpenId(6), |open| open.binding = binding);
            check(&opens);
        }
        for id in 0..MOST {
            check(&opens);
            assert_eq!(opens.remove(OpenId(id)).map(|open| open.id), Some(OpenId(id)));
        }
        assert!(opens.is_empty());
    }
}
