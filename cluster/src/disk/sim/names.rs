//! The directory: names as a node sees them, and as a power cut leaves them.

use std::collections::{BTreeMap, BTreeSet};

use super::SimLosses;
use super::inode::CrashMode;
use super::random::SimRandom;

/// Identifies a file, whatever its names are.
pub(super) type InodeNumber = u64;

#[derive(Clone)]
enum NameChange {
    Linked { name: String, inode: InodeNumber },
    Renamed { from: String, to: String, inode: InodeNumber },
    Removed { name: String, inode: InodeNumber },
}

#[derive(Clone, Default)]
pub(super) struct NameTable {
    current: BTreeMap<String, InodeNumber>,
    durable: BTreeMap<String, InodeNumber>,
    /// Changes since the last sync that covered them, oldest first.
    pending: Vec<(u64, NameChange)>,
    changes: u64,
}

impl NameTable {
    pub(super) fn get(&self, name: &str) -> Option<InodeNumber> {
        self.current.get(name).copied()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, InodeNumber)> {
        self.current.iter().map(|(name, &inode)| (name, inode))
    }

    pub(super) fn link(&mut self, name: &str, inode: InodeNumber) {
        self.current.insert(name.to_owned(), inode);
        self.record_change(NameChange::Linked { name: name.to_owned(), inode });
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> bool {
        let Some(inode) = self.current.remove(from) else { return false };
        self.current.insert(to.to_owned(), inode);
        self.record_change(NameChange::Renamed { from: from.to_owned(), to: to.to_owned(), inode });
        true
    }

    pub(super) fn remove(&mut self, name: &str) -> bool {
        let Some(inode) = self.current.remove(name) else { return false };
        self.record_change(NameChange::Removed { name: name.to_owned(), inode });
        true
    }

    fn record_change(&mut self, change: NameChange) {
        self.changes += 1;
        self.pending.push((self.changes, change));
    }

    /// The number of the last change: what a sync that begins now covers.
    pub(super) fn begin_sync(&self) -> u64 {
        self.changes
    }

    pub(super) fn end_sync(&mut self, covered: u64) {
        let later = self.pending.iter().position(|(n, _)| *n > covered);
        let later = self.pending.split_off(later.unwrap_or(self.pending.len()));
        for (_, change) in std::mem::replace(&mut self.pending, later) {
            apply(&mut self.durable, change);
        }
    }

    /// After a failed sync, the changes that it covered are never written.
    pub(super) fn fail_sync(&mut self, covered: u64) {
        self.pending.retain(|(n, _)| *n > covered);
    }

    /// Applies a power cut. In half of the cases a prefix of the changes is kept, as with a journal; otherwise any of
    /// them may be.
    pub(super) fn crash(
        &mut self,
        mode: CrashMode,
        random: &mut SimRandom,
        losses: &mut SimLosses,
    ) {
        let pending = std::mem::take(&mut self.pending);
        let journal = random.percent(50);
        let mut cut = false;
        for (_, change) in pending {
            let kept = mode.keeps(random) && !(journal && cut);
            if kept {
                apply(&mut self.durable, change);
                continue;
            }
            cut = true;
            match change {
                NameChange::Removed { .. } => losses.removals_lost += 1,
                NameChange::Linked { .. } | NameChange::Renamed { .. } => losses.names_lost += 1,
            }
        }
        self.current.clone_from(&self.durable);
    }

    /// The files that still have a name, now or after a power cut.
    pub(super) fn reachable(&self) -> BTreeSet<InodeNumber> {
        let pending = self.pending.iter().map(|(_, change)| match change {
            NameChange::Linked { inode, .. }
            | NameChange::Renamed { inode, .. }
            | NameChange::Removed { inode, .. } => *inode,
        });
        self.current.values().chain(self.durable.values()).copied().chain(pending).collect()
    }
}

fn apply(names: &mut BTreeMap<String, InodeNumber>, change: NameChange) {
    match change {
        NameChange::Linked { name, inode } => {
            names.insert(name, inode);
        }
        NameChange::Renamed { from, to, inode } => {
            if names.get(&from) == Some(&inode) {
                names.remove(&from);
            }
            names.insert(to, inode);
        }
        NameChange::Removed { name, inode } => {
            if names.get(&name) == Some(&inode) {
                names.remove(&name);
            }
        }
    }
}
