//! Names are found in large directories, whichever program changes them.

use std::fs::{self, File};
use std::os::fd::AsFd;

use tokio::time::Instant;

use super::super::tests::Scratch;
use super::PENDING_CHANGES_MAX;
use super::*;
use crate::short_names::short_name;

/// A directory with enough names to be cached.
struct Large {
    scratch: Scratch,
    dir: File,
    spellings: NameCache,
}

impl Large {
    fn new(pause: Duration) -> Large {
        let scratch = Scratch::new();
        for number in 0..LARGE {
            File::create(scratch.path().join(format!("Name {number}"))).unwrap();
        }
        let dir = File::open(scratch.path()).unwrap();
        Large { scratch, dir, spellings: NameCache { pause, ..NameCache::default() } }
    }

    fn find(&self, asked: &str) -> Option<String> {
        self.look(asked, Missing::IsReserved)
    }

    fn look(&self, asked: &str, missing: Missing) -> Option<String> {
        self.spellings.find(self.dir.as_fd(), FileKey::default(), asked, missing).unwrap()
    }

    fn is_at_rest(&self) -> bool {
        self.spellings.kept.lock().directories[&FileKey::default()].directory.is_at_rest()
    }

    fn make(&self, name: &str) {
        File::create(self.scratch.path().join(name)).unwrap();
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.scratch.path().join(name)).unwrap();
    }

    fn hear(&self, name: &str, is_there: bool) {
        let change = NameChange { dir: FileKey::default(), name: name.to_owned(), is_there };
        self.spellings.apply_change(&change);
    }
}

#[test]
fn the_name_cache_follows_reported_changes() {
    let large = Large::new(Duration::from_secs(3600));
    // The first search finds that there are many names, the second caches them.
    for _ in 0..3 {
        assert_eq!(large.find("nAME 7").as_deref(), Some("Name 7"));
        assert_eq!(large.find("other"), None);
    }
    large.make("Other");
    assert_eq!(large.find("other"), None, "nobody has said so");
    large.hear("Other", true);
    assert_eq!(large.find("other").as_deref(), Some("Other"));
    large.remove("Other");
    large.make("OTHER");
    large.hear("Other", false);
    large.hear("OTHER", true);
    assert_eq!(large.find("other").as_deref(), Some("OTHER"));
    large.remove("OTHER");
    large.hear("OTHER", false);
    assert_eq!(large.find("other"), None);
    // A program has removed a name without a report to the cache: the directory is read again.
    large.make("Unheard");
    assert_eq!(large.find("unheard"), None);
    large.remove("Name 7");
    assert_eq!(large.find("name 7"), None);
    assert_eq!(large.find("unheard").as_deref(), Some("Unheard"));
    large.make("Unknown");
    large.spellings.forget(Some(&[FileKey::default()]));
    assert_eq!(large.find("unknown").as_deref(), Some("Unknown"));
}

#[test]
fn a_missing_name_is_final_only_if_the_directory_is_unchanged() {
    let large = Large::new(Duration::from_secs(3600));
    let look = |asked: &str| large.look(asked, Missing::IsFinal);
    // From the third search on, the name is found in the cache.
    for _ in 0..3 {
        assert_eq!(look("nAME 7").as_deref(), Some("Name 7"));
    }
    let begun = Instant::now();
    while !large.is_at_rest() {
        assert_eq!(look("other"), None);
        assert!(begun.elapsed() < Duration::from_secs(30), "it never comes to rest");
    }
    assert_eq!(look("other"), None);
    // The name was removed and created again before the directory was read. Only the removal has been reported yet.
    large.hear("Name 7", false);
    assert_eq!(look("nAME 7").as_deref(), Some("Name 7"));
    // The new name is found at once, although it is not reported.
    large.make("Other");
    assert_eq!(look("other").as_deref(), Some("Other"));
    large.remove("Other");
    assert_eq!(look("other"), None);
}

#[test]
fn the_name_cache_finds_short_and_translated_names() {
    let large = Large::new(Duration::from_secs(3600));
    let short = |name| short_name(name).expect("a short name");
    for name in ["12:30", "Long name of a file"] {
        large.make(name);
    }
    for _ in 0..3 {
        assert_eq!(large.find("12\u{F022}30").as_deref(), Some("12:30"));
        let found = large.find(&short("Long name of a file"));
        assert_eq!(found.as_deref(), Some("Long name of a file"));
        assert_eq!(large.find(&short("Another long name")), None);
    }
    large.make("Another long name");
    large.hear("Another long name", true);
    assert_eq!(large.find(&short("Another long name")).as_deref(), Some("Another long name"));
}

#[test]
fn too_many_pending_changes_reload_the_directory() {
    let large = Large::new(Duration::from_secs(3600));
    assert!(large.find("other").is_none() && large.find("other").is_none());
    large.make("Other");
    (0..=PENDING_CHANGES_MAX).for_each(|_| large.hear("Name 1", true));
    assert_eq!(large.find("other").as_deref(), Some("Other"));
}

#[test]
fn the_least_recently_used_directory_is_evicted() {
    let mut kept = CachedDirectories::default();
    let keys = [1, 2, 3].map(|file| FileKey { file, ..FileKey::default() });
    for key in &keys[..2] {
        kept.get(*key);
        kept.insert(*key, NAMES_MAX - DIRECTORY_SIZE);
    }
    assert!(kept.get(keys[0]).is_some());
    kept.insert(keys[2], NAMES_MAX - DIRECTORY_SIZE);
    assert_eq!(keys.map(|key| kept.get(key).is_some()), [true, false, true]);
    kept.remove(keys[0]);
    assert_eq!((kept.by_use.len(), kept.size), (1, kept.directories[&keys[2]].size));
}

#[test]
fn unreported_changes_are_found_after_a_while() {
    let large = Large::new(Duration::ZERO);
    let is_found = |asked: &str, name: &str| {
        let begun = Instant::now();
        while large.find(asked).as_deref() != Some(name) {
            assert!(begun.elapsed() < Duration::from_secs(30), "{name} is not found");
        }
    };
    large.find("outside");
    large.make("Outside");
    is_found("outside", "Outside");
    // Two names that differ by case alone: every node chooses the first.
    large.make("OUTSIDE");
    is_found("outside", "OUTSIDE");
    assert_eq!(large.find("outside").as_deref(), Some("OUTSIDE"));
}

#[test]
fn a_directory_that_has_grown_large_is_not_read_for_a_reserved_name() {
    let large = Large::new(Duration::from_secs(3600));
    let names = || (0..LARGE).map(|number| format!("Name {number}"));
    names().for_each(|name| large.remove(&name));
    assert!(large.find("other").is_none() && large.find("other").is_none());
    large.make("Early");
    assert_eq!(large.find("early").as_deref(), Some("Early"), "a small directory is read");
    for name in names() {
        large.make(&name);
        large.hear(&name, true);
    }
    large.make("Late");
    assert_eq!(large.find("late"), None, "only a read of the directory would find it");
}

#[test]
fn an_attempt_does_not_wait_for_a_thread_that_reads_the_directory() {
    let large = Large::new(Duration::from_secs(3600));
    for _ in 0..2 {
        large.find("missing");
    }
    let directory = large.spellings.kept.lock().get(FileKey::default()).unwrap();
    let lacks = || large.spellings.lacks(large.dir.as_fd(), FileKey::default(), "missing");
    let reading = directory.names.lock();
    assert_eq!(in_memory::attempt(lacks), None);
    drop(reading);
    assert_eq!(in_memory::attempt(lacks), Some(Ok(true)));
}
