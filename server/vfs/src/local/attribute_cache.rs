//! A cache of values read from extended attributes, valid until the file changes.
//!
//! File systems advance the change time (ctime) of a file whenever its attributes, its mode or its owner change. Many
//! have a granularity of some milliseconds. A value is then cached only if the ctime was older than that when it was
//! read, so that any later change has a different ctime. Since Linux 6.13, local file systems give a change a distinct
//! ctime if the previous one was queried (multigrain timestamps). Values are then cached immediately.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_proto::types::FileTime;
use parking_lot::Mutex;
use rustix::fs::{Statx, XattrFlags};

use super::fs_object::FsObject;
use super::metadata::now;
use super::volume::last_change;
use crate::VfsResult;

/// Maximum number of files whose values are cached, in each of two generations.
const FILES_MAX: usize = 1 << 14;
/// Upper bound for the timestamp granularity of file systems, in units of 100 ns.
const CLOCK_TICK_MAX: u64 = 100 * 10_000;

/// Inode number and device. The number comes first, because it decides nearly every comparison.
type InodeKey = (u64, u32, u32);

/// One value for each recently used file.
#[derive(Debug)]
pub(super) struct AttributeCache<T> {
    generations: Mutex<CacheGenerations<T>>,
    /// Result of [`has_multigrain_timestamps`].
    has_multigrain_timestamps: bool,
}

/// An approximation of LRU: when `current` is full, it replaces `previous`. A hit in `previous` moves the entry to
/// `current`.
#[derive(Debug)]
struct CacheGenerations<T> {
    current: BTreeMap<InodeKey, CacheEntry<T>>,
    previous: BTreeMap<InodeKey, CacheEntry<T>>,
}

#[derive(Debug)]
struct CacheEntry<T> {
    change_time: FileTime,
    value: T,
}

impl<T: Clone> AttributeCache<T> {
    pub(super) fn new(has_multigrain_timestamps: bool) -> AttributeCache<T> {
        let generations =
            Mutex::new(CacheGenerations { current: BTreeMap::new(), previous: BTreeMap::new() });
        AttributeCache { generations, has_multigrain_timestamps }
    }

    /// What `select` takes from the value of the file whose stat data is `statx`, if it is cached.
    pub(super) fn get<U>(&self, statx: &Statx, select: impl FnOnce(&T) -> U) -> Option<U> {
        let mut generations = self.generations.lock();
        let inode = inode(statx);
        let is_valid = |cached: &CacheEntry<T>| cached.change_time == last_change(statx);
        if let Some(cached) = generations.current.get(&inode) {
            let value = is_valid(cached).then(|| select(&cached.value));
            if value.is_none() {
                generations.current.remove(&inode);
            }
            return value;
        }
        let cached = generations.previous.remove(&inode).filter(is_valid)?;
        let value = select(&cached.value);
        generations.insert(inode, cached);
        Some(value)
    }

    /// The value of a file, which `read` reads from its attributes on a miss. `statx` must have been taken before this
    /// call.
    pub(super) fn get_or_read(
        &self,
        statx: &Statx,
        read: impl FnOnce() -> VfsResult<T>,
    ) -> VfsResult<T> {
        if let Some(value) = self.get(statx, T::clone) {
            return Ok(value);
        }
        let value = read()?;
        let change_time = last_change(statx);
        if self.has_multigrain_timestamps || is_settled(change_time) {
            self.generations
                .lock()
                .insert(inode(statx), CacheEntry { change_time, value: value.clone() });
        }
        Ok(value)
    }
}

impl<T> CacheGenerations<T> {
    fn insert(&mut self, inode: InodeKey, cached: CacheEntry<T>) {
        if self.current.len() >= FILES_MAX {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.insert(inode, cached);
    }
}

/// True if a change time is so old that the next change gets another one.
pub(super) fn is_settled(change_time: FileTime) -> bool {
    change_time.0.saturating_add(CLOCK_TICK_MAX) < now().0
}

/// Changes an attribute of `target` many times within one clock tick. True if each change has a distinct ctime.
pub(super) fn has_multigrain_timestamps(target: &FsObject<'_>, attribute: &str) -> bool {
    const CHANGES: u8 = 32;
    let mut seen = BTreeSet::new();
    (0..CHANGES).all(|number| {
        let changed = target.set_attribute(attribute, &[number], XattrFlags::empty());
        changed.is_ok() && target.statx().is_ok_and(|statx| seen.insert(last_change(&statx)))
    })
}

fn inode(statx: &Statx) -> InodeKey {
    (statx.stx_ino, statx.stx_dev_major, statx.stx_dev_minor)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::AsFd;
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::super::tests::ScratchDirectory;
    use super::*;
    use crate::local::fs_object::FsObject;

    #[tokio::test]
    async fn a_value_is_cached_until_the_file_changes() {
        let scratch = ScratchDirectory::new();
        let file = File::create(scratch.path().join("a")).unwrap();
        let target = FsObject::Open(file.as_fd());
        let cache = AttributeCache::new(false);
        let read = |value: u8| cache.get_or_read(&target.statx().unwrap(), || Ok(value)).unwrap();
        assert_eq!((read(1), read(2)), (1, 2), "the file has just changed");
        let started_at = Instant::now();
        while read(3) != read(4) {
            assert!(started_at.elapsed() < Duration::from_secs(30), "the value is never cached");
            sleep(Duration::from_millis(20)).await;
        }
        let changed = |attribute: &str| {
            target.set_attribute(attribute, b"1", rustix::fs::XattrFlags::empty()).unwrap();
        };
        changed("user.a");
        assert_eq!((read(5), read(6)), (5, 6));
    }

    #[test]
    fn values_are_cached_at_once_if_each_change_has_its_own_time() {
        let scratch = ScratchDirectory::new();
        let file = File::create(scratch.path().join("a")).unwrap();
        let target = FsObject::Open(file.as_fd());
        if !has_multigrain_timestamps(&target, "user.a") {
            // The kernel or the file system is older.
            return;
        }
        let cache = AttributeCache::new(true);
        for number in 0..1000_u32 {
            target.set_attribute("user.a", &number.to_le_bytes(), XattrFlags::empty()).unwrap();
            let read = || cache.get_or_read(&target.statx().unwrap(), || Ok(number));
            assert_eq!(read(), Ok(number));
            assert_eq!(cache.get(&target.statx().unwrap(), Clone::clone), Some(number));
        }
    }

    #[test]
    fn values_that_are_used_stay_longest() {
        let scratch = ScratchDirectory::new();
        let mut statx =
            FsObject::Open(File::open(scratch.path()).unwrap().as_fd()).statx().unwrap();
        statx.stx_ctime.tv_sec -= 1;
        let cache = AttributeCache::new(false);
        for number in 0..3 * FILES_MAX as u64 {
            statx.stx_ino = number;
            assert_eq!(cache.get_or_read(&statx, || Ok(number)), Ok(number));
            statx.stx_ino = 0;
            assert_eq!(cache.get(&statx, Clone::clone), Some(0));
        }
        statx.stx_ino = 1;
        assert_eq!(cache.get(&statx, Clone::clone), None);
    }
}
