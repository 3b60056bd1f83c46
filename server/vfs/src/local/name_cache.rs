//! Cached names of directories, for searches without case.
//!
//! A client may ask for a name in any case, but file systems distinguish cases. If no name matches
//! exactly, all names of the directory have to be compared. They are cached in folded form from the second such
//! search on. Changes by nodes of the cluster come from the log ([`NameCache::apply_change`]).
//! To find changes by other programs, a directory that has changed is read again at intervals.
//!
//! If the cache does not have a name, only a caller that has reserved the name can rely on that:
//! all earlier changes by the cluster were applied before. For other callers the directory is read,
//! unless it is known not to have changed.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::{FileKey, FoldedName};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::errno::on;
use super::in_memory;
use super::target::Target;
use super::walk::each_name;
use crate::search::Search;
use crate::{NameChange, VfsError, VfsResult};

/// Number of names from which on a directory is not read to confirm that a reserved name is missing. Reading fewer names
/// takes less than half a millisecond.
const LARGE: usize = 512;
/// The most names that are cached for one directory.
const NAMES_MAX: usize = 1 << 20;
/// The most names that are cached for all directories of a volume: about 200 MiB.
const ALL_NAMES_MAX: usize = 2 * NAMES_MAX;
/// Number of names that take as much memory as an empty directory.
const DIRECTORY_SIZE: usize = 4;
/// Shortest interval at which a directory is read again to find changes by other programs.
const REREAD_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// How certain a caller must be that a name is missing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Missing {
    /// The result goes to a client, and must be certain.
    IsFinal,
    /// The name is reserved, or is looked up again once it is.
    IsReserved,
}

/// The cached directories of a volume.
#[derive(Debug)]
pub(super) struct NameCache {
    kept: Mutex<CachedDirectories>,
    /// Shortest interval at which a directory is read again.
    pause: Duration,
}

/// Cached directories, numbered by their last use.
#[derive(Debug, Default)]
struct CachedDirectories {
    directories: BTreeMap<FileKey, CachedDirectory>,
    /// The directories in the order of their last use.
    by_use: BTreeMap<u64, FileKey>,
    uses: u64,
    /// Sum of the sizes of all directories.
    size: usize,
}

#[derive(Debug)]
struct CachedDirectory {
    directory: Arc<Directory>,
    /// Number of names when the directory was first read, and [`DIRECTORY_SIZE`].
    size: usize,
    /// Number of the last use.
    used: u64,
}

impl CachedDirectories {
    /// A cached directory, which counts as used.
    fn get(&mut self, key: FileKey) -> Option<Arc<Directory>> {
        let known = self.directories.get_mut(&key)?;
        self.by_use.remove(&known.used);
        self.uses += 1;
        known.used = self.uses;
        self.by_use.insert(known.used, key);
        Some(Arc::clone(&known.directory))
    }

    /// Adds a directory. If there is no room, those that were not used for the longest time are removed.
    fn insert(&mut self, key: FileKey, names: usize) {
        if self.directories.contains_key(&key) {
            return;
        }
        let size = names + DIRECTORY_SIZE;
        while self.size + size > ALL_NAMES_MAX
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.remove(oldest);
        }
        self.uses += 1;
        self.size += size;
        self.by_use.insert(self.uses, key);
        let known = CachedDirectory { directory: Arc::default(), size, used: self.uses };
        self.directories.insert(key, known);
    }

    fn remove(&mut self, key: FileKey) {
        if let Some(known) = self.directories.remove(&key) {
            self.by_use.remove(&known.used);
            self.size -= known.size;
        }
    }
}

impl Default for NameCache {
    fn default() -> NameCache {
        NameCache { kept: Mutex::default(), pause: REREAD_INTERVAL_MIN }
    }
}

impl NameCache {
    /// Finds the name in `dir` that a client means by `asked`.
    pub(super) fn find(
        &self,
        dir: BorrowedFd<'_>,
        key: FileKey,
        asked: &str,
        missing: Missing,
    ) -> VfsResult<Option<String>> {
        let kept = self.kept.lock().get(key);
        match kept {
            Some(directory) => directory.find(dir, asked, missing, self.pause),
            None => {
                let (found, count) = find_by_folded_name(dir, asked)?;
                if count <= NAMES_MAX {
                    // From now on, changes of the directory are recorded. Its names are read at the next search.
                    self.kept.lock().insert(key, count);
                }
                Ok(found)
            }
        }
    }

