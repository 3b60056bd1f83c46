//! Names are found in large directories, whichever program changes them.

use std::fs::{self, File};
use std::os::fd::AsFd;

use tokio::time::Instant;

use super::PENDING_CHANGES_MAX;
use super::*;
use crate::local::in_memory;
use crate::local::name_reader::{LocalDirectory, NameReader};
use crate::local::tests::ScratchDirectory;
use crate::short_names::short_name;

/// A directory with enough names to be cached.
struct LargeDirectory {
    scratch: ScratchDirectory,
    dir: File,
    name_cache: NameCache,
}

impl LargeDirectory {
    fn new(reread_interval: Duration) -> LargeDirectory {
        let scratch = ScratchDirectory::new();
        for number in 0..LARGE_DIRECTORY_NAMES {
            File::create(scratch.path().join(format!("Name {number}"))).unwrap();
        }
        let dir = File::open(scratch.path()).unwrap();
        LargeDirectory {
            scratch,
            dir,
            name_cache: NameCache::with_reread_interval(reread_interval),
        }
    }

    fn searched(&self) -> LocalDirectory<'_> {
        NameReader::default().of(self.dir.as_fd())
    }

    fn find(&self, requested: &str) -> Option<String> {
        self.find_with(requested, MissPolicy::NameReserved)
    }

    fn find_with(&self, requested: &str, miss_policy: MissPolicy) -> Option<String> {
        self.name_cache.find(self.searched(), FileKey::default(), requested, miss_policy).unwrap()
    }

    fn is_settled(&self) -> bool {
        self.name_cache.cached.lock().directories[&FileKey::default()].directory.is_settled()
    }

    fn create(&self, name: &str) {
        File::create(self.scratch.path().join(name)).unwrap();
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.scratch.path().join(name)).unwrap();
    }

    fn report_change(&self, name: &str, exists: bool) {
        let change = NameChange { dir: FileKey::default(), name: name.to_owned(), exists };
        self.name_cache.apply_change(&change);
    }
}

#[test]
fn the_name_cache_follows_reported_changes() {
    let large = LargeDirectory::new(Duration::from_secs(3600));
    // The first search finds that there are many names, the second caches them.
    for _ in 0..3 {
        assert_eq!(large.find("nAME 7").as_deref(), Some("Name 7"));
        assert_eq!(large.find("other"), None);
    }
    large.create("Other");
    assert_eq!(large.find("other"), None, "the change was not reported");
    large.report_change("Other", true);
    assert_eq!(large.find("other").as_deref(), Some("Other"));
    large.remove("Other");
    large.create("OTHER");
    large.report_change("Other", false);
    large.report_change("OTHER", true);
    assert_eq!(large.find("other").as_deref(), Some("OTHER"));
    large.remove("OTHER");
    large.report_change("OTHER", false);
    assert_eq!(large.find("other"), None);
    // A program has removed a name without a report to the cache: the directory is read again.
    large.create("Unheard");
    assert_eq!(large.find("unheard"), None);
    large.remove("Name 7");
    assert_eq!(large.find("name 7"), None);
    assert_eq!(large.find("unheard").as_deref(), Some("Unheard"));
    large.create("Unknown");
    large.name_cache.invalidate(Some(&[FileKey::default()]));
    assert_eq!(large.find("unknown").as_deref(), Some("Unknown"));
}

#[test]
fn a_missing_name_is_final_only_if_the_directory_is_unchanged() {
    let large = LargeDirectory::new(Duration::from_secs(3600));
    let find = |requested: &str| large.find_with(requested, MissPolicy::Confirm);
    // From the third search on, the name is found in the cache.
    for _ in 0..3 {
        assert_eq!(find("nAME 7").as_deref(), Some("Name 7"));
    }
    let started_at = Instant::now();
    while !large.is_settled() {
        assert_eq!(find("other"), None);
        assert!(started_at.elapsed() < Duration::from_secs(30), "the directory never settles");
    }
    assert_eq!(find("other"), None);
    // The name was removed and created again before the directory was read. Only the removal has been reported yet.
    large.report_change("Name 7", false);
    assert_eq!(find("nAME 7").as_deref(), Some("Name 7"));
    // The new name is found at once, although it is not reported.
    large.create("Other");
    assert_eq!(find("other").as_deref(), Some("Other"));
    large.remove("Other");
    assert_eq!(find("other"), None);
}

