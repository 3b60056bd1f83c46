//! The subdirectories that clients have lately listed. A client that walks a tree uses them next.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_proto::types::FileKey;

use crate::command::LocatedDirectory;
use crate::state::limits;

/// A group is forgotten when none of its directories was listed or needed for this long.
const LIFETIME: Duration = Duration::from_secs(30);
/// Beyond this number of directories, the oldest groups are forgotten.
const DIRECTORIES_MAX: usize = limits::DELEGATIONS;

#[derive(Default)]
pub(super) struct RecentListings {
    /// By the order of their listing.
    groups: BTreeMap<u64, SiblingGroup>,
    /// The newest group of each directory.
    group_of: BTreeMap<FileKey, u64>,
    next_group: u64,
    /// The sum of the sizes of all groups.
    directory_count: usize,
}

/// Directories that follow each other in one listing: as many as one entry delegates.
struct SiblingGroup {
    directories: Vec<LocatedDirectory>,
    progress: WalkProgress,
    last_used_at: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WalkProgress {
    Listed,
    /// Only this directory was used, as by a person who browses.
    Entered(FileKey),
    /// Two directories were used, or the listing belongs to a walk.
    Walking,
}

impl RecentListings {
    /// Remembers the subdirectories of `parent`. Returns those that a walk will need first.
    pub fn record(
        &mut self,
        parent: FileKey,
        subdirectories: &[LocatedDirectory],
        now: Duration,
    ) -> Vec<LocatedDirectory> {
        let above = self.group_of.get(&parent).and_then(|number| self.groups.get(number));
        let is_walk = above.is_some_and(|group| group.progress == WalkProgress::Walking);
        let progress = if is_walk { WalkProgress::Walking } else { WalkProgress::Listed };
        for directories in subdirectories.chunks(limits::DELEGATED_BATCH) {
            self.insert(SiblingGroup {
                directories: directories.to_vec(),
                progress,
                last_used_at: now,
            });
        }
        let first = subdirectories.iter().take(limits::DELEGATED_BATCH);
        first.filter(|_| is_walk).cloned().collect()
    }

    /// Records that a client needs `dir`. If it is walking a tree, returns the siblings of `dir`. Some clients go
    /// through them backwards.
    pub fn record_use(&mut self, dir: FileKey, now: Duration) -> Option<Vec<LocatedDirectory>> {
        let group = self.groups.get_mut(self.group_of.get(&dir)?)?;
        group.last_used_at = now;
        group.progress = match group.progress {
            WalkProgress::Listed => WalkProgress::Entered(dir),
            WalkProgress::Entered(first) if first == dir => group.progress,
            WalkProgress::Entered(_) | WalkProgress::Walking => WalkProgress::Walking,
        };
        let siblings = group.directories.iter().filter(|it| it.dir != dir);
        (group.progress == WalkProgress::Walking).then(|| siblings.cloned().collect())
    }

    pub fn expire(&mut self, now: Duration) {
        let old = self.groups.iter().filter(|(_, group)| now >= group.last_used_at + LIFETIME);
        for number in Vec::from_iter(old.map(|(number, _)| *number)) {
            self.remove(number);
        }
    }

    fn insert(&mut self, group: SiblingGroup) {
        self.next_group += 1;
        self.directory_count += group.directories.len();
        self.group_of.extend(group.directories.iter().map(|it| (it.dir, self.next_group)));
        self.groups.insert(self.next_group, group);
        while self.directory_count > DIRECTORIES_MAX
            && let Some(&oldest) = self.groups.keys().next()
        {
            self.remove(oldest);
        }
    }

    fn remove(&mut self, number: u64) {
        for directory in self.groups.remove(&number).into_iter().flat_map(|group| group.directories)
        {
            self.directory_count -= 1;
            if self.group_of.get(&directory.dir) == Some(&number) {
                self.group_of.remove(&directory.dir);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const NOW: Duration = Duration::from_secs(1);

    fn key(number: u64) -> FileKey {
        FileKey { file: number.into(), ..FileKey::default() }
    }

    fn directories(numbers: Range<u64>) -> Vec<LocatedDirectory> {
        numbers.map(|it| LocatedDirectory { dir: key(it), location: Default::default() }).collect()
    }

    #[test]
    fn browsing_requests_nothing_and_a_walk_requests_the_siblings() {
        let mut listings = RecentListings::default();
        assert_eq!(listings.record(key(0), &directories(1..5), NOW), []);
        assert_eq!(listings.record_use(key(1), NOW), None);
        assert_eq!(listings.record_use(key(1), NOW), None);
        assert_eq!(listings.record(key(1), &directories(10..12), NOW), []);
        assert_eq!(listings.record_use(key(4), NOW), Some(directories(1..4)));
        assert_eq!(listings.record(key(2), &directories(100..300), NOW), directories(100..164));
        assert_eq!(listings.record_use(key(164), NOW), Some(directories(165..228)));
        listings.expire(NOW + LIFETIME);
        assert_eq!(listings.record_use(key(3), NOW + LIFETIME), None);
        assert!(listings.group_of.is_empty() && listings.directory_count == 0);
    }

    #[test]
    fn the_memory_of_listings_is_bounded() {
        let mut listings = RecentListings::default();
        listings.record(key(0), &directories(1..3 * DIRECTORIES_MAX as u64), NOW);
        for _ in 0..DIRECTORIES_MAX {
            listings.record(key(0), &directories(1..3), NOW);
        }
        assert_eq!(listings.groups.len(), DIRECTORIES_MAX / 2);
        assert_eq!(listings.group_of.len(), 2);
    }
}
