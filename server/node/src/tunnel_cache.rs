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
use holdfast_vfs::short_names::{is_8_3_name, is_short_name_of, may_be_short_name};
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
    removed_names: Mutex<VecDeque<RemovedName>>,
    /// Creation times of files that this node has taken a name from, the newest last.
    creation_times: Mutex<VecDeque<CreationTimeEntry>>,
}

struct CreationTimeEntry {
    recorded_at: Duration,
    dir: FileKey,
    name: FoldedName,
    creation: FileTime,
}

struct RemovedName {
    recorded_at: Duration,
    dir: FileKey,
    name: String,
}

impl TunnelCache {
    /// Creates an empty cache.
    pub fn new(clock: Arc<dyn Clock>) -> TunnelCache {
        TunnelCache { clock, removed_names: Mutex::default(), creation_times: Mutex::default() }
    }

    /// Records a change of a name, if the name was removed. Does not wait.
    pub fn record_change(&self, change: &NameChange) {
        if change.exists || is_stream(&change.name) || is_8_3_name(&change.name) {
            return;
        }
        let entry = RemovedName {
            recorded_at: self.clock.boot(),
            dir: change.dir,
            name: change.name.clone(),
        };
        let mut names = self.removed_names.lock();
        if names.len() == NAMES_MAX {
            names.pop_front();
        }
        names.push_back(entry);
    }

    /// Records the creation time of a file from which this node is about to take `name`.
    pub fn record_creation_time(&self, dir: FileKey, name: &str, creation: FileTime) {
        let entry = CreationTimeEntry {
            recorded_at: self.clock.boot(),
            dir,
            name: FoldedName::new(name),
            creation,
        };
        let mut times = self.creation_times.lock();
        if times.len() == NAMES_MAX {
            times.pop_front();
        }
        times.push_back(entry);
    }

    /// Creation time of the file that had the name last, if the file lost it a moment ago.
    pub fn creation_time(&self, dir: FileKey, name: &str) -> Option<FileTime> {
        let now = self.clock.boot();
        let name = FoldedName::new(name);
        let times = self.creation_times.lock();
        let mut recent =
            times.iter().rev().take_while(|it| now.saturating_sub(it.recorded_at) < ENTRY_LIFETIME);
        recent.find(|it| it.dir == dir && it.name == name).map(|it| it.creation)
    }

    /// The long name of a file that is created as `requested` in `dir`, if `requested` is the short
    /// name of one that was removed.
    pub fn long_name(&self, dir: FileKey, requested: &str) -> Option<String> {
        if !may_be_short_name(requested) {
            return None;
        }
        let now = self.clock.boot();
        let names = self.removed_names.lock();
        let recent = names
            .iter()
            .rev()
            .take_while(|entry| now.saturating_sub(entry.recorded_at) < ENTRY_LIFETIME);
        let mut here = recent.filter(|entry| entry.dir == dir);
        here.find(|entry| is_short_name_of(requested, &entry.name)).map(|entry| entry.name.clone())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_vfs::short_names::short_name;

    use super::*;
    use crate::testing::{ManualClock, advance_clocks};

    #[test]
    fn a_creation_time_is_remembered_for_a_while() {
        let tunnel = TunnelCache::new(Arc::new(ManualClock));
        let here = FileKey::default();
        let there = FileKey { file: 1, ..FileKey::default() };
        for time in [1, 2] {
            tunnel.record_creation_time(here, "Report.docx", FileTime(time));
        }
        assert_eq!(tunnel.creation_time(here, "report.DOCX"), Some(FileTime(2)));
        assert_eq!(tunnel.creation_time(there, "Report.docx"), None);
        advance_clocks(ENTRY_LIFETIME);
        assert_eq!(tunnel.creation_time(here, "Report.docx"), None);
    }

    #[test]
    fn a_name_is_remembered_for_a_while_and_for_its_directory() {
        let tunnel = TunnelCache::new(Arc::new(ManualClock));
        let here = FileKey::default();
        let there = FileKey { file: 1, ..FileKey::default() };
        let long = "Annual report.docx";
        let short = short_name(long).expect("a short name");
        let change = |name: &str, exists| NameChange { dir: here, name: name.to_owned(), exists };
        tunnel.record_change(&change(long, true));
        assert_eq!(tunnel.long_name(here, &short), None);
        tunnel.record_change(&change(long, false));
        assert_eq!(tunnel.long_name(here, &short.to_lowercase()).as_deref(), Some(long));
        assert_eq!(tunnel.long_name(there, &short), None);
        assert_eq!(tunnel.long_name(here, long), None);
        advance_clocks(ENTRY_LIFETIME);
        assert_eq!(tunnel.long_name(here, &short), None);
        tunnel.record_change(&change(long, false));
        for number in 0..NAMES_MAX {
            tunnel.record_change(&change(&format!("Document {number}"), false));
        }
        assert_eq!(tunnel.long_name(here, &short), None);
    }
}
