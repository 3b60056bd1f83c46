//! Listing of directories in a stable order.
//!
//! A file system lists a directory in its own order, which cannot be resumed at a name. A window of the names that come
//! next is therefore kept sorted, and read again when it is used up. This limits the memory of a listing, however large
//! the directory is. Names that the filter of a search rejects never enter the window, so that a search with few hits
//! reads the directory once.
//!
//! The window is dropped at the end of the listing. If the windows of a volume have too many names already, it is
//! dropped after each response.

use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use holdfast_proto::types::{FileKey, FoldedName};

use super::closing::is_temporary_name;
use super::fs_object::FsObject;
use super::unreadable::{Absence, dangling_error};
use super::volume::VolumeState;
use super::walk::for_each_name;
use crate::name_rules::is_listable;
use crate::{DirListing, NameFilter, VfsError, VfsResult};

/// Maximum number of names in the window of one descriptor.
const WINDOW_NAMES_MAX: usize = 16_384;

/// Maximum number of names that the windows of one volume contain between two requests.
const CACHED_NAMES_MAX: usize = 1 << 18;
/// The limit for short windows, which are used where there is no room for full ones. Without a
/// window, a directory is read again for each response.
pub(super) const CACHED_NAMES_HARD_MAX: usize = 2 * CACHED_NAMES_MAX;
/// Number of names in a short window.
const SHORT_WINDOW_NAMES: usize = 2048;

/// Number of names that the windows of one volume contain between two requests.
#[derive(Clone, Debug, Default)]
pub(super) struct WindowBudget(Arc<AtomicUsize>);

/// The share of one window in the [`WindowBudget`], released on drop.
#[derive(Debug)]
struct WindowReservation {
    names: usize,
    budget: WindowBudget,
}

impl WindowBudget {
    /// The number of names.
    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Reserves room for `names` more names, unless the total would exceed `limit`.
    fn reserve(&self, names: usize, limit: usize) -> Option<WindowReservation> {
        let add_if_fits = |count: usize| Some(count + names).filter(|count| *count <= limit);
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, add_if_fits).ok()?;
        Some(WindowReservation { names, budget: self.clone() })
    }
}

impl Drop for WindowReservation {
    fn drop(&mut self) {
        self.budget.0.fetch_sub(self.names, Ordering::Relaxed);
    }
}

/// Sort key of names: the folded name first, then the exact one.
type SortKey = (FoldedName, String);

fn sort_key(name: &str) -> SortKey {
    (FoldedName::new(name), name.to_owned())
}

/// Collects the first [`WINDOW_NAMES_MAX`] names in sort order, with memory for twice as many.
#[derive(Default)]
struct SmallestNames {
    names: Vec<SortKey>,
    /// Names were dropped. The first [`WINDOW_NAMES_MAX`] of `names` are sorted then.
    is_truncated: bool,
}

impl SmallestNames {
    fn insert(&mut self, name: SortKey) {
        if self.is_truncated && name > self.names[WINDOW_NAMES_MAX - 1] {
            return;
        }
        self.names.push(name);
        if self.names.len() == 2 * WINDOW_NAMES_MAX {
            self.sort_and_truncate();
        }
    }

    fn sort_and_truncate(&mut self) {
        self.names.sort_unstable();
        // A name that is removed and created again while the directory is read may be returned twice.
        self.names.dedup();
        self.is_truncated |= self.names.len() > WINDOW_NAMES_MAX;
        self.names.truncate(WINDOW_NAMES_MAX);
    }
}

/// Sorted names that follow `after`, up to the last one read.
#[derive(Debug, Default)]
pub(super) struct ListingWindow {
    /// Only names that this filter accepts are in the window.
    filter: NameFilter,
    /// The window begins after this name.
    after: Option<SortKey>,
    names: Vec<SortKey>,
    /// True if the directory has no names after these.
    reaches_end: bool,
    /// True if the directory was read.
    is_loaded: bool,
    /// The window's share of the volume's budget, held from the end of the request that read it.
    reservation: Option<WindowReservation>,
}

impl ListingWindow {
    /// Sets the filter for the next listing. Names that were read with another one are dropped.
    pub(super) fn set_filter(&mut self, filter: NameFilter) {
        if self.filter != filter {
            *self = ListingWindow { filter, ..ListingWindow::default() };
        }
    }

    /// Drops the names, and keeps the filter.
    fn clear(&mut self) {
        *self =
            ListingWindow { filter: std::mem::take(&mut self.filter), ..ListingWindow::default() };
    }

    /// Index of the first name after `after`. `None` if the window does not cover that position.
    fn position(&self, after: Option<&SortKey>) -> Option<usize> {
        if !self.is_loaded {
            return None;
        }
        let Some(after) = after else { return self.after.is_none().then_some(0) };
        if self.after.as_ref().is_some_and(|start| after < start) {
            return None;
        }
        let index = self.names.partition_point(|name| name <= after);
        (index < self.names.len() || self.reaches_end).then_some(index)
    }