    /// True if the cache shows that no name in `dir` is meant by `asked`. A name that another program has just created is
    /// not noticed: the caller has to create the name, and to search again if that fails.
    pub(super) fn lacks(&self, dir: BorrowedFd<'_>, key: FileKey, asked: &str) -> VfsResult<bool> {
        let kept = self.kept.lock().get(key);
        kept.map_or(Ok(false), |directory| directory.lacks(dir, asked, self.pause))
    }

    /// Records that a node has changed a name.
    pub(super) fn apply_change(&self, change: &NameChange) {
        if let Some(known) = self.kept.lock().directories.get(&change.dir) {
            known.directory.apply_change(change);
        }
    }

    /// Removes these directories, or all of them, from the cache: it is unknown how they have changed.
    pub(super) fn forget(&self, dirs: Option<&[FileKey]>) {
        let mut kept = self.kept.lock();
        match dirs {
            Some(dirs) => dirs.iter().for_each(|dir| kept.remove(*dir)),
            None => *kept = CachedDirectories::default(),
        }
    }
}

/// Finds the name in `dir` that a client means by `asked`. Also returns the number of names.
pub(super) fn find_by_folded_name(
    dir: BorrowedFd<'_>,
    asked: &str,
) -> VfsResult<(Option<String>, usize)> {
    let mut search = Search::new(asked);
    let mut count = 0;
    each_name(dir, |name| {
        count += 1;
        search.see(name);
    })?;
    Ok((search.found(), count))
}

/// The most changes that are recorded until the next search.
const PENDING_CHANGES_MAX: usize = 1 << 14;
/// A directory is read again only after this many times the duration of the last read.
const PAUSE_FACTOR: u32 = 50;
/// Longer than the interval at which file systems advance the time of a directory's last change.
const TICK: Duration = Duration::from_millis(100);
/// How long a thread that must not block waits for the names of a directory. A search in them takes less.
const SEARCH_WAIT: Duration = Duration::from_micros(100);

/// The names of one directory, and the changes since they were read.
#[derive(Debug, Default)]
struct Directory {
    heard: Mutex<PendingChanges>,
    names: Mutex<Option<Names>>,
}

#[derive(Debug, Default)]
struct PendingChanges {
    changes: Vec<NameChange>,
    /// True if there were more changes than can be recorded.
    missed: bool,
}

#[derive(Debug)]
struct Names {
    spelt: BTreeMap<FoldedName, String>,
    /// Two names differ by case alone. Only programs other than Holdfast can create such names.
    ambiguous: bool,
    /// Time of the directory's last change when it was read.
    changed: (i64, u32),
    read: Instant,
    took: Duration,
    /// True if the last change was a while ago when the directory was read. Any later change then has another time.
    at_rest: bool,
}

impl Directory {
    /// Records that a node has changed a name.
    fn apply_change(&self, change: &NameChange) {
        let mut heard = self.heard.lock();
        match heard.changes.len() < PENDING_CHANGES_MAX {
            true => heard.changes.push(change.clone()),
            false => heard.missed = true,
        }
    }

    /// True if the last change was a while ago when the directory was read.
    #[cfg(test)]
    fn is_at_rest(&self) -> bool {
        self.names.lock().as_ref().is_some_and(|names| names.at_rest)
    }

