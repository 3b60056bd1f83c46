//! Names that were created, moved or removed, and that no sync of their directory has made stable.
//!
//! A name is stable once its directory is synced. A move becomes stable in both directories at once, as with a
//! journal, together with all earlier changes of either name.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// An inode's number.
pub type InodeNumber = u64;

/// A name in a directory.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DirectoryEntry {
    pub directory: InodeNumber,
    pub name: Vec<u8>,
}

/// What a name referred to before a step.
#[derive(Clone, Copy, Debug)]
struct NameChange {
    step: u64,
    before: Option<InodeNumber>,
}

/// All names with unsynced changes.
#[derive(Default)]
pub struct UnsyncedNames {
    pending: BTreeMap<DirectoryEntry, VecDeque<NameChange>>,
    last_step: u64,
}

impl UnsyncedNames {
    /// Records a step that changed several names at once.
    pub fn record_step(
        &mut self,
        entries: impl IntoIterator<Item = (DirectoryEntry, Option<InodeNumber>)>,
    ) {
        self.last_step += 1;
        for (entry, before) in entries {
            let change = NameChange { step: self.last_step, before };
            self.pending.entry(entry).or_default().push_back(change);
        }
    }

    /// Number of the last step. A sync that begins now covers it.
    pub fn last_step(&self) -> u64 {
        self.last_step
    }

    /// Ends a sync of a directory. It covers all steps up to `until`.
    pub fn finish_sync(&mut self, directory: InodeNumber, until: u64) {
        let within = |entry: &DirectoryEntry| entry.directory == directory;
        let changes = self.pending.iter().filter(|(entry, _)| within(entry));
        let steps = changes.flat_map(|(_, changes)| changes.iter().map(|change| change.step));
        let mut stable: Vec<u64> = steps.filter(|step| *step <= until).collect();
        while let Some(step) = stable.pop() {
            for changes in self.pending.values_mut() {
                // Earlier changes of the same name became stable before it.
                if let Some(at) = changes.iter().position(|change| change.step == step) {
                    stable.extend(changes.drain(..=at).map(|change| change.step));
                }
            }
        }
        self.pending.retain(|_, changes| !changes.is_empty());
    }

    /// Names that a power failure changes back, and what they then refer to. `survives` is called for the
    /// steps, the oldest first, and decides whether a step survives.
    pub fn lost(
        &self,
        mut survives: impl FnMut() -> bool,
    ) -> BTreeMap<DirectoryEntry, Option<InodeNumber>> {
        let mut steps: BTreeMap<u64, Vec<(&DirectoryEntry, Option<InodeNumber>)>> = BTreeMap::new();
        for (entry, changes) in &self.pending {
            for change in changes {
                steps.entry(change.step).or_default().push((entry, change.before));
            }
        }
        let mut lost = BTreeMap::<DirectoryEntry, Option<InodeNumber>>::new();
        for changes in steps.into_values() {
            // A step cannot survive if an earlier one on the same name was lost.
            let possible = changes.iter().all(|(entry, _)| !lost.contains_key(*entry));
            if !(possible && survives()) {
                for (entry, before) in changes {
                    lost.entry(entry.clone()).or_insert(before);
                }
            }
        }
        lost
    }

    /// Inodes that may have to be restored: directories with changed names, and what the names referred to.
    pub fn needed_inodes(&self) -> BTreeSet<InodeNumber> {
        let referenced = self.pending.values().flatten().filter_map(|change| change.before);
        self.pending.keys().map(|entry| entry.directory).chain(referenced).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAGING: InodeNumber = 1;
    const DIRECTORY: InodeNumber = 2;

    fn entry(directory: InodeNumber, name: &str) -> DirectoryEntry {
        DirectoryEntry { directory, name: name.into() }
    }

    /// File 7 was created in one directory and moved to the other.
    fn moved() -> UnsyncedNames {
        let mut names = UnsyncedNames::default();
        names.record_step([(entry(STAGING, "s"), None)]);
        names.record_step([(entry(STAGING, "s"), Some(7)), (entry(DIRECTORY, "f"), None)]);
        names
    }

    #[test]
    fn syncing_a_rename_makes_the_earlier_steps_durable() {
        let mut names = moved();
        names.record_step([(entry(STAGING, "other"), None)]);
        let until = names.last_step();
        names.record_step([(entry(DIRECTORY, "late"), None)]);
        names.finish_sync(DIRECTORY, until);
        let lost = names.lost(|| false);
        assert_eq!(
            lost,
            [(entry(DIRECTORY, "late"), None), (entry(STAGING, "other"), None)].into()
        );
        assert_eq!(names.needed_inodes(), [STAGING, DIRECTORY].into());
    }

    #[test]
    fn steps_that_depend_on_a_lost_step_are_lost() {
        let lost = moved().lost(|| false);
        assert_eq!(lost, [(entry(DIRECTORY, "f"), None), (entry(STAGING, "s"), None)].into());
        let mut survive = [false, true].into_iter();
        assert_eq!(moved().lost(|| survive.next().unwrap()), lost);
        let mut survive = [true, false].into_iter();
        let half = moved().lost(|| survive.next().unwrap());
        assert_eq!(half, [(entry(DIRECTORY, "f"), None), (entry(STAGING, "s"), Some(7))].into());
        assert!(moved().lost(|| true).is_empty());
    }
}
