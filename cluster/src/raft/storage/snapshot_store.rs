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

const RECORD_KEY: &[u8] = b"snapshot/current";
/// Bytes of one piece: a file in the store of a real node.
const PIECE_BYTES: usize = 8 << 20;
/// Bytes of a piece if the record does not say.
const LEGACY_PIECE_BYTES: u32 = 256 << 10;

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
    pub async fn save(&self, meta: &SnapshotMetaOf<TypeConfig>, data: &Bytes) -> io::Result<()> {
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
        for (number, start) in (0..data.len()).step_by(PIECE_BYTES).enumerate() {
            let piece = data.slice(start..data.len().min(start + PIECE_BYTES));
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
            piece_bytes: PIECE_BYTES as u32,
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

    /// The saved snapshot. Does not wait for one that is being saved, because its caller delays committed entries.
    ///
    /// # Errors
    /// The snapshot is damaged, or the store fails.
    pub async fn load(&self) -> io::Result<Option<SnapshotOf<TypeConfig, Bytes>>> {
        loop {
            let Some(record) = self.record().await? else {
                return Ok(None);
            };
            match self.read(&record).await {
                // A newer snapshot has replaced it meanwhile, and its pieces are removed.
                Err(_) if self.record().await?.as_ref() != Some(&record) => {}
                read => return read.map(Some),
            }
        }
    }

    async fn read(&self, record: &pb::SavedSnapshot) -> io::Result<SnapshotOf<TypeConfig, Bytes>> {
        let mut data = BytesMut::new();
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
        let meta = record.meta.clone().ok_or_else(|| damaged("no metadata"))?;
        let meta = decode_snapshot_meta(meta).map_err(|error| damaged(&error.to_string()))?;
        Ok(SnapshotOf::<TypeConfig, Bytes> { meta, snapshot: data.freeze() })
    }

    async fn record(&self) -> io::Result<Option<pb::SavedSnapshot>> {
        let bytes = self.kv.get(RECORD_KEY).await?;
        bytes
            .map(|bytes| pb::SavedSnapshot::decode(&bytes[..]))
            .transpose()
            .map_err(|_| damaged("its record cannot be decoded"))
    }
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
