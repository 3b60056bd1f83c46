//! Decides which opens of a node have a file descriptor. If an open needs one and there are too
//! many, the idle descriptor whose last use is longest ago is closed. Connections count towards the same
//! limit of the process. Pure.

use std::collections::BTreeMap;

/// Files leave one in this many of the shared descriptors to new connections, and connections leave as many to files.
const HEADROOM_ONE_IN: usize = 16;

/// Result of [`DescriptorBudget::acquire`]: what an open gets that needs its descriptor.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Acquisition<F> {
    /// The open's descriptor, which is in use until [`DescriptorBudget::release`].
    Open(F),
    /// A slot for a new descriptor, reserved until [`DescriptorBudget::release`].
    Reserved,
    /// There is no free slot, or the open's descriptor is just being opened.
    Unavailable,
}

/// Result of [`DescriptorBudget::choose_eviction`]: how a slot can be freed.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Eviction<F> {
    /// The descriptor of this open may be closed. It is in use until [`DescriptorBudget::release`].
    Close(u64, F),
    /// A use has to end first.
    Wait,
    /// No slot becomes free until an open is closed: all descriptors are idle, and none may be
    /// closed.
    Impossible,
}

/// What happens to a descriptor when its last use ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReleaseAction {
    MarkIdle,
    Close,
    /// The descriptor stays open, at least until it is used again.
    Pin,
}

/// The descriptors of a node's opens, which are identified by numbers.
#[derive(Debug)]
pub(super) struct DescriptorBudget<F> {
    limit: usize,
    /// The limit for files and connections together.
    pub(super) shared_limit: usize,
    pub(super) connections: usize,
    slots: BTreeMap<u64, DescriptorSlot<F>>,
    /// Idle descriptors that may be closed, by their last use.
    idle: BTreeMap<u64, u64>,
    use_counter: u64,
}

#[derive(Debug)]
struct DescriptorSlot<F> {
    /// None while the file is being opened.
    file: Option<F>,
    users: usize,
    /// Key of the open in [`DescriptorBudget::idle`], if it is there.
    last_use: Option<u64>,
}

impl<F: Clone> DescriptorBudget<F> {
    /// Creates a budget of `limit` descriptors, but at least one: without any, no operation could
    /// run.
    pub(super) fn new(limit: usize) -> DescriptorBudget<F> {
        DescriptorBudget {
            limit: limit.max(1),
            shared_limit: usize::MAX,
            connections: 0,
            slots: BTreeMap::new(),
            idle: BTreeMap::new(),
            use_counter: 0,
        }
    }

    fn headroom(&self) -> usize {
        self.shared_limit.div_ceil(HEADROOM_ONE_IN)
    }

    /// The current limit for files. If connections have lowered it, the next acquisition evicts the excess.
    fn files_max(&self) -> usize {
        let unused = self.shared_limit.saturating_sub(self.connections + self.headroom());
        self.limit.min(unused.max(self.headroom()))
    }

    pub(super) fn has_room_for_connections(&self, count: usize) -> bool {
        self.connections + count + self.slots.len().max(self.headroom()) <= self.shared_limit
    }

    /// The open's descriptor, if it has one. This does not count as a use.
    pub(super) fn peek(&self, open: u64) -> Option<&F> {
        self.slots.get(&open)?.file.as_ref()
    }

    /// Begins a use of the open's descriptor.
    pub(super) fn acquire(&mut self, open: u64) -> Acquisition<F> {
        let has_capacity = self.slots.len() < self.files_max();
        match self.slots.get_mut(&open) {
            Some(DescriptorSlot { file: Some(file), users, last_use }) => {
                *users += 1;
                if let Some(at) = last_use.take() {
                    self.idle.remove(&at);
                }
                Acquisition::Open(file.clone())
            }
            None if has_capacity => {
                self.slots.insert(open, DescriptorSlot { file: None, users: 1, last_use: None });
                Acquisition::Reserved
            }
            Some(_) | None => Acquisition::Unavailable,
        }
    }

    /// Puts the descriptor that was opened into the reserved slot.
    pub(super) fn fill(&mut self, open: u64, file: F) {
        if let Some(slot) = self.slots.get_mut(&open) {
            slot.file = Some(file);
        }
    }

    /// Chooses how to free a slot for an open that got [`Acquisition::Unavailable`].
    pub(super) fn choose_eviction(&mut self, open: u64) -> Eviction<F> {
        if !self.slots.contains_key(&open)
            && let Some((_, oldest)) = self.idle.pop_first()
            && let Some(slot) = self.slots.get_mut(&oldest)
            && let Some(file) = &slot.file
        {
            slot.users += 1;
            slot.last_use = None;
            return Eviction::Close(oldest, file.clone());
        }
        match self.slots.values().any(|slot| slot.users > 0) {
            true => Eviction::Wait,
            false => Eviction::Impossible,
        }
    }