#[test]
fn the_name_cache_finds_short_and_translated_names() {
    let large = LargeDirectory::new(Duration::from_secs(3600));
    let short = |name| short_name(name).expect("a short name");
    for name in ["12:30", "Long name of a file"] {
        large.create(name);
    }
    for _ in 0..3 {
        assert_eq!(large.find("12\u{F022}30").as_deref(), Some("12:30"));
        let found = large.find(&short("Long name of a file"));
        assert_eq!(found.as_deref(), Some("Long name of a file"));
        assert_eq!(large.find(&short("Another long name")), None);
    }
    large.create("Another long name");
    large.report_change("Another long name", true);
    assert_eq!(large.find(&short("Another long name")).as_deref(), Some("Another long name"));
}

#[test]
fn too_many_pending_changes_reload_the_directory() {
    let large = LargeDirectory::new(Duration::from_secs(3600));
    assert!(large.find("other").is_none() && large.find("other").is_none());
    large.create("Other");
    (0..=PENDING_CHANGES_MAX).for_each(|_| large.report_change("Name 1", true));
    assert_eq!(large.find("other").as_deref(), Some("Other"));
}

#[test]
fn the_least_recently_used_directory_is_evicted() {
    let mut cached = CachedDirectories::default();
    let keys = [1, 2, 3].map(|file| FileKey { file, ..FileKey::default() });
    for key in &keys[..2] {
        cached.get(*key);
        cached.insert(*key, NAMES_MAX - DIRECTORY_OVERHEAD);
    }
    assert!(cached.get(keys[0]).is_some());
    cached.insert(keys[2], NAMES_MAX - DIRECTORY_OVERHEAD);
    assert_eq!(keys.map(|key| cached.get(key).is_some()), [true, false, true]);
    cached.remove(keys[0]);
    assert_eq!((cached.by_last_use.len(), cached.size), (1, cached.directories[&keys[2]].size));
}

#[test]
fn unreported_changes_are_found_after_a_while() {
    let large = LargeDirectory::new(Duration::ZERO);
    let is_found = |requested: &str, name: &str| {
        let started_at = Instant::now();
        while large.find(requested).as_deref() != Some(name) {
            assert!(started_at.elapsed() < Duration::from_secs(30), "{name} is not found");
        }
    };
    large.find("outside");
    large.create("Outside");
    is_found("outside", "Outside");
    // Two names that differ only in case: every node chooses the first.
    large.create("OUTSIDE");
    is_found("outside", "OUTSIDE");
    assert_eq!(large.find("outside").as_deref(), Some("OUTSIDE"));
}

#[test]
fn a_directory_that_has_grown_large_is_not_read_for_a_reserved_name() {
    let large = LargeDirectory::new(Duration::from_secs(3600));
    let names = || (0..LARGE_DIRECTORY_NAMES).map(|number| format!("Name {number}"));
    names().for_each(|name| large.remove(&name));
    assert!(large.find("other").is_none() && large.find("other").is_none());
    large.create("Early");
    assert_eq!(large.find("early").as_deref(), Some("Early"), "a small directory is read");
    for name in names() {
        large.create(&name);
        large.report_change(&name, true);
    }
    large.create("Late");
    assert_eq!(large.find("late"), None, "only a read of the directory would find it");
}

#[test]
fn an_attempt_does_not_wait_for_a_thread_that_reads_the_directory() {
    let large = LargeDirectory::new(Duration::from_secs(3600));
    for _ in 0..2 {
        large.find("missing");
    }
    let directory = large.name_cache.cached.lock().get(FileKey::default()).unwrap();
    let lacks =
        || large.name_cache.is_known_absent(large.searched(), FileKey::default(), "missing");
    let reading = directory.names.lock();
    assert_eq!(in_memory::attempt(lacks), None);
    drop(reading);
    assert_eq!(in_memory::attempt(lacks), Some(Ok(true)));
}
