//! Cached names of directories, for case-insensitive searches.
//!
//! SMB names are case-insensitive, but file systems are case-sensitive. If no name matches exactly, all names of the
//! directory have to be compared. They are cached in folded form from the second such search on. Changes by nodes of
//! the cluster come from the log ([`NameCache::apply_change`]). To find changes by other programs, a directory that has
//! changed is read again at intervals.
//!
//! If the cache does not have a name, only a caller that has reserved the name can rely on that: all earlier changes by
//! the cluster were applied before. For other callers the directory is read, unless its ctime shows no change.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::{FileKey, FoldedName};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::search::NameSearch;
use crate::{NameChange, VfsError, VfsResult};

/// A directory with at least this many names is not read to confirm that a reserved name is missing. Reading fewer
/// names takes less than half a millisecond.
const LARGE_DIRECTORY_NAMES: usize = 512;
/// Maximum number of names that are cached for one directory.
const NAMES_MAX: usize = 1 << 20;
/// Maximum number of names that are cached for all directories of a volume: about 200 MiB.
const ALL_NAMES_MAX: usize = 2 * NAMES_MAX;
/// Number of names that take as much memory as an empty directory.
const DIRECTORY_OVERHEAD: usize = 4;
/// Shortest interval at which a directory is read again to find changes by other programs.
const REREAD_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// One directory of the storage.
pub(crate) trait SearchedDirectory: Copy {
    /// Calls `visit` with every name. That may include `.` and `..`.
    fn for_each_name(self, visit: impl FnMut(&str)) -> VfsResult<()>;

    /// True if exactly this name exists.
    fn has_name(self, name: &str) -> VfsResult<bool>;

    /// The ctime: seconds and nanoseconds.
    fn change_time(self) -> VfsResult<(i64, u32)>;

    /// True if the calling thread must not wait for another one. Its operation is then repeated on one that may.
    fn gives_up_waiting(self) -> bool {
        false
    }

    fn is_large(self, name_count: usize) -> bool {
        name_count >= LARGE_DIRECTORY_NAMES
    }

    /// Finds the stored name that matches `requested`. Also returns the number of names.
    fn search(self, requested: &str) -> VfsResult<(Option<String>, usize)> {
        let mut search = NameSearch::new(requested);
        let mut count = 0;
        self.for_each_name(|name| {
            count += 1;
            search.consider(name);
        })?;
        Ok((search.into_match(), count))
    }
}

/// Whether a miss in the cache must be confirmed by the storage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MissPolicy {
    /// The result goes to a client, so a miss must be confirmed.
    Confirm,
    /// The name is reserved, or is looked up again once it is. A large directory need not be read.
    NameReserved,
}

/// The cached directories of a volume.
#[derive(Debug)]
pub(crate) struct NameCache {
    cached: Mutex<CachedDirectories>,
    /// Shortest interval at which a directory is read again.
    reread_interval: Duration,
}

/// Cached directories with LRU eviction.
#[derive(Debug, Default)]
struct CachedDirectories {
    directories: BTreeMap<FileKey, CachedDirectory>,
    /// The directories in the order of their last use.
    by_last_use: BTreeMap<u64, FileKey>,
    use_counter: u64,
    /// Sum of the sizes of all directories.
    size: usize,
}

#[derive(Debug)]
struct CachedDirectory {
    directory: Arc<DirectoryCache>,
    /// Number of names when the directory was first read, and [`DIRECTORY_OVERHEAD`].
    size: usize,
    /// Value of `use_counter` at the last use.
    last_use: u64,
}

impl CachedDirectories {
    /// Returns a cached directory, and makes it the most recently used.
    fn get(&mut self, key: FileKey) -> Option<Arc<DirectoryCache>> {
        let cached_entry = self.directories.get_mut(&key)?;
        self.by_last_use.remove(&cached_entry.last_use);
        self.use_counter += 1;
        cached_entry.last_use = self.use_counter;
        self.by_last_use.insert(cached_entry.last_use, key);
        Some(Arc::clone(&cached_entry.directory))
    }

    /// Adds a directory, and evicts the least recently used ones if there is no room.
    fn insert(&mut self, key: FileKey, names: usize) {
        if self.directories.contains_key(&key) {
            return;
        }
        let size = names + DIRECTORY_OVERHEAD;
        while self.size + size > ALL_NAMES_MAX
            && let Some((_, oldest)) = self.by_last_use.pop_first()
        {
            self.remove(oldest);
        }
        self.use_counter += 1;
        self.size += size;
        self.by_last_use.insert(self.use_counter, key);
        let cached_entry =
            CachedDirectory { directory: Arc::default(), size, last_use: self.use_counter };
        self.directories.insert(key, cached_entry);
    }

    fn remove(&mut self, key: FileKey) {
        if let Some(cached_entry) = self.directories.remove(&key) {
            self.by_last_use.remove(&cached_entry.last_use);
            self.size -= cached_entry.size;
        }
    }
}

