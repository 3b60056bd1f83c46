//! Decides which opens of a node have a file descriptor. If an open needs one and there are too
//! many, the idle descriptor whose last use is longest ago is closed. Pure.

use std::collections::BTreeMap;

/// Result of [`Budget::begin`]: what an open gets that needs its descriptor.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Share<F> {
    /// The open's descriptor, which is in use until [`Budget::end`].
    Here(F),
    /// Room for a new descriptor, reserved until [`Budget::end`].
    Room,
    /// There is no room, or the open's descriptor is just being opened.
    Nothing,
}

/// Result of [`Budget::make_room`]: how there can be room again.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Way<F> {
    /// The descriptor of this open may be closed. It is in use until [`Budget::end`].
    Close(u64, F),
    /// A use has to end first.
    Wait,
    /// There is no room until an open is closed: all descriptors are idle, and none may be closed.
    None,
}

/// What happens to a descriptor when its last use ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum After {
    Idle,
    Closed,
    /// The descriptor stays open, at least until it is used again.
    Kept,
}

/// The descriptors of a node's opens, which are identified by numbers.
#[derive(Debug)]
pub(super) struct Budget<F> {
    limit: usize,
    slots: BTreeMap<u64, Slot<F>>,
    /// Idle descriptors that may be closed, by their last use.
    idle: BTreeMap<u64, u64>,
    uses: u64,
}

#[derive(Debug)]
struct Slot<F> {
    /// None while the file is being opened.
    file: Option<F>,
    users: usize,
    /// Key of the open in [`Budget::idle`], if it is there.
    last_use: Option<u64>,
}

impl<F: Clone> Budget<F> {
    /// Creates a budget of `limit` descriptors, but at least one: without any, no operation could
    /// run.
    pub(super) fn new(limit: usize) -> Budget<F> {
        Budget { limit: limit.max(1), slots: BTreeMap::new(), idle: BTreeMap::new(), uses: 0 }
    }

    /// True if the open has a descriptor.
    pub(super) fn has(&self, open: u64) -> bool {
        self.slots.get(&open).is_some_and(|slot| slot.file.is_some())
    }

    /// Begins a use of the open's descriptor.
    pub(super) fn begin(&mut self, open: u64) -> Share<F> {
        let has_room = self.slots.len() < self.limit;
        match self.slots.get_mut(&open) {
            Some(Slot { file: Some(file), users, last_use }) => {
                *users += 1;
                if let Some(at) = last_use.take() {
                    self.idle.remove(&at);
                }
                Share::Here(file.clone())
            }
            None if has_room => {
                self.slots.insert(open, Slot { file: None, users: 1, last_use: None });
                Share::Room
            }
            Some(_) | None => Share::Nothing,
        }
    }

    /// Puts the descriptor that was opened into the reserved room.
    pub(super) fn opened(&mut self, open: u64, file: F) {
        if let Some(slot) = self.slots.get_mut(&open) {
            slot.file = Some(file);
        }
    }

    /// Looks for room for an open that got [`Share::Nothing`].
    pub(super) fn make_room(&mut self, open: u64) -> Way<F> {
        if !self.slots.contains_key(&open)
            && let Some((_, oldest)) = self.idle.pop_first()
            && let Some(slot) = self.slots.get_mut(&oldest)
            && let Some(file) = &slot.file
        {
            slot.users += 1;
            slot.last_use = None;
            return Way::Close(oldest, file.clone());
        }
        match self.slots.values().any(|slot| slot.users > 0) {
            true => Way::Wait,
            false => Way::None,
        }
    }

    /// Ends a use. Returns a descriptor that has to be closed.
    pub(super) fn end(&mut self, open: u64, after: After) -> Option<F> {
        // The open may have been removed meanwhile.
        let slot = self.slots.get_mut(&open)?;
        slot.users -= 1;
        if slot.users > 0 {
            return None;
        }
        if slot.file.is_none() || after == After::Closed {
            return self.forget(open);
        }
        if after == After::Idle {
            self.uses += 1;
            slot.last_use = Some(self.uses);
            self.idle.insert(self.uses, open);
        }
        None
    }

    /// Removes an open. Returns its descriptor, which has to be closed.
    pub(super) fn forget(&mut self, open: u64) -> Option<F> {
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

    fn open(budget: &mut Budget<char>, open: u64, file: char) {
        assert_eq!(budget.begin(open), Share::Room);
        budget.opened(open, file);
        assert_eq!(budget.end(open, After::Idle), None);
    }

    #[test]
    fn the_least_recently_used_descriptor_is_closed() {
        let mut budget = Budget::new(3);
        for (number, file) in [(1, 'a'), (2, 'b'), (3, 'c')] {
            open(&mut budget, number, file);
        }
        assert_eq!(budget.begin(1), Share::Here('a'));
        assert_eq!(budget.end(1, After::Idle), None);
        assert_eq!(budget.begin(4), Share::Nothing);
        assert_eq!(budget.make_room(4), Way::Close(2, 'b'));
        assert_eq!(budget.end(2, After::Closed), Some('b'));
        open(&mut budget, 4, 'd');
        assert_eq!(budget.make_room(5), Way::Close(3, 'c'));
        assert!(budget.has(1) && !budget.has(2));
    }

    #[test]
    fn descriptors_in_use_are_not_closed() {
        let mut budget = Budget::new(2);
        open(&mut budget, 1, 'a');
        open(&mut budget, 2, 'b');
        assert_eq!(budget.begin(1), Share::Here('a'));
        assert_eq!(budget.make_room(3), Way::Close(2, 'b'));
        // The descriptor is used again while it is being examined.
        assert_eq!(budget.begin(2), Share::Here('b'));
        assert_eq!(budget.end(2, After::Closed), None);
        assert_eq!(budget.make_room(3), Way::Wait);
        assert_eq!(budget.end(2, After::Idle), None);
        assert_eq!(budget.make_room(3), Way::Close(2, 'b'));
    }

    #[test]
    fn a_descriptor_that_cannot_be_closed_is_kept_until_its_next_use() {
        let mut budget = Budget::new(1);
        open(&mut budget, 1, 'a');
        assert_eq!(budget.make_room(2), Way::Close(1, 'a'));
        assert_eq!(budget.end(1, After::Kept), None);
        assert_eq!(budget.make_room(2), Way::None);
        assert_eq!(budget.begin(1), Share::Here('a'));
        assert_eq!(budget.end(1, After::Idle), None);
        assert_eq!(budget.make_room(2), Way::Close(1, 'a'));
        assert_eq!(budget.forget(1), Some('a'));
        assert_eq!(budget.end(1, After::Kept), None);
        open(&mut budget, 2, 'b');
    }

    #[test]
    fn one_task_opens_a_file_and_the_others_wait() {
        let mut budget = Budget::new(2);
        open(&mut budget, 1, 'a');
        assert_eq!(budget.begin(2), Share::Room);
        assert_eq!(budget.begin(2), Share::Nothing);
        assert_eq!(budget.make_room(2), Way::Wait, "nothing is closed for it");
        // The file could not be opened.
        assert_eq!(budget.end(2, After::Idle), None);
        assert_eq!(budget.begin(2), Share::Room);
    }
}
