//! Directories in a stable order.
//!
//! A file system lists a directory in its own order, which cannot be resumed at a name. A window of
//! the names that come next is therefore kept sorted, and read again when it is used up. This
//! limits the memory of a listing, however large the directory is. Names that the filter of a search
//! rejects never enter the window, so that a search with few hits reads the directory once.
//!
//! The window is dropped at the end of the listing. If the windows of a volume have too many names
//! already, it is dropped after each response.

use std::collections::BTreeSet;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use holdfast_proto::types::{FileKey, FoldedName};

use super::closing::is_temporary_name;
use super::volume::Volume;
use super::walk::each_name;
use crate::name_rules::is_sayable;
use crate::{Listing, NameFilter, VfsResult};

/// The most names in the window of one descriptor.
const WINDOW: usize = 16_384;

/// The most names that the windows of one volume contain between two requests.
const KEPT_MAX: usize = 1 << 18;
/// The limit for short windows, which are used where there is no room for full ones. Without a
/// window, a directory is read again for each response.
pub(super) const KEPT_SHORT_MAX: usize = 2 * KEPT_MAX;
/// Number of names in a short window.
const SHORT: usize = 2048;

/// Number of names that the windows of one volume contain between two requests.
#[derive(Clone, Debug, Default)]
pub(super) struct KeptNames(Arc<AtomicUsize>);

/// Names of one window that are counted in [`KeptNames`].
#[derive(Debug)]
struct Kept {
    names: usize,
    all: KeptNames,
}

impl KeptNames {
    /// The number of names.
    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Counts `names` more, unless the sum would exceed `most`.
    fn claim(&self, names: usize, most: usize) -> Option<Kept> {
        let room = |held: usize| Some(held + names).filter(|held| *held <= most);
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, room).ok()?;
        Some(Kept { names, all: self.clone() })
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.all.0.fetch_sub(self.names, Ordering::Relaxed);
    }
}

/// Sort key of names: without case first, then exactly.
type Order = (FoldedName, String);

fn order(name: &str) -> Order {
    (FoldedName::new(name), name.to_owned())
}

/// Sorted names that follow `after`, up to the last one read.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// Only names that this filter accepts are in the window.
    filter: NameFilter,
    /// The window begins after this name.
    after: Option<Order>,
    names: Vec<Order>,
    /// True if the directory has no names after these.
    complete: bool,
    /// True if the directory was read.
    read: bool,
    /// The window's part of the volume's count, from the end of the request that read it.
    kept: Option<Kept>,
}

impl Window {
    /// Sets the filter for the next listing. Names that were read with another one are dropped.
    pub(super) fn set_filter(&mut self, filter: NameFilter) {
        if self.filter != filter {
            *self = Window { filter, ..Window::default() };
        }
    }

    /// Drops the names, and keeps the filter.
    fn clear(&mut self) {
        *self = Window { filter: std::mem::take(&mut self.filter), ..Window::default() };
    }

    /// Index of the first name after `after`. `None` if the window does not cover that position.
    fn position(&self, after: Option<&Order>) -> Option<usize> {
        if !self.read {
            return None;
        }
        let Some(after) = after else { return self.after.is_none().then_some(0) };
        if self.after.as_ref().is_some_and(|start| after < start) {
            return None;
        }
        let at = self.names.partition_point(|name| name <= after);
        (at < self.names.len() || self.complete).then_some(at)
    }

    /// Keeps only the next names after `after`. Names that were just returned stay, because the
    /// caller may not have used all of them.
    fn shorten(&mut self, after: Option<&str>) {
        if let Some(after) = after.map(order) {
            let given = self.names.partition_point(|name| *name <= after);
            self.names.drain(..given);
            self.after = Some(after);
        }
        self.complete &= self.names.len() <= SHORT;
        self.names.truncate(SHORT);
        self.names.shrink_to_fit();
    }
}

impl Volume {
    /// Returns the entries after a name. Shortens or drops the window if it is used up or if there is no room for it.
    pub(super) fn list(
        &self,
        dir: BorrowedFd<'_>,
        key: FileKey,
        window: &mut Window,
        after: Option<&str>,
        limit: usize,
    ) -> VfsResult<Listing> {
        let listing = self.list_ahead(dir, key, window, after, limit);
        let over = listing.as_ref().map_or(true, |listing| listing.end);
        if !over && window.kept.is_none() {
            window.kept = self.kept_names.claim(window.names.len(), KEPT_MAX);
        }
        if !over && window.kept.is_none() {
            window.shorten(after);
            window.kept = self.kept_names.claim(window.names.len(), KEPT_SHORT_MAX);
        }
        if over || window.kept.is_none() {
            window.clear();
        }
        listing
    }

