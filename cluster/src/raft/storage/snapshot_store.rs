//! The saved snapshot: pieces in the key-value store, and one record that makes them a snapshot.
//!
//! Two places take turns. The pieces are made durable in the place that is not current. Then the record is switched and
//! made durable, so that a power cut leaves the old snapshot or the new one. Length and checksum are in the record. A
//! snapshot that does not match them is an error. The node never starts from nothing instead, because the log before
//! the snapshot is gone.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use prost::Message;
use tokio::sync::Mutex;

use crate::kv::KeyValueStore;
use crate::raft::messages::{decode_snapshot_meta, encode_snapshot_meta, pb};
use crate::raft::type_config::TypeConfig;

/// The largest snapshot that is taken from a peer.
pub const SNAPSHOT_BYTES_MAX: u64 = 4 << 30;

const RECORD_KEY: &[u8] = b"snapshot/current";
/// Bytes of one piece: a file in the store of a real node.
pub const PIECE_BYTES: u32 = 8 << 20;
/// The only size of a piece that release 0.1.0 reads. Its records name none.
pub const LEGACY_PIECE_BYTES: u32 = 256 << 10;

/// The bytes of a snapshot, as Raft passes them around.
pub enum SnapshotContent {
    Loaded(Bytes),
    /// The bytes are still in the store. Raft applies no entries while it gets a snapshot, so a large one is read later.
    Saved(Arc<SnapshotStore>),
}

impl SnapshotContent {
    /// The snapshot with its bytes. If a newer one than that of `meta` has been saved meanwhile, the result is that one.
    ///
    /// # Errors
    /// The snapshot is damaged, or the store fails.
    pub async fn load(
        self,
        meta: SnapshotMetaOf<TypeConfig>,
    ) -> io::Result<SnapshotOf<TypeConfig, Bytes>> {
        match self {
            SnapshotContent::Loaded(snapshot) => Ok(SnapshotOf::<TypeConfig, _> { meta, snapshot }),
            SnapshotContent::Saved(store) => {
                store.load().await?.ok_or_else(|| damaged("it is gone"))
            }
        }
    }
}

/// Where snapshots are saved.
pub struct SnapshotStore {
    kv: Arc<dyn KeyValueStore>,
    /// One save at a time; building and installing may meet.
    save_lock: Mutex<()>,
}

impl SnapshotStore {
    /// Saves snapshots in this store.
    pub fn new(kv: Arc<dyn KeyValueStore>) -> SnapshotStore {
        SnapshotStore { kv, save_lock: Mutex::new(()) }
    }

