//! One sled database. It begins with all records, is only appended to, and is replaced by a new one before sled would
//! reuse any part of its file.
//!
//! A database is complete once it has its mark, a file that is written when everything else is durable. The newest
//! database is the one with the highest number among those with a mark.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const PREFIX: &str = "database-";
/// The mark; it holds the size of sled's segments, without which the database cannot be opened.
const COMPLETION_FILE: &str = "complete";
/// Directory for a copy of a database, from which its records are read.
const COPY_DIRECTORY: &str = "reading";

/// Limits for the size of sled's segments, the parts of its file that sled reuses. sled does not reuse the first two
/// before it begins a third.
const SEGMENT_BYTES_MIN: usize = 512 << 10;
const SEGMENT_BYTES_MAX: usize = 16 << 20;
/// The most bytes that sled writes for each byte of the records: it writes pages of up to 32 records.
const WRITTEN_PER_BYTE: usize = 8;
/// Bytes that a record needs besides its key and value.
const RECORD_OVERHEAD: usize = 64;
/// Bytes of sled's page cache; its default is a gigabyte.
const CACHE_BYTES: u64 = 16 << 20;

/// How many changes are made before checking whether the database is full. Even if sled writes a page for each, they
/// fit into a segment.
pub(super) const BATCH_CHANGES_MAX: usize = 8;

/// All records by their keys.
pub(super) type RecordMap = BTreeMap<Vec<u8>, Vec<u8>>;
/// A key and its new record; none removes it.
pub(super) type RecordChange = (Vec<u8>, Option<Vec<u8>>);

/// An open sled database of the store. sled only appends to its file.
pub(super) struct SledDatabase {
    name: String,
    db: sled::Db,
    /// sled's data file, opened once more to be synced.
    data: File,
    segment: u64,
}

impl SledDatabase {
    /// Begins the next database of the store in `path`, whose directory is `store`. It is durable on
    /// return.
    pub(super) fn create(path: &Path, store: &File, records: &RecordMap) -> io::Result<Self> {
        let next = database_numbers(path)?.into_iter().max().map_or(1, |last| last + 1);
        let name = name_of(next);
        let directory = path.join(&name);
        fs::create_dir(&directory)?;
        let bytes: usize =
            records.iter().map(|(key, value)| key.len() + value.len() + RECORD_OVERHEAD).sum();
        let segment = (bytes * WRITTEN_PER_BYTE)
            .next_power_of_two()
            .clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
        let db = open(&directory, segment)?;
        for (key, record) in records {
            db.insert(key, record.as_slice())?;
        }
        db.flush()?;
        for entry in fs::read_dir(&directory)? {
            File::open(entry?.path())?.sync_all()?;
        }
        let directory_file = File::open(&directory)?;
        directory_file.sync_all()?;
        let completion_file = directory.join(COMPLETION_FILE);
        fs::write(&completion_file, segment.to_string())?;
        File::open(&completion_file)?.sync_all()?;
        directory_file.sync_all()?;
        store.sync_all()?;
        let data = File::open(directory.join("db"))?;
        Ok(Self { name, db, data, segment: segment as u64 })
    }

    /// The records of the newest database in `path`, if there is one. sled changes the files that it opens. It
    /// therefore opens a copy, so that a start can be interrupted at any time.
    pub(super) fn read_newest(path: &Path) -> io::Result<Option<RecordMap>> {
        let copy = path.join(COPY_DIRECTORY);
        remove(&copy)?;
        let mut descending = database_numbers(path)?;
        descending.sort_unstable_by(|a, b| b.cmp(a));
        let directories = descending.into_iter().map(|number| path.join(name_of(number)));
        let mut complete =
            directories.filter_map(|directory| Some((segment_size_of(&directory)?, directory)));
        let Some((segment, newest)) = complete.next() else { return Ok(None) };
        fs::create_dir(&copy)?;
        for file in ["conf", "db"] {
            fs::copy(newest.join(file), copy.join(file))?;
        }
        let records = read_all(&open(&copy, segment)?)?;
        remove(&copy)?;
        Ok(Some(records))
    }

    /// Removes every other database of the store in `path`.
    pub(super) fn remove_others(&self, path: &Path) -> io::Result<()> {
        let names = database_numbers(path)?.into_iter().map(name_of);
        names.filter(|name| *name != self.name).try_for_each(|name| remove(&path.join(name)))
    }

    pub(super) fn get(&self, key: &[u8]) -> io::Result<Option<sled::IVec>> {
        Ok(self.db.get(key)?)
    }

    /// The keys from `from` up to, not including, `to`, in order.
    pub(super) fn keys(&self, from: &[u8], to: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        self.db.range(from..to).keys().map(|key| Ok(key?.to_vec())).collect()
    }

    pub(super) fn records(&self) -> io::Result<RecordMap> {
        read_all(&self.db)
    }

    /// Makes at most [`BATCH_CHANGES_MAX`] changes.
    pub(super) fn apply(&self, changes: &[RecordChange]) -> io::Result<()> {
        for (key, record) in changes {
            match record {
                Some(record) => self.db.insert(key, record.as_slice())?,
                None => self.db.remove(key)?,
            };
        }
        // Until everything is written, the file's length does not show how much was written.
        self.db.flush()?;
        Ok(())
    }

    /// sled's data file.
    #[cfg(test)]
    pub(super) fn data_path(&self, path: &Path) -> PathBuf {
        path.join(&self.name).join("db")
    }

    /// True if the next database must be created.
    pub(super) fn is_full(&self) -> io::Result<bool> {
        Ok(self.data.metadata()?.len() > self.segment)
    }

    pub(super) fn flush(&self) -> io::Result<()> {
        self.db.flush()?;
        self.data.sync_data()
    }
}

fn open(directory: &Path, segment: usize) -> io::Result<sled::Db> {
    let config = sled::Config::new().path(directory).cache_capacity(CACHE_BYTES);
    Ok(config.segment_size(segment).flush_every_ms(None).open()?)
}

fn read_all(db: &sled::Db) -> io::Result<RecordMap> {
    let mut records = RecordMap::new();
    for found in db.iter() {
        let (key, record) = found?;
        records.insert(key.to_vec(), record.to_vec());
    }
    Ok(records)
}

/// The size of a database's segments; none if it was never complete.
fn segment_size_of(directory: &Path) -> Option<usize> {
    fs::read_to_string(directory.join(COMPLETION_FILE)).ok()?.parse().ok()
}

fn name_of(number: u64) -> String {
    format!("{PREFIX}{number}")
}

/// The numbers of all databases in `path`, complete or not.
fn database_numbers(path: &Path) -> io::Result<Vec<u64>> {
    let mut database_numbers = Vec::new();
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.parse::<u64>().ok());
        database_numbers.extend(number);
    }
    Ok(database_numbers)
}

/// Removes a directory that may be missing.
fn remove(directory: &PathBuf) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}
