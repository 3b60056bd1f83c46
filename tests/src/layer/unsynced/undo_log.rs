//! Old values of something that has unsynced changes.
//!
//! Time is counted in syncs. A sync makes stable what changed before it began, not what changes while it runs.
//! Therefore only the first old value of each epoch is kept, and none that a finished sync covers.

/// Number of syncs of one object that have begun.
pub type SyncEpoch = u64;

/// Old values, the oldest first: the stable one, then one for each sync that has begun and not ended.
#[derive(Clone, Debug)]
pub struct UndoLog<T>(Vec<(SyncEpoch, T)>);

impl<T> Default for UndoLog<T> {
    fn default() -> UndoLog<T> {
        UndoLog(Vec::new())
    }
}

impl<T> UndoLog<T> {
    /// Records the value before a change. `before` returns it, and is called only if this epoch has no value
    /// yet.
    pub fn save_before_change<E>(
        &mut self,
        epoch: SyncEpoch,
        before: impl FnOnce() -> Result<T, E>,
    ) -> Result<(), E> {
        if self.0.last().is_none_or(|(known, _)| *known != epoch) {
            self.0.push((epoch, before()?));
        }
        Ok(())
    }

    /// Drops the values that a successful sync at the end of this epoch covers.
    pub fn finish_sync(&mut self, epoch: SyncEpoch) {
        self.0.retain(|(changed, _)| *changed > epoch);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The stable value. None if the current value is stable.
    pub fn stable(&self) -> Option<&T> {
        self.0.first().map(|(_, before)| before)
    }

    /// All values since the stable one, except for the current one.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &T> {
        self.0.iter().map(|(_, before)| before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(undo_log: &mut UndoLog<char>, epoch: SyncEpoch, before: char) {
        undo_log.save_before_change(epoch, || Ok::<_, ()>(before)).unwrap();
    }

    #[test]
    fn a_sync_covers_what_came_before_it_began() {
        let mut undo_log = UndoLog::default();
        change(&mut undo_log, 1, 'a');
        change(&mut undo_log, 1, 'b');
        assert_eq!(undo_log.stable(), Some(&'a'));
        // A sync begins: the epoch is 2 from now on.
        change(&mut undo_log, 2, 'c');
        assert_eq!(undo_log.stable(), Some(&'a'), "it has not ended");
        assert_eq!(undo_log.values().len(), 2);
        undo_log.finish_sync(1);
        assert_eq!(undo_log.stable(), Some(&'c'));
        undo_log.finish_sync(2);
        assert!(undo_log.is_empty() && undo_log.stable().is_none());
    }
}