    /// Keeps only the next names after `after`. Names that were just returned stay, because the
    /// caller may not have used all of them.
    fn shorten(&mut self, after: Option<&str>) {
        if let Some(after) = after.map(sort_key) {
            let returned = self.names.partition_point(|name| *name <= after);
            self.names.drain(..returned);
            self.after = Some(after);
        }
        self.reaches_end &= self.names.len() <= SHORT_WINDOW_NAMES;
        self.names.truncate(SHORT_WINDOW_NAMES);
        self.names.shrink_to_fit();
    }
}

impl VolumeState {
    /// Returns the entries after a name. Shortens or drops the window if it is used up or if there is no room for it.
    pub(super) fn list(
        &self,
        dir: BorrowedFd<'_>,
        key: FileKey,
        window: &mut ListingWindow,
        after: Option<&str>,
        limit: usize,
    ) -> VfsResult<DirListing> {
        let listing = self.list_from_window(dir, key, window, after, limit);
        if let Err(error @ VfsError::Io { .. }) = &listing {
            self.report_unreadable(&FsObject::Open(dir), error);
        }
        let is_finished = listing.as_ref().map_or(true, |listing| listing.is_at_end);
        if !is_finished && window.reservation.is_none() {
            window.reservation = self.window_budget.reserve(window.names.len(), CACHED_NAMES_MAX);
        }
        if !is_finished && window.reservation.is_none() {
            window.shorten(after);
            window.reservation =
                self.window_budget.reserve(window.names.len(), CACHED_NAMES_HARD_MAX);
        }
        if is_finished || window.reservation.is_none() {
            window.clear();
        }
        listing
    }