    /// Saves a snapshot; it is durable on return. An older one than the saved one is not kept.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn save(
        &self,
        meta: &SnapshotMetaOf<TypeConfig>,
        data: &Bytes,
        piece_bytes: u32,
    ) -> io::Result<()> {
        let _guard = self.save_lock.lock().await;
        let current = self.record().await?;
        if let Some(current) = &current
            && index_of(current) > meta.last_log_id.map_or(0, |id| id.index())
        {
            return Ok(());
        }
        let slot = match current.as_ref().map(|current| current.place) {
            Some(0) => 1,
            _ => 0,
        };
        let mut crc32c = 0;
        for (number, start) in (0..data.len()).step_by(piece_bytes as usize).enumerate() {
            let piece = data.slice(start..data.len().min(start + piece_bytes as usize));
            // Piece by piece, so that Raft runs in between.
            crc32c = crc32c::crc32c_append(crc32c, &piece);
            self.kv.write(vec![(piece_key(slot, number as u64), Some(piece))]).await?;
        }
        self.kv.flush().await?;
        let record = pb::SavedSnapshot {
            place: slot,
            length: data.len() as u64,
            crc32c,
            meta: Some(encode_snapshot_meta(meta)),
            piece_bytes,
        };
        let record = Bytes::from(record.encode_to_vec());
        self.kv.write(vec![(RECORD_KEY.to_vec(), Some(record))]).await?;
        self.kv.flush().await?;
        if let Some(old) = current {
            let keys = (0..piece_count(&old)).map(|number| (piece_key(old.place, number), None));
            self.kv.write(keys.collect()).await?;
        }
        Ok(())
    }

    /// The saved snapshot. Reads at most one piece, and does not wait for a snapshot that is being saved, because the caller
    /// delays committed entries.
    ///
    /// # Errors
    /// The snapshot is damaged, or the store fails.
    pub async fn current(
        self: &Arc<Self>,
    ) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotContent>>> {
        let Some(record) = self.record().await? else { return Ok(None) };
        let (meta, snapshot) = if piece_count(&record) > 1 {
            (meta_of(&record)?, SnapshotContent::Saved(Arc::clone(self)))
        } else {
            let loaded = self.read_or_newer(record).await?;
            (loaded.meta, SnapshotContent::Loaded(loaded.snapshot))
        };
        Ok(Some(SnapshotOf::<TypeConfig, _> { meta, snapshot }))
    }

    /// The saved snapshot with all of its bytes.
    ///
    /// # Errors
    /// The snapshot is damaged, or the store fails.
    pub async fn load(&self) -> io::Result<Option<SnapshotOf<TypeConfig, Bytes>>> {
        let Some(record) = self.record().await? else { return Ok(None) };
        self.read_or_newer(record).await.map(Some)
    }

    /// Reads the snapshot of `record`. If a newer one replaces it meanwhile, its pieces are removed, and that one is read.
    async fn read_or_newer(
        &self,
        mut record: pb::SavedSnapshot,
    ) -> io::Result<SnapshotOf<TypeConfig, Bytes>> {
        loop {
            let error = match self.read(&record).await {
                Ok(snapshot) => return Ok(snapshot),
                Err(error) => error,
            };
            record = self.record().await?.filter(|newer| *newer != record).ok_or(error)?;
        }
    }

    async fn read(&self, record: &pb::SavedSnapshot) -> io::Result<SnapshotOf<TypeConfig, Bytes>> {
        // Growing the buffer would copy hundreds of megabytes at once, on the Raft thread.
        let mut data = BytesMut::with_capacity(record.length.min(SNAPSHOT_BYTES_MAX) as usize);
        let mut crc32c = 0;
        for number in 0..piece_count(record) {
            let piece = self.kv.get(&piece_key(record.place, number)).await?;
            let piece = piece.ok_or_else(|| damaged("a piece is missing"))?;
            crc32c = crc32c::crc32c_append(crc32c, &piece);
            data.extend_from_slice(&piece);
        }
        if data.len() as u64 != record.length || crc32c != record.crc32c {
            return Err(damaged("length or checksum differ"));
        }
        Ok(SnapshotOf::<TypeConfig, Bytes> { meta: meta_of(record)?, snapshot: data.freeze() })
    }

    async fn record(&self) -> io::Result<Option<pb::SavedSnapshot>> {
        let bytes = self.kv.get(RECORD_KEY).await?;
        bytes
            .map(|bytes| pb::SavedSnapshot::decode(&bytes[..]))
            .transpose()
            .map_err(|_| damaged("its record cannot be decoded"))
    }
}

fn meta_of(record: &pb::SavedSnapshot) -> io::Result<SnapshotMetaOf<TypeConfig>> {
    let meta = record.meta.clone().ok_or_else(|| damaged("no metadata"))?;
    decode_snapshot_meta(meta).map_err(|error| damaged(&error.to_string()))
}

fn index_of(record: &pb::SavedSnapshot) -> u64 {
    record.meta.as_ref().and_then(|meta| meta.last_log.as_ref()).map_or(0, |id| id.index)
}

fn piece_count(record: &pb::SavedSnapshot) -> u64 {
    let piece = if record.piece_bytes == 0 { LEGACY_PIECE_BYTES } else { record.piece_bytes };
    record.length.div_ceil(piece.into())
}

fn piece_key(slot: u32, number: u64) -> Vec<u8> {
    format!("snapshot/{slot}/{number:08}").into_bytes()
}

fn damaged(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the saved snapshot is damaged: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::{SimDisk, SimLatency};
    use crate::kv::DiskStore;
    use crate::raft::type_config::{LogId, StoredMembership};

    fn meta(index: u64) -> SnapshotMetaOf<TypeConfig> {
        SnapshotMetaOf::<TypeConfig> {
            last_log_id: Some(LogId::new_term_index(1, index)),
            last_membership: StoredMembership::default(),
        }
    }

    #[tokio::test]
    async fn a_large_snapshot_is_read_only_when_its_bytes_are_needed() {
        let kv = DiskStore::open(SimDisk::new(1, SimLatency::NONE).boot()).await.unwrap();
        let store = Arc::new(SnapshotStore::new(Arc::new(kv)));
        assert!(store.current().await.unwrap().is_none());
        let large = Bytes::from(vec![7; PIECE_BYTES as usize + 1]);
        store.save(&meta(1), &large, PIECE_BYTES).await.unwrap();
        let current = store.current().await.unwrap().unwrap();
        assert!(matches!(current.snapshot, SnapshotContent::Saved(_)));
        let loaded = current.snapshot.load(current.meta).await.unwrap();
        assert!(loaded.meta == meta(1) && loaded.snapshot == large);

        let replaced = store.current().await.unwrap().unwrap();
        store.save(&meta(2), &Bytes::from_static(b"small"), PIECE_BYTES).await.unwrap();
        let loaded = replaced.snapshot.load(replaced.meta).await.unwrap();
        assert_eq!((loaded.meta, &loaded.snapshot[..]), (meta(2), &b"small"[..]));
    }
}