    fn list_ahead(
        &self,
        dir: BorrowedFd<'_>,
        key: FileKey,
        window: &mut Window,
        after: Option<&str>,
        limit: usize,
    ) -> VfsResult<Listing> {
        let mut after = after.map(order);
        if after.is_none() {
            window.clear();
        }
        let mut listing = Listing::default();
        loop {
            let mut at = match window.position(after.as_ref()) {
                Some(at) => at,
                None => {
                    *window = self.read_window(dir, key, after.clone(), window.filter.clone())?;
                    0
                }
            };
            while at < window.names.len() && listing.entries.len() < limit {
                let (_, name) = &window.names[at];
                if is_temporary_name(name) {
                    self.close_queues.wait_for_closes(dir)?;
                }
                listing.entries.extend(self.entry(dir, name)?);
                at += 1;
            }
            let at_end = at == window.names.len();
            listing.end = at_end && window.complete;
            if listing.end || listing.entries.len() >= limit {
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
        after: Option<Order>,
        filter: NameFilter,
    ) -> VfsResult<Window> {
        let mut names = BTreeSet::new();
        let mut complete = true;
        each_name(dir, |name| {
            if !filter.accepts(name) || !is_sayable(name) || self.is_hidden(key, name) {
                return;
            }
            let name = order(name);
            if after.as_ref().is_some_and(|after| name <= *after) {
                return;
            }
            names.insert(name);
            if names.len() > WINDOW {
                names.pop_last();
                complete = false;
            }
        })?;
        let names = names.into_iter().collect();
        Ok(Window { filter, after, names, complete, read: true, kept: None })
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use holdfast_proto::types::VolumeId;

    use super::super::tests::Scratch;
    use super::super::volume::View;
    use super::*;

    #[test]
    fn cached_names_of_a_listing_are_freed_at_its_end_and_limited() {
        let scratch = Scratch::new();
        let view = View::Now { snapshots: None };
        let volume = Volume::open(scratch.path(), VolumeId(7), view).unwrap();
        let path = scratch.path().join("directory");
        std::fs::create_dir(&path).unwrap();
        for n in 0..10 {
            std::fs::write(path.join(n.to_string()), "").unwrap();
        }
        let opened = std::fs::File::open(&path).unwrap();
        let key = FileKey { volume: VolumeId(7), file: 1 };
        let mut window = Window::default();
        let mut list = |after, limit| {
            let listing = volume.list(opened.as_fd(), key, &mut window, after, limit).unwrap();
            let held = window.names.len();
            assert_eq!(volume.kept_names.count() % KEPT_MAX, held);
            (listing.entries.len(), listing.end, held)
        };
        assert_eq!(list(None, 4), (4, false, 10));
        assert_eq!(list(Some("3"), 4), (4, false, 10));
        assert_eq!(list(Some("7"), 4), (2, true, 0));
        let others = volume.kept_names.claim(KEPT_MAX, KEPT_MAX).expect("room");
        assert_eq!(list(None, 4), (4, false, 10), "a short one");
        assert_eq!(list(Some("3"), 4), (4, false, 10));
        assert_eq!(list(Some("7"), 4), (2, true, 0));
        let short = volume.kept_names.claim(KEPT_MAX, KEPT_SHORT_MAX).expect("room");
        assert_eq!(list(None, 4), (4, false, 0));
        assert_eq!(list(Some("3"), 4), (4, false, 0));
        drop((others, short));
        assert_eq!(list(Some("3"), 4), (4, false, 6));
    }

    #[test]
    fn a_window_contains_only_the_names_of_its_filter() {
        let scratch = Scratch::new();
        let view = View::Now { snapshots: None };
        let volume = Volume::open(scratch.path(), VolumeId(7), view).unwrap();
        let path = scratch.path().join("directory");
        std::fs::create_dir(&path).unwrap();
        for name in ["a.txt", "b.xml", "c.txt", "d.xml", "e.txt", "f.xml"] {
            std::fs::write(path.join(name), "").unwrap();
        }
        let opened = std::fs::File::open(&path).unwrap();
        let key = FileKey { volume: VolumeId(7), file: 1 };
        let mut window = Window::default();
        let mut list = |pattern, after| -> Vec<String> {
            window.set_filter(NameFilter::of_pattern(pattern));
            let listing = volume.list(opened.as_fd(), key, &mut window, after, 2).unwrap();
            listing.entries.into_iter().map(|entry| entry.name).collect()
        };
        assert_eq!(list("*.txt", None), ["a.txt", "c.txt"]);
        assert_eq!(list("*", Some("c.txt")), ["d.xml", "e.txt"]);
        assert_eq!(list("*.xml", Some("a.txt")), ["b.xml", "d.xml"]);
        assert_eq!(list("*.xml", Some("d.xml")), ["f.xml"]);
    }
}