    fn list_from_window(
        &self,
        dir: BorrowedFd<'_>,
        key: FileKey,
        window: &mut ListingWindow,
        after: Option<&str>,
        limit: usize,
    ) -> VfsResult<DirListing> {
        let mut after = after.map(sort_key);
        if after.is_none() {
            window.clear();
        }
        let mut listing = DirListing::default();
        'windows: loop {
            let mut index = match window.position(after.as_ref()) {
                Some(index) => index,
                None => {
                    *window = self.read_window(dir, key, after.clone(), window.filter.clone())?;
                    0
                }
            };
            listing.entries.reserve(limit.min(window.names.len() - index));
            while index < window.names.len() && listing.entries.len() < limit {
                let (_, name) = &window.names[index];
                if is_temporary_name(name) {
                    self.close_queues.wait_for_closes(dir)?;
                }
                match self.listed_entry(dir, name)? {
                    Some(entry) => listing.entries.push(entry),
                    None => match self.explain_absence(dir, name)? {
                        Absence::Recent => {}
                        Absence::Dangling => {
                            let entry = self.unreadable_entry(dir, name, &dangling_error())?;
                            listing.entries.extend(entry);
                        }
                        // Each further name that was removed would cost a search of the directory.
                        Absence::Outdated => {
                            after = Some(window.names[index].clone());
                            window.clear();
                            continue 'windows;
                        }
                    },
                }
                index += 1;
            }
            let at_end = index == window.names.len();
            listing.is_at_end = at_end && window.reaches_end;
            if listing.is_at_end || listing.entries.len() >= limit {
                return Ok(listing);
            }
            after = window.names.last().cloned();
        }
    }

    /// Reads the first names after `after` that `filter` accepts.
    fn read_window(
        &self,
        dir: BorrowedFd<'_>,
        key: FileKey,
        after: Option<SortKey>,
        filter: NameFilter,
    ) -> VfsResult<ListingWindow> {
        let mut names = SmallestNames::default();
        for_each_name(dir, |name| {
            if !filter.accepts(name) || !is_listable(name) || self.is_hidden(key, name) {
                return;
            }
            let name = sort_key(name);
            if after.as_ref().is_some_and(|after| name <= *after) {
                return;
            }
            names.insert(name);
        })?;
        names.sort_and_truncate();
        let SmallestNames { mut names, is_truncated } = names;
        names.shrink_to_fit();
        let reaches_end = !is_truncated;
        Ok(ListingWindow { filter, after, names, reaches_end, is_loaded: true, reservation: None })
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use holdfast_proto::types::VolumeId;

    use super::super::attribute_cache::is_settled;
    use super::super::tests::ScratchDirectory;
    use super::super::volume::last_change;
    use super::*;

    #[test]
    fn cached_names_of_a_listing_are_freed_at_its_end_and_limited() {
        let scratch = ScratchDirectory::new();
        let volume = scratch.volume_state();
        let path = scratch.path().join("directory");
        std::fs::create_dir(&path).unwrap();
        for n in 0..10 {
            std::fs::write(path.join(n.to_string()), "").unwrap();
        }
        let opened = std::fs::File::open(&path).unwrap();
        let key = FileKey { volume: VolumeId(7), file: 1 };
        let mut window = ListingWindow::default();
        let mut list = |after, limit| {
            let listing = volume.list(opened.as_fd(), key, &mut window, after, limit).unwrap();
            let count = window.names.len();
            assert_eq!(volume.window_budget.count() % CACHED_NAMES_MAX, count);
            (listing.entries.len(), listing.is_at_end, count)
        };
        assert_eq!(list(None, 4), (4, false, 10));
        assert_eq!(list(Some("3"), 4), (4, false, 10));
        assert_eq!(list(Some("7"), 4), (2, true, 0));
        let others =
            volume.window_budget.reserve(CACHED_NAMES_MAX, CACHED_NAMES_MAX).expect("room");
        assert_eq!(list(None, 4), (4, false, 10), "a short one");
        assert_eq!(list(Some("3"), 4), (4, false, 10));
        assert_eq!(list(Some("7"), 4), (2, true, 0));
        let short =
            volume.window_budget.reserve(CACHED_NAMES_MAX, CACHED_NAMES_HARD_MAX).expect("room");
        assert_eq!(list(None, 4), (4, false, 0));
        assert_eq!(list(Some("3"), 4), (4, false, 0));
        drop((others, short));
        assert_eq!(list(Some("3"), 4), (4, false, 6));
    }

    #[tokio::test]
    async fn names_that_were_removed_since_the_window_was_read_are_left_out() {
        let scratch = ScratchDirectory::new();
        let volume = scratch.volume_state();
        let path = scratch.path().join("directory");
        std::fs::create_dir(&path).unwrap();
        for name in ["a", "b", "c", "d", "e", "f"] {
            std::fs::write(path.join(name), "").unwrap();
        }
        let opened = std::fs::File::open(&path).unwrap();
        let key = FileKey { volume: VolumeId(7), file: 1 };
        let mut window = ListingWindow::default();
        let mut list = |after, limit| -> Vec<String> {
            let listing = volume.list(opened.as_fd(), key, &mut window, after, limit).unwrap();
            listing.entries.into_iter().map(|entry| entry.name).collect()
        };
        assert_eq!(list(None, 1), ["a"]);
        for name in ["c", "e"] {
            std::fs::remove_file(path.join(name)).unwrap();
        }
        while !is_settled(last_change(&FsObject::Open(opened.as_fd()).statx().unwrap())) {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        assert_eq!(list(Some("a"), 10), ["b", "d", "f"]);
        assert_eq!(volume.unreadable.all(), []);
    }

    #[test]
    fn the_smallest_names_are_kept_once_in_whatever_order_they_are_read() {
        let name = |number: usize| sort_key(&format!("{number:06}"));
        for count in [WINDOW_NAMES_MAX, WINDOW_NAMES_MAX + 1, 3 * WINDOW_NAMES_MAX] {
            let mut smallest = SmallestNames::default();
            // A prime stride visits each number once in each of the two passes.
            (0..2 * count).for_each(|step| smallest.insert(name(step * 7919 % count)));
            smallest.sort_and_truncate();
            assert!(smallest.names.into_iter().eq((0..WINDOW_NAMES_MAX).map(name)));
            assert_eq!(smallest.is_truncated, count > WINDOW_NAMES_MAX);
        }
    }

    #[test]
    fn a_window_contains_only_the_names_of_its_filter() {
        let scratch = ScratchDirectory::new();
        let volume = scratch.volume_state();
        let path = scratch.path().join("directory");
        std::fs::create_dir(&path).unwrap();
        for name in ["a.txt", "b.xml", "c.txt", "d.xml", "e.txt", "f.xml"] {
            std::fs::write(path.join(name), "").unwrap();
        }
        let opened = std::fs::File::open(&path).unwrap();
        let key = FileKey { volume: VolumeId(7), file: 1 };
        let mut window = ListingWindow::default();
        let mut list = |pattern, after| -> Vec<String> {
            window.set_filter(NameFilter::from_pattern(pattern));
            let listing = volume.list(opened.as_fd(), key, &mut window, after, 2).unwrap();
            listing.entries.into_iter().map(|entry| entry.name).collect()
        };
        assert_eq!(list("*.txt", None), ["a.txt", "c.txt"]);
        assert_eq!(list("*", Some("c.txt")), ["d.xml", "e.txt"]);
        assert_eq!(list("*.xml", Some("a.txt")), ["b.xml", "d.xml"]);
        assert_eq!(list("*.xml", Some("d.xml")), ["f.xml"]);
    }
}
