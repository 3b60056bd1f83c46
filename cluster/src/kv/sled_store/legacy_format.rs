//! Reads the store of the first released version: one sled database in the store's own directory, which
//! grew without bounds and held large values in pieces.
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
const CHUNK_PREFIX: u8 = b'p';
const DATA_FILE: &str = "db";
const SETTINGS_FILE: &str = "conf";
/// Settings that sled finds if the first version opens the store. sled then reports that a newer version has made it.
/// Without them, the first version would begin an empty store. The last line takes the place of a checksum.
const DOWNGRADE_GUARD: &str = "segment_size: 524288\nuse_compression: false\nversion: 1.0\nnone";
const SNAPSHOT_PREFIX: &str = "snap.";
/// Suffix that sled gives an index which is not complete.
const UNFINISHED_SUFFIX: &str = ".generating";
const CACHE_BYTES: u64 = 64 << 20;

/// Reads the records of the store in `path`, and converts them to the present format. None if there is no such store.
pub(super) fn read(path: &Path, values: &ValueFiles) -> io::Result<RecordMap> {
    let mut records = RecordMap::new();
    if !path.join(DATA_FILE).try_exists()? {
        return Ok(records);
    }
    // sled treats such a file as a complete one, and then refuses to open the store.
    remove_matching(path, |name| {
        name.starts_with(SNAPSHOT_PREFIX) && name.ends_with(UNFINISHED_SUFFIX)
    })?;
    // sled may overwrite replaced data whose replacement is only in the kernel's memory. The file is therefore synced
    // first.
    File::open(path.join(DATA_FILE))?.sync_all()?;
    let db =
        sled::Config::new().path(path).cache_capacity(CACHE_BYTES).flush_every_ms(None).open()?;
    for found in db.scan_prefix([RECORD_PREFIX]) {
        let (key, record) = found?;
        let key = key[1..].to_vec();
        let record = match value_of(&db, &key, &record)? {
            Some(value) => store_value(&key, &value, values)?,
            // Reading this key fails, but all others can be used.
            None => Vec::new(),
        };
        records.insert(key, record);
    }
    Ok(records)
}

/// The value of a record; none if it is damaged.
fn value_of(db: &sled::Db, key: &[u8], record: &[u8]) -> io::Result<Option<Bytes>> {
    let mut value = Vec::new();
    match (record.get(4), number(record, 5)) {
        (Some(0), _) => value.extend_from_slice(&record[5..]),
        (Some(1), Some(large)) => {
            for piece in
                db.scan_prefix([&[CHUNK_PREFIX][..], &large.to_be_bytes()].concat()).values()
            {
                value.extend_from_slice(&piece?);
            }
        }
        _ => return Ok(None),
    }
    let is_intact = record[..4] == checksum(key, &value).to_le_bytes();
    Ok(is_intact.then(|| value.into()))
}

/// Removes the files of an old store from `path`, and last the file by which it is recognized. Also prevents the first
/// version from beginning a new store there.
pub(super) fn remove_store(path: &Path) -> io::Result<()> {
    remove_matching(path, |name| name.starts_with(SNAPSHOT_PREFIX))?;
    match fs::remove_dir_all(path.join("blobs")) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    remove_matching(path, |name| name == DATA_FILE)?;
    let settings = path.join(SETTINGS_FILE);
    match fs::read(&settings) {
        Ok(found) if found == DOWNGRADE_GUARD.as_bytes() => Ok(()),
        _ => fs::write(&settings, DOWNGRADE_GUARD),
    }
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