    /// Locks the names. Their holder may be reading the directory, so an [`in_memory::attempt`] gives up instead.
    fn lock_names(&self) -> VfsResult<MutexGuard<'_, Option<Names>>> {
        match self.names.try_lock_for(SEARCH_WAIT) {
            Some(names) => Ok(names),
            None if in_memory::misses() => Err(VfsError::Unavailable),
            None => Ok(self.names.lock()),
        }
    }

    /// Finds the name in `dir`, which is this directory, that a client means by `asked`.
    fn find(
        &self,
        dir: BorrowedFd<'_>,
        asked: &str,
        missing: Missing,
        pause: Duration,
    ) -> VfsResult<Option<String>> {
        let mut names = self.lock_names()?;
        let mut current = match names.take() {
            Some(names) => self.brought_up_to_date(dir, names, pause)?,
            None => None,
        };
        let mut before = None;
        loop {
            let is_new = current.is_none();
            let known = match current.take() {
                Some(known) => known,
                None => self.read(dir, before)?,
            };
            let known = names.insert(known);
            if known.ambiguous {
                return find_by_folded_name(dir, asked).map(|(found, _)| found);
            }
            let must_confirm = missing == Missing::IsFinal || known.spelt.len() < LARGE;
            match known.find(asked) {
                // Another program has removed the name.
                Some(spelt) if !is_new && !is_there(dir, &spelt)? => {}
                None if !is_new && must_confirm => {
                    let is_as_read = known.changed == changed(dir)?;
                    if is_as_read && known.at_rest {
                        return Ok(None);
                    }
                    if !is_as_read || known.read.elapsed() < TICK {
                        drop(names);
                        return find_by_folded_name(dir, asked).map(|(found, _)| found);
                    }
                    // The directory is read once more. It is at rest if the time of its last change stays the same.
                    before = Some(known.changed);
                }
                found => return Ok(found),
            }
        }
    }

    /// True if up-to-date names of `dir`, which is this directory, are cached and none is meant by `asked`.
    fn lacks(&self, dir: BorrowedFd<'_>, asked: &str, pause: Duration) -> VfsResult<bool> {
        let mut names = self.lock_names()?;
        let Some(known) = names.take() else { return Ok(false) };
        let Some(known) = self.brought_up_to_date(dir, known, pause)? else { return Ok(false) };
        let lacks = !known.ambiguous && known.find(asked).is_none();
        *names = Some(known);
        Ok(lacks)
    }

    /// Applies the recorded changes. Returns `None` if the directory has to be read again.
    fn brought_up_to_date(
        &self,
        dir: BorrowedFd<'_>,
        mut names: Names,
        pause: Duration,
    ) -> VfsResult<Option<Names>> {
        let heard = std::mem::take(&mut *self.heard.lock());
        if heard.missed {
            return Ok(None);
        }
        names.take_in(heard.changes);
        let pause = pause.max(names.took * PAUSE_FACTOR);
        let is_due = names.read.elapsed() >= pause && names.changed != changed(dir)?;
        Ok((!is_due).then_some(names))
    }

    /// Reads all names. `before` is the time of the last change that was found more than a [`TICK`] ago.
    fn read(&self, dir: BorrowedFd<'_>, before: Option<(i64, u32)>) -> VfsResult<Names> {
        // Changes that were recorded before are on the storage. Those recorded during the read may be, or not.
        *self.heard.lock() = PendingChanges::default();
        let read = Instant::now();
        let changed = changed(dir)?;
        let mut spelt = BTreeMap::new();
        let mut ambiguous = false;
        each_name(dir, |name| {
            ambiguous |= spelt.insert(FoldedName::new(name), name.to_owned()).is_some();
        })?;
        let took = read.elapsed();
        let at_rest = before == Some(changed);
        let mut names = Names { spelt, ambiguous, changed, read, took, at_rest };
        names.take_in(std::mem::take(&mut self.heard.lock().changes));
        Ok(names)
    }
}

impl Names {
    fn find(&self, asked: &str) -> Option<String> {
        let mut search = Search::new(asked);
        let spelt = search.folded().find_map(|folded| self.spelt.get(folded)).cloned();
        if spelt.is_some() || !search.may_be_short() {
            return spelt;
        }
        self.spelt.values().for_each(|name| search.see(name));
        search.found()
    }

    /// Applies changes by nodes. Changes of one name come in the order in which they happened,
    /// because each node had reserved the name.
    fn take_in(&mut self, changes: Vec<NameChange>) {
        // The changes may be older than the names. Until all of them are applied, an existing
        // name may seem to be missing.
        self.at_rest &= changes.is_empty();
        for NameChange { name, is_there, .. } in changes {
            let folded = FoldedName::new(&name);
            if is_there {
                self.spelt.insert(folded, name);
            } else if self.spelt.get(&folded) == Some(&name) {
                self.spelt.remove(&folded);
            }
        }
    }
}

fn is_there(dir: BorrowedFd<'_>, name: &str) -> VfsResult<bool> {
    match Target::Child(dir, name).statx() {
        Ok(_) => Ok(true),
        Err(rustix::io::Errno::NOENT) => Ok(false),
        Err(errno) => Err(on("statx")(errno)),
    }
}

/// When a directory was last changed: seconds and nanoseconds.
fn changed(dir: BorrowedFd<'_>) -> VfsResult<(i64, u32)> {
    let statx = Target::Handle(dir).statx().map_err(on("statx"))?;
    Ok((statx.stx_ctime.tv_sec, statx.stx_ctime.tv_nsec))
}