impl NameCache {
    pub(crate) fn new() -> NameCache {
        NameCache::with_reread_interval(REREAD_INTERVAL_MIN)
    }

    pub(crate) fn with_reread_interval(reread_interval: Duration) -> NameCache {
        NameCache { cached: Mutex::default(), reread_interval }
    }

    /// Finds the stored name in `dir` that matches `requested`.
    pub(crate) fn find(
        &self,
        dir: impl SearchedDirectory,
        key: FileKey,
        requested: &str,
        miss_policy: MissPolicy,
    ) -> VfsResult<Option<String>> {
        let cached = self.cached.lock().get(key);
        match cached {
            Some(directory) => directory.find(dir, requested, miss_policy, self.reread_interval),
            None => {
                let (found, count) = dir.search(requested)?;
                if count <= NAMES_MAX {
                    // From now on, changes of the directory are recorded. Its names are read at the next search.
                    self.cached.lock().insert(key, count);
                }
                Ok(found)
            }
        }
    }

    /// True if the cache shows that no name in `dir` matches `requested`. A name that another program has just created
    /// is not noticed: the caller has to create the name, and to search again if that fails.
    pub(crate) fn is_known_absent(
        &self,
        dir: impl SearchedDirectory,
        key: FileKey,
        requested: &str,
    ) -> VfsResult<bool> {
        let cached = self.cached.lock().get(key);
        cached.map_or(Ok(false), |directory| {
            directory.is_known_absent(dir, requested, self.reread_interval)
        })
    }

    /// Records that a node has changed a name.
    pub(crate) fn apply_change(&self, change: &NameChange) {
        if let Some(cached_entry) = self.cached.lock().directories.get(&change.dir) {
            cached_entry.directory.apply_change(change);
        }
    }

    /// Removes these directories, or all of them, from the cache: it is unknown how they have changed.
    pub(crate) fn invalidate(&self, dirs: Option<&[FileKey]>) {
        let mut cached = self.cached.lock();
        match dirs {
            Some(dirs) => dirs.iter().for_each(|dir| cached.remove(*dir)),
            None => *cached = CachedDirectories::default(),
        }
    }
}

/// Maximum number of changes that are recorded until the next search.
const PENDING_CHANGES_MAX: usize = 1 << 14;
/// A directory is read again only after this many times the duration of the last read.
const REREAD_INTERVAL_FACTOR: u32 = 50;
/// Upper bound for the granularity of a directory's ctime.
const CLOCK_TICK_MAX: Duration = Duration::from_millis(100);
/// How long a thread that must not block waits for the lock on a directory's names. A search holds it for less.
const SEARCH_WAIT: Duration = Duration::from_micros(100);

/// The names of one directory, and the changes since they were read.
#[derive(Debug, Default)]
struct DirectoryCache {
    pending: Mutex<PendingChanges>,
    names: Mutex<Option<CachedNames>>,
}

#[derive(Debug, Default)]
struct PendingChanges {
    changes: Vec<NameChange>,
    /// True if there were more changes than can be recorded.
    overflowed: bool,
}

#[derive(Debug)]
struct CachedNames {
    by_folded_name: BTreeMap<FoldedName, String>,
    /// Two names differ only in case. Only programs other than Holdfast can create such names.
    has_case_collision: bool,
    /// The directory's ctime when it was read.
    change_time: (i64, u32),
    read_at: Instant,
    read_duration: Duration,
    /// True if the ctime was older than [`CLOCK_TICK_MAX`] when the directory was read, so that any later change alters
    /// it.
    is_settled: bool,
}

impl DirectoryCache {
    /// Records that a node has changed a name.
    fn apply_change(&self, change: &NameChange) {
        let mut pending = self.pending.lock();
        match pending.changes.len() < PENDING_CHANGES_MAX {
            true => pending.changes.push(change.clone()),
            false => pending.overflowed = true,
        }
    }

    /// See [`CachedNames::is_settled`].
    #[cfg(test)]
    fn is_settled(&self) -> bool {
        self.names.lock().as_ref().is_some_and(|names| names.is_settled)
    }