    /// Ends a use. Returns a descriptor that has to be closed.
    pub(super) fn release(&mut self, open: u64, action: ReleaseAction) -> Option<F> {
        // The open may have been removed meanwhile.
        let slot = self.slots.get_mut(&open)?;
        slot.users -= 1;
        if slot.users > 0 {
            return None;
        }
        if slot.file.is_none() || action == ReleaseAction::Close {
            return self.remove(open);
        }
        if action == ReleaseAction::MarkIdle {
            self.use_counter += 1;
            slot.last_use = Some(self.use_counter);
            self.idle.insert(self.use_counter, open);
        }
        None
    }

    /// Removes an open. Returns its descriptor, which has to be closed.
    pub(super) fn remove(&mut self, open: u64) -> Option<F> {
        let slot = self.slots.remove(&open)?;
        if let Some(at) = slot.last_use {
            self.idle.remove(&at);
        }
        slot.file
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(budget: &mut DescriptorBudget<char>, open: u64, file: char) {
        assert_eq!(budget.acquire(open), Acquisition::Reserved);
        budget.fill(open, file);
        assert_eq!(budget.release(open, ReleaseAction::MarkIdle), None);
    }

    #[test]
    fn the_least_recently_used_descriptor_is_closed() {
        let mut budget = DescriptorBudget::new(3);
        for (number, file) in [(1, 'a'), (2, 'b'), (3, 'c')] {
            open(&mut budget, number, file);
        }
        assert_eq!(budget.acquire(1), Acquisition::Open('a'));
        assert_eq!(budget.release(1, ReleaseAction::MarkIdle), None);
        assert_eq!(budget.acquire(4), Acquisition::Unavailable);
        assert_eq!(budget.choose_eviction(4), Eviction::Close(2, 'b'));
        assert_eq!(budget.release(2, ReleaseAction::Close), Some('b'));
        open(&mut budget, 4, 'd');
        assert_eq!(budget.choose_eviction(5), Eviction::Close(3, 'c'));
        assert!(budget.peek(1).is_some() && budget.peek(2).is_none());
    }

    #[test]
    fn files_give_way_to_connections_and_both_stay_within_the_shared_limit() {
        let mut budget = DescriptorBudget::new(16);
        budget.shared_limit = 32;
        for number in 0..100 {
            if budget.has_room_for_connections(1) {
                budget.connections += 1;
            }
            while budget.acquire(number) == Acquisition::Unavailable {
                let Eviction::Close(idle, _) = budget.choose_eviction(number) else {
                    panic!("no descriptor for file {number}");
                };
                budget.release(idle, ReleaseAction::Close);
            }
            budget.fill(number, 'a');
            budget.release(number, ReleaseAction::MarkIdle);
            assert!(budget.connections + budget.slots.len() <= 32);
        }
        assert_eq!((budget.connections, budget.slots.len()), (30, 2));
    }

    #[test]
    fn descriptors_in_use_are_not_closed() {
        let mut budget = DescriptorBudget::new(2);
        open(&mut budget, 1, 'a');
        open(&mut budget, 2, 'b');
        assert_eq!(budget.acquire(1), Acquisition::Open('a'));
        assert_eq!(budget.choose_eviction(3), Eviction::Close(2, 'b'));
        // The descriptor is used again while it is being examined.
        assert_eq!(budget.acquire(2), Acquisition::Open('b'));
        assert_eq!(budget.release(2, ReleaseAction::Close), None);
        assert_eq!(budget.choose_eviction(3), Eviction::Wait);
        assert_eq!(budget.release(2, ReleaseAction::MarkIdle), None);
        assert_eq!(budget.choose_eviction(3), Eviction::Close(2, 'b'));
    }

    #[test]
    fn a_descriptor_that_cannot_be_closed_is_kept_until_its_next_use() {
        let mut budget = DescriptorBudget::new(1);
        open(&mut budget, 1, 'a');
        assert_eq!(budget.choose_eviction(2), Eviction::Close(1, 'a'));
        assert_eq!(budget.release(1, ReleaseAction::Pin), None);
        assert_eq!(budget.choose_eviction(2), Eviction::Impossible);
        assert_eq!(budget.acquire(1), Acquisition::Open('a'));
        assert_eq!(budget.release(1, ReleaseAction::MarkIdle), None);
        assert_eq!(budget.choose_eviction(2), Eviction::Close(1, 'a'));
        assert_eq!(budget.remove(1), Some('a'));
        assert_eq!(budget.release(1, ReleaseAction::Pin), None);
        open(&mut budget, 2, 'b');
    }

    #[test]
    fn one_task_opens_a_file_and_the_others_wait() {
        let mut budget = DescriptorBudget::new(2);
        open(&mut budget, 1, 'a');
        assert_eq!(budget.acquire(2), Acquisition::Reserved);
        assert_eq!(budget.acquire(2), Acquisition::Unavailable);
        assert_eq!(budget.choose_eviction(2), Eviction::Wait, "nothing is closed for it");
        // The file could not be opened.
        assert_eq!(budget.release(2, ReleaseAction::MarkIdle), None);
        assert_eq!(budget.acquire(2), Acquisition::Reserved);
    }
}
