//! A key-value store on sled, for real nodes.
//!
//! sled alone is not safe against power cuts:
//! - Its flush does not reach the medium: `sync_file_range` writes neither the disk's cache nor the file's length.
//! - It writes to its files while it recovers.
//! - It reuses a part of its file before the replacement of that part is on the medium.
//!
//! This store therefore uses sled as follows:
//! - Each start, and each database that has grown, begins a new database with the records of the last one
//!   ([`database`]). A database is synced by this store, only appended to, and never opened again: recovery works on a
//!   copy.
//! - A value above [`INLINE_VALUE_MAX`] bytes is a file of its own ([`values`]), which is durable before its record
//!   exists.
//!
//! The directory of the store holds `database-N` and `values`. A record is the CRC-32C of key and value (u32), then a
//! type byte (`0` or `2`). After `0` comes the value. After `2` come the number of the value's file (u64) and its
//! length (u64). All numbers are little-endian. [`legacy_format`] is the store of release 0.1.0.

mod database;
mod legacy_format;
#[cfg(test)]
mod tests;
mod values;

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::RwLock;

use super::{KeyValueStore, KvBatch, check_batch, checksum, damaged_value_error};
use crate::blocking::blocking;
use database::{RecordChange, SledDatabase};
use legacy_format::LegacyStore;
use values::ValueFiles;

/// Bytes of the largest value that is kept in its record.
const INLINE_VALUE_MAX: usize = 1 << 10;

/// The key-value store of real nodes: small values in a sled database, large values in files.
pub struct SledStore {
    inner: Arc<SledStoreInner>,
}

struct SledStoreInner {
    path: PathBuf,
    /// Locked as long as the store is open.
    directory: File,
    values: ValueFiles,
    state: RwLock<SledStoreState>,
}

struct SledStoreState {
    database: SledDatabase,
    legacy: Option<LegacyStore>,
    /// Files whose records were replaced or removed since the last flush.
    obsolete_files: Vec<u64>,
    /// Why the store refuses all calls; none while it works.
    failure: Option<String>,
}

impl SledStore {
    /// Opens the store in `path`, which is made if it is missing.
    ///
    /// # Errors
    /// Another process has the store open, errors of the operating system, and of sled if its files are damaged.
    pub async fn open(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        let inner = blocking(move || SledStoreInner::open(&path)).await??;
        Ok(Self { inner: Arc::new(inner) })
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&SledStoreInner) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let inner = self.inner.clone();
        blocking(move || work(&inner)).await?
    }
}

#[async_trait]
impl KeyValueStore for SledStore {
    async fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let key = key.to_vec();
        self.run(move |inner| inner.get(&key)).await
    }

    async fn keys(&self, from: &[u8], to: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        if from >= to {
            return Ok(Vec::new());
        }
        let from = from.to_vec();
        let to = to.to_vec();
        self.run(move |inner| inner.with_state(|state| state.database.keys(&from, &to))).await
    }

    async fn write(&self, batch: KvBatch) -> io::Result<()> {
        check_batch(&batch)?;
        self.run(move |inner| inner.write(batch)).await
    }

    async fn flush(&self) -> io::Result<()> {
        self.run(SledStoreInner::flush).await
    }

    async fn drop_legacy_format(&self) -> io::Result<()> {
        self.run(SledStoreInner::drop_legacy_format).await
    }
}