    /// Locks the names. Their holder may be reading the directory, for which some threads must not wait.
    fn lock_names(
        &self,
        dir: impl SearchedDirectory,
    ) -> VfsResult<MutexGuard<'_, Option<CachedNames>>> {
        match self.names.try_lock_for(SEARCH_WAIT) {
            Some(names) => Ok(names),
            None if dir.gives_up_waiting() => Err(VfsError::Unavailable),
            None => Ok(self.names.lock()),
        }
    }

    /// Finds the stored name that matches `requested`.
    fn find(
        &self,
        dir: impl SearchedDirectory,
        requested: &str,
        miss_policy: MissPolicy,
        reread_interval: Duration,
    ) -> VfsResult<Option<String>> {
        let mut names = self.lock_names(dir)?;
        let mut current = match names.take() {
            Some(names) => self.refresh(dir, names, reread_interval)?,
            None => None,
        };
        let mut previous_change_time = None;
        loop {
            let was_just_read = current.is_none();
            let cached_entry = match current.take() {
                Some(cached_entry) => cached_entry,
                None => self.read(dir, previous_change_time)?,
            };
            let cached_entry = names.insert(cached_entry);
            if cached_entry.has_case_collision {
                return dir.search(requested).map(|(found, _)| found);
            }
            let must_confirm = miss_policy == MissPolicy::Confirm
                || !dir.is_large(cached_entry.by_folded_name.len());
            match cached_entry.find(requested) {
                // Another program has removed the name.
                Some(stored_name) if !was_just_read && !dir.has_name(&stored_name)? => {}
                None if !was_just_read && must_confirm => {
                    let is_unchanged = cached_entry.change_time == dir.change_time()?;
                    if is_unchanged && cached_entry.is_settled {
                        return Ok(None);
                    }
                    if !is_unchanged || cached_entry.read_at.elapsed() < CLOCK_TICK_MAX {
                        drop(names);
                        return dir.search(requested).map(|(found, _)| found);
                    }
                    // The directory is read once more. It is settled if its ctime stays the same.
                    previous_change_time = Some(cached_entry.change_time);
                }
                found => return Ok(found),
            }
        }
    }

    /// True if up-to-date names are cached and none matches `requested`.
    fn is_known_absent(
        &self,
        dir: impl SearchedDirectory,
        requested: &str,
        reread_interval: Duration,
    ) -> VfsResult<bool> {
        let mut names = self.lock_names(dir)?;
        let Some(cached_entry) = names.take() else { return Ok(false) };
        let Some(cached_entry) = self.refresh(dir, cached_entry, reread_interval)? else {
            return Ok(false);
        };
        let is_absent = !cached_entry.has_case_collision && cached_entry.find(requested).is_none();
        *names = Some(cached_entry);
        Ok(is_absent)
    }

    /// Applies the recorded changes. Returns `None` if the directory has to be read again.
    fn refresh(
        &self,
        dir: impl SearchedDirectory,
        mut names: CachedNames,
        reread_interval: Duration,
    ) -> VfsResult<Option<CachedNames>> {
        let pending = std::mem::take(&mut *self.pending.lock());
        if pending.overflowed {
            return Ok(None);
        }
        names.apply_changes(pending.changes);
        let reread_interval = reread_interval.max(names.read_duration * REREAD_INTERVAL_FACTOR);
        let is_due =
            names.read_at.elapsed() >= reread_interval && names.change_time != dir.change_time()?;
        Ok((!is_due).then_some(names))
    }

    /// Reads all names. `previous_change_time` is a ctime that was observed more than [`CLOCK_TICK_MAX`] ago.
    fn read(
        &self,
        dir: impl SearchedDirectory,
        previous_change_time: Option<(i64, u32)>,
    ) -> VfsResult<CachedNames> {
        // Changes that were recorded before are on the storage. Those recorded during the read may or may not be.
        *self.pending.lock() = PendingChanges::default();
        let read_at = Instant::now();
        let change_time = dir.change_time()?;
        let mut by_folded_name = BTreeMap::new();
        let mut has_case_collision = false;
        dir.for_each_name(|name| {
            has_case_collision |=
                by_folded_name.insert(FoldedName::new(name), name.to_owned()).is_some();
        })?;
        let read_duration = read_at.elapsed();
        let is_settled = previous_change_time == Some(change_time);
        let mut names = CachedNames {
            by_folded_name,
            has_case_collision,
            change_time,
            read_at,
            read_duration,
            is_settled,
        };
        names.apply_changes(std::mem::take(&mut self.pending.lock().changes));
        Ok(names)
    }
}

impl CachedNames {
    fn find(&self, requested: &str) -> Option<String> {
        let mut search = NameSearch::new(requested);
        let stored_name =
            search.folded().find_map(|folded| self.by_folded_name.get(folded)).cloned();
        if stored_name.is_some() || !search.may_be_short() {
            return stored_name;
        }
        self.by_folded_name.values().for_each(|name| search.consider(name));
        search.into_match()
    }

    /// Applies changes by nodes. Changes of one name come in the order in which they happened,
    /// because each node had reserved the name.
    fn apply_changes(&mut self, changes: Vec<NameChange>) {
        // The changes may be older than the names. Until all of them are applied, an existing
        // name may seem to be missing.
        self.is_settled &= changes.is_empty();
        for NameChange { name, exists, .. } in changes {
            let folded = FoldedName::new(&name);
            if exists {
                self.by_folded_name.insert(folded, name);
            } else if self.by_folded_name.get(&folded) == Some(&name) {
                self.by_folded_name.remove(&folded);
            }
        }
    }
}
