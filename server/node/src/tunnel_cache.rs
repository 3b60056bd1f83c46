//! File name tunneling: remembers removed names for the files that get them next ([MS-FSA]
//! 2.1.1.2).
//!
//! A program that saves by renaming moves or removes a file, and gives its name to the one that it
//! has written. The new file takes over the creation time. Only the node that took the name away
//! remembers this time: the program's client is connected to that node.
//!
//! A program that knows only short names saves by removing or renaming a file and creating it
//! again. The new file gets the long name back. Every node reads from the log which names are
//! removed, so it does not matter which node removed them. Files that are created by long names are
//! not affected.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::{FileKey, FileTime, FoldedName};
use holdfast_vfs::short_names::{is_short, is_short_name_of, may_be_short_name};
use holdfast_vfs::{NameChange, is_stream};
use parking_lot::Mutex;

use crate::ports::Clock;

/// How long a name is remembered.
const ENTRY_LIFETIME: Duration = Duration::from_secs(15);
/// Maximum number of names that are remembered.
const NAMES_MAX: usize = 1024;

/// Removed names and creation times that one node remembers.
pub struct TunnelCache {
    clock: Arc<dyn Clock>,
    /// Removed names, the newest last.
    gone: Mutex<VecDeque<TunnelCacheEntry>>,
    /// Creation times of files that this node has taken a name from, the newest last.
    created: Mutex<VecDeque<Created>>,
}

struct Created {
    at: Duration,
    dir: FileKey,
    name: FoldedName,
    creation: FileTime,
}

struct TunnelCacheEntry {
    at: Duration,
    dir: FileKey,
    name: String,
}

impl TunnelCache {
    /// Creates an empty cache.
    pub fn new(clock: Arc<dyn Clock>) -> TunnelCache {
        TunnelCache { clock, gone: Mutex::default(), created: Mutex::default() }
    }

    /// Records a change of a name, if the name was removed. Does not wait.
    pub fn record_change(&self, change: &NameChange) {
        if change.is_there || is_stream(&change.name) || is_short(&change.name) {
            return;
        }
        let gone =
            TunnelCacheEntry { at: self.clock.boot(), dir: change.dir, name: change.name.clone() };
        let mut names = self.gone.lock();
        if names.len() == NAMES_MAX {
            names.pop_front();
        }
        names.push_back(gone);
    }

    /// Records the creation time of a file from which this node is about to take `name`.
    pub fn note_creation(&self, dir: FileKey, name: &str, creation: FileTime) {
        let created = Created { at: self.clock.boot(), dir, name: FoldedName::new(name), creation };
        let mut times = self.created.lock();
        if times.len() == NAMES_MAX {
            times.pop_front();
        }
        times.push_back(created);
    }

    /// Creation time of the file that had the name last, if the file lost it a moment ago.
    pub fn creation(&self, dir: FileKey, name: &str) -> Option<FileTime> {
        let now = self.clock.boot();
        let name = FoldedName::new(name);
        let times = self.created.lock();
        let mut recent =
            times.iter().rev().take_while(|it| now.saturating_sub(it.at) < ENTRY_LIFETIME);
        recent.find(|it| it.dir == dir && it.name == name).map(|it| it.creation)
    }

    /// The long name of a file that is created as `asked` in `dir`, if `asked` is the short name of
    /// one that was removed.
    pub fn long_name(&self, dir: FileKey, asked: &str) -> Option<String> {
        if !may_be_short_name(asked) {
            return None;
        }
        let now = self.clock.boot();
        let names = self.gone.lock();
        let recent =
            names.iter().rev().take_while(|gone| now.saturating_sub(gone.at) < ENTRY_LIFETIME);
        let mut here = recent.filter(|gone| gone.dir == dir);
        here.find(|gone| is_short_name_of(asked, &gone.name)).map(|gone| gone.name.clone())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_vfs::short_names::short_name;

    use super::*;
    use crate::testing::{StillClock, move_clocks};

    #[test]
    fn a_creation_time_is_remembered_for_a_while() {
        let tunnel = TunnelCache::new(Arc::new(StillClock));
        let here = FileKey::default();
        let there = FileKey { file: 1, ..FileKey::default() };
        for time in [1, 2] {
            tunnel.note_creation(here, "Report.docx", FileTime(time));
        }
        assert_eq!(tunnel.creation(here, "report.DOCX"), Some(FileTime(2)));
        assert_eq!(tunnel.creation(there, "Report.docx"), None);
        move_clocks(ENTRY_LIFETIME);
        assert_eq!(tunnel.creation(here, "Report.docx"), None);
    }

    #[test]
    fn a_name_is_remembered_for_a_while_and_for_its_directory() {
        let tunnel = TunnelCache::new(Arc::new(StillClock));
        let here = FileKey::default();
        let there = FileKey { file: 1, ..FileKey::default() };
        let long = "Annual report.docx";
        let short = short_name(long).expect("a short name");
        let change =
            |name: &str, is_there| NameChange { dir: here, name: name.to_owned(), is_there };
        tunnel.record_change(&change(long, true));
        assert_eq!(tunnel.long_name(here, &short), None);
        tunnel.record_change(&change(long, false));
        assert_eq!(tunnel.long_name(here, &short.to_lowercase()).as_deref(), Some(long));
        assert_eq!(tunnel.long_name(there, &short), None);
        assert_eq!(tunnel.long_name(here, long), None);
        move_clocks(ENTRY_LIFETIME);
        assert_eq!(tunnel.long_name(here, &short), None);
        tunnel.record_change(&change(long, false));
        for number in 0..NAMES_MAX {
            tunnel.record_change(&change(&format!("Document {number}"), false));
        }
        assert_eq!(tunnel.long_name(here, &short), None);
    }
}