impl SledStoreInner {
    fn open(path: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(path)?;
        let directory = File::open(path)?;
        directory.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("another process has the store open"),
            TryLockError::Error(error) => error,
        })?;
        let values = ValueFiles::open(&path.join("values"))?;
        let legacy = LegacyStore::open(path)?;
        let records = match &legacy {
            Some(legacy) => legacy.import(&values)?,
            None => SledDatabase::read_newest(path)?.unwrap_or_default(),
        };
        let database = SledDatabase::create(path, &directory, &records)?;
        // The new database is durable, so everything older can be removed.
        database.remove_others(path)?;
        if legacy.is_none() {
            legacy_format::remove_store(path, &directory)?;
        }
        values.retain(records.values().filter_map(|record| ValueRecord::decode(record)?.file()))?;
        directory.sync_all()?;
        // Makes the name of the store's directory durable, in case it is new.
        if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            File::open(parent)?.sync_all()?;
        }
        let state = RwLock::new(SledStoreState {
            database,
            legacy,
            obsolete_files: Vec::new(),
            failure: None,
        });
        Ok(Self { path: path.to_owned(), directory, values, state })
    }

    fn with_state<T>(&self, read: impl FnOnce(&SledStoreState) -> io::Result<T>) -> io::Result<T> {
        let state = self.state.read();
        state.check_not_failed()?;
        read(&state)
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let source = self.with_state(|state| {
            let Some(record) = state.database.get(key)? else { return Ok(None) };
            let crc = record.first_chunk().copied().map(u32::from_le_bytes);
            let source = match ValueRecord::decode(&record)
                .ok_or_else(|| damaged_value_error(key, "its record"))?
            {
                ValueRecord::Inline(value) => ValueSource::Value(Bytes::copy_from_slice(value)),
                ValueRecord::File { number, length } => {
                    ValueSource::File(self.values.file(number)?, length)
                }
            };
            Ok(Some((crc, source)))
        })?;
        let Some((crc, source)) = source else { return Ok(None) };
        let value = match source {
            ValueSource::Value(value) => value,
            // The open file can be read even if its record was replaced meanwhile.
            ValueSource::File(file, length) => values::read(file, length)?,
        };
        match crc == Some(checksum(key, &value)) {
            true => Ok(Some(value)),
            false => Err(damaged_value_error(key, "its checksum differs")),
        }
    }

    fn write(&self, batch: KvBatch) -> io::Result<()> {
        self.with_state(|_| Ok(()))?;
        let mut changes: Vec<RecordChange> = Vec::new();
        for (key, value) in &batch {
            let record = value.as_ref().map(|value| store_value(key, value, &self.values));
            changes.push((key.clone(), record.transpose()?));
        }
        let mut state = self.state.write();
        state.check_not_failed()?;
        let written = self.apply(&mut state, &changes).and_then(|()| state.write_legacy(&batch));
        state.record_failure(&written, "write");
        written
    }

    fn apply(&self, state: &mut SledStoreState, changes: &[RecordChange]) -> io::Result<()> {
        for chunk in changes.chunks(database::BATCH_CHANGES_MAX) {
            for (key, _) in chunk {
                let record = state.database.get(key)?;
                let file = record.and_then(|record| ValueRecord::decode(&record)?.file());
                state.obsolete_files.extend(file);
            }
            state.database.apply(chunk)?;
            if state.database.is_full()? {
                let records = state.database.records()?;
                state.database = SledDatabase::create(&self.path, &self.directory, &records)?;
                state.database.remove_others(&self.path)?;
            }
        }
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        let obsolete_files = {
            let mut state = self.state.write();
            state.check_not_failed()?;
            std::mem::take(&mut state.obsolete_files)
        };
        let flushed = self.with_state(SledStoreState::flush);
        self.state.write().record_failure(&flushed, "flush");
        flushed?;
        // No record on the medium refers to these files any more.
        obsolete_files.into_iter().try_for_each(|number| self.values.remove(number))
    }

    fn drop_legacy_format(&self) -> io::Result<()> {
        let mut state = self.state.write();
        state.check_not_failed()?;
        if state.legacy.take().is_none() {
            return Ok(());
        }
        let dropped =
            state.flush().and_then(|()| legacy_format::remove_store(&self.path, &self.directory));
        state.record_failure(&dropped, "conversion");
        dropped
    }
}

impl SledStoreState {
    fn write_legacy(&self, batch: &KvBatch) -> io::Result<()> {
        let Some(legacy) = &self.legacy else { return Ok(()) };
        batch.iter().try_for_each(|(key, value)| legacy.write(key, value.as_deref()))
    }

    fn flush(&self) -> io::Result<()> {
        self.database.flush()?;
        self.legacy.as_ref().map_or(Ok(()), LegacyStore::flush)
    }

    fn check_not_failed(&self) -> io::Result<()> {
        match &self.failure {
            Some(failure) => Err(io::Error::other(failure.clone())),
            None => Ok(()),
        }
    }

    fn record_failure(&mut self, outcome: &io::Result<()>, what: &str) {
        if let Err(error) = outcome {
            self.failure.get_or_insert_with(|| format!("an earlier {what} failed: {error}"));
        }
    }
}

/// Saves a value if it is large, and returns its record.
fn store_value(key: &[u8], value: &Bytes, values: &ValueFiles) -> io::Result<Vec<u8>> {
    let crc = checksum(key, value).to_le_bytes();
    if value.len() <= INLINE_VALUE_MAX {
        return Ok([&crc[..], &[0], value].concat());
    }
    let number = values.save(value)?;
    let length = value.len() as u64;
    Ok([&crc[..], &[2], &number.to_le_bytes(), &length.to_le_bytes()].concat())
}

/// Where the value of a record is.
enum ValueSource {
    Value(Bytes),
    File(File, u64),
}

enum ValueRecord<'a> {
    Inline(&'a [u8]),
    File { number: u64, length: u64 },
}

impl ValueRecord<'_> {
    fn decode(bytes: &[u8]) -> Option<ValueRecord<'_>> {
        match bytes.get(4)? {
            0 => Some(ValueRecord::Inline(&bytes[5..])),
            2 if bytes.len() == 21 => {
                Some(ValueRecord::File { number: number(bytes, 5)?, length: number(bytes, 13)? })
            }
            _ => None,
        }
    }

    fn file(&self) -> Option<u64> {
        match self {
            ValueRecord::Inline(_) => None,
            ValueRecord::File { number, .. } => Some(*number),
        }
    }
}

fn number(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?))
}
