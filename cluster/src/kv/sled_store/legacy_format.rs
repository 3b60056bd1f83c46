//! The store of release 0.1.0: one sled database in the store's own directory, which grew without bounds and held large
//! values in pieces.
//!
//! While that release may still be started again, its store remains the original: each start imports it, and each
//! change is written to it as well.
//!
//! Keys in sled: `v` and the key → a record; `p`, the number of a large value (u64) and the number of
//! a piece (u32), both big-endian → a piece. A record: CRC-32C of key and value (u32), then `0` and
//! the value, or `1`, the large value's number (u64) and its length (u64), all little-endian.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use bytes::Bytes;

use super::database::RecordMap;
use super::values::ValueFiles;
use super::{checksum, number, store_value};

const RECORD_PREFIX: u8 = b'v';
const PIECE_PREFIX: u8 = b'p';
const PIECE_BYTES: usize = 3 << 10;
const DATA_FILE: &str = "db";
const SETTINGS_FILE: &str = "conf";
/// Settings that sled finds if release 0.1.0 opens the store. sled then reports that a newer version has made it.
/// Without them, that release would begin an empty store. The last line takes the place of a checksum.
const DOWNGRADE_GUARD: &str = "segment_size: 524288\nuse_compression: false\nversion: 1.0\nnone";
const SNAPSHOT_PREFIX: &str = "snap.";
/// Suffix that sled gives an index which is not complete.
const UNFINISHED_SUFFIX: &str = ".generating";
const CACHE_BYTES: u64 = 64 << 20;

pub(super) struct LegacyStore {
    db: sled::Db,
    /// sled's data file, opened once more to be synced.
    data: File,
}

impl LegacyStore {
    /// None if `path` has no such store, or an empty one.
    pub(super) fn open(path: &Path) -> io::Result<Option<LegacyStore>> {
        if !path.join(DATA_FILE).try_exists()? || has_downgrade_guard(path) {
            return Ok(None);
        }
        // sled treats such a file as a complete one, and then refuses to open the store.
        remove_matching(path, |name| {
            name.starts_with(SNAPSHOT_PREFIX) && name.ends_with(UNFINISHED_SUFFIX)
        })?;
        // sled may overwrite replaced data whose replacement is only in the kernel's memory. The file is therefore synced
        // first.
        let data = File::open(path.join(DATA_FILE))?;
        data.sync_all()?;
        let config = sled::Config::new().path(path).cache_capacity(CACHE_BYTES);
        let db = config.flush_every_ms(None).open()?;
        Ok(db.first()?.map(|_| LegacyStore { db, data }))
    }

    /// All records, converted to the present format.
    pub(super) fn import(&self, values: &ValueFiles) -> io::Result<RecordMap> {
        let mut records = RecordMap::new();
        for found in self.db.scan_prefix([RECORD_PREFIX]) {
            let (key, record) = found?;
            let key = key[1..].to_vec();
            let record = match self.value_of(&key, &record)? {
                Some(value) => store_value(&key, &value, values)?,
                // Reading this key fails, but all others can be used.
                None => Vec::new(),
            };
            records.insert(key, record);
        }
        Ok(records)
    }

    /// The value of a record; none if it is damaged.
    fn value_of(&self, key: &[u8], record: &[u8]) -> io::Result<Option<Bytes>> {
        let mut value = Vec::new();
        if let Some(large) = large_value_of(record) {
            for piece in self.db.scan_prefix(piece_prefix(large)).values() {
                value.extend_from_slice(&piece?);
            }
        } else if record.get(4) == Some(&0) {
            value.extend_from_slice(&record[5..]);
        } else {
            return Ok(None);
        }
        let is_intact = record[..4] == checksum(key, &value).to_le_bytes();
        Ok(is_intact.then(|| value.into()))
    }

    /// Changes or removes a value. Calls must not overlap.
    pub(super) fn write(&self, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        let record_key = [&[RECORD_PREFIX], key].concat();
        let replaced = match value {
            Some(value) => self.db.insert(record_key, self.store_value(key, value)?)?,
            None => self.db.remove(record_key)?,
        };
        if let Some(large) = replaced.and_then(|record| large_value_of(&record)) {
            for piece_key in self.db.scan_prefix(piece_prefix(large)).keys() {
                self.db.remove(piece_key?)?;
            }
        }
        Ok(())
    }

    /// Saves the pieces of a value if it is large, and returns its record.
    fn store_value(&self, key: &[u8], value: &[u8]) -> io::Result<Vec<u8>> {
        let crc = checksum(key, value).to_le_bytes();
        if value.len() <= PIECE_BYTES {
            return Ok([&crc[..], &[0], value].concat());
        }
        let last_piece = self.db.scan_prefix([PIECE_PREFIX]).keys().next_back().transpose()?;
        let last_large = last_piece.and_then(|key| key[1..].first_chunk().copied());
        let large = last_large.map_or(0, |number| u64::from_be_bytes(number) + 1);
        for (index, piece) in (0_u32..).zip(value.chunks(PIECE_BYTES)) {
            self.db.insert([&piece_prefix(large)[..], &index.to_be_bytes()].concat(), piece)?;
        }
        let length = value.len() as u64;
        Ok([&crc[..], &[1], &large.to_le_bytes(), &length.to_le_bytes()].concat())
    }

    pub(super) fn flush(&self) -> io::Result<()> {
        self.db.flush()?;
        self.data.sync_data()
    }
}

/// The number of the large value that a record names.
fn large_value_of(record: &[u8]) -> Option<u64> {
    number(record, 5).filter(|_| record[4] == 1)
}

fn piece_prefix(large: u64) -> Vec<u8> {
    [&[PIECE_PREFIX][..], &large.to_be_bytes()].concat()
}

/// Removes the files of such a store from `path`, which is opened as `directory`. Also prevents release 0.1.0 from
/// beginning a new store there.
pub(super) fn remove_store(path: &Path, directory: &File) -> io::Result<()> {
    // The store counts as the original while this file exists, so it must be gone before any other.
    remove_matching(path, |name| name == DATA_FILE)?;
    directory.sync_all()?;
    remove_matching(path, |name| name.starts_with(SNAPSHOT_PREFIX))?;
    match fs::remove_dir_all(path.join("blobs")) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ if has_downgrade_guard(path) => Ok(()),
        _ => fs::write(path.join(SETTINGS_FILE), DOWNGRADE_GUARD),
    }
}

fn has_downgrade_guard(path: &Path) -> bool {
    fs::read(path.join(SETTINGS_FILE)).is_ok_and(|found| found == DOWNGRADE_GUARD.as_bytes())
}

fn remove_matching(path: &Path, matches: impl Fn(&str) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(&matches) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
