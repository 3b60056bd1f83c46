//! Snapshots between nodes: in pieces, each answered before the next leaves, with length and
//! checksum at the end.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::raft::SnapshotResponse;

use super::frame::FrameBody;
use super::link::{LinkError, PeerLink};
use super::pb;
use crate::blocking::drop_in_background;
use crate::raft::messages::{
    MalformedMessage, decode_ballot, decode_snapshot_meta, encode_ballot, encode_snapshot_meta,
};
use crate::raft::storage::snapshot_store::SNAPSHOT_BYTES_MAX;
use crate::raft::type_config::{TypeConfig, Vote};

/// Bytes of one piece.
const PIECE_BYTES: usize = 256 * 1024;
/// How long a piece may take.
pub const PIECE_TIMEOUT: Duration = Duration::from_secs(10);
/// The reply to the last piece follows the installation, which gets one more second for this many bytes.
const INSTALLED_BYTES_PER_SECOND: usize = 2 << 20;

/// Sends a snapshot and waits until the peer has installed it.
///
/// # Errors
/// The stream broke, or the peer could not install it.
pub async fn send(
    link: &Arc<PeerLink>,
    vote: VoteOf<TypeConfig>,
    snapshot: SnapshotOf<TypeConfig, Bytes>,
) -> Result<SnapshotResponse<TypeConfig>, LinkError> {
    let session = link.new_session();
    let data = snapshot.snapshot;
    let installation = Duration::from_secs((data.len() / INSTALLED_BYTES_PER_SECOND) as u64);
    let mut offset = 0;
    let mut crc32c = 0;
    loop {
        let end = data.len().min(offset + PIECE_BYTES);
        let last = end == data.len();
        // Piece by piece, so that Raft runs in between.
        crc32c = crc32c::crc32c_append(crc32c, &data[offset..end]);
        let piece = pb::SnapshotPiece {
            session,
            offset: offset as u64,
            data: data.slice(offset..end),
            end: last.then(|| pb::SnapshotEnd {
                vote: Some(encode_ballot(&vote)),
                meta: Some(encode_snapshot_meta(&snapshot.meta)),
                length: data.len() as u64,
                crc32c,
            }),
        };
        let limit = if last { PIECE_TIMEOUT + installation } else { PIECE_TIMEOUT };
        let reply = link.call(FrameBody::SnapshotPiece(piece), limit).await?;
        let FrameBody::SnapshotTaken(taken) = reply else {
            return Err(LinkError::UnexpectedReply(link.peer()));
        };
        if last {
            drop_in_background(data);
            let vote =
                decode_ballot(taken.vote).map_err(|_| LinkError::UnexpectedReply(link.peer()))?;
            return Ok(SnapshotResponse::new(vote));
        }
        offset = end;
    }
}

/// A snapshot on its way in; one for each stream.
#[derive(Default)]
pub struct SnapshotAssembler {
    session: u64,
    data: BytesMut,
}

/// The result of receiving a piece.
#[derive(Debug)]
pub enum AssemblyStatus {
    /// More pieces follow.
    Incomplete,
    /// The snapshot is complete, and its bytes are those that were sent.
    Complete(Vote, SnapshotOf<TypeConfig, Bytes>),
}

impl SnapshotAssembler {
    /// Takes the next piece. A new session drops what came before.
    ///
    /// # Errors
    /// The piece does not follow the one before, is too much, or the whole does not match its
    /// length and checksum.
    pub fn add_piece(
        &mut self,
        piece: pb::SnapshotPiece,
    ) -> Result<AssemblyStatus, MalformedMessage> {
        if piece.offset == 0 {
            self.session = piece.session;
            self.data.clear();
        }
        if piece.session != self.session || piece.offset != self.data.len() as u64 {
            return Err(MalformedMessage("a part of the snapshot is out of order"));
        }
        if piece.offset + piece.data.len() as u64 > SNAPSHOT_BYTES_MAX {
            return Err(MalformedMessage("snapshot is too large"));
        }
        self.data.extend_from_slice(&piece.data);
        let Some(end) = piece.end else {
            return Ok(AssemblyStatus::Incomplete);
        };
        let data = std::mem::take(&mut self.data).freeze();
        if data.len() as u64 != end.length || crc32c::crc32c(&data) != end.crc32c {
            return Err(MalformedMessage("snapshot does not match its checksum"));
        }
        let meta =
            decode_snapshot_meta(end.meta.ok_or(MalformedMessage("snapshot without metadata"))?)?;
        let vote = decode_ballot(end.vote)?;
        Ok(AssemblyStatus::Complete(vote, SnapshotOf::<TypeConfig, Bytes> { meta, snapshot: data }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(offset: u64, data: &'static [u8], whole: Option<&[u8]>) -> pb::SnapshotPiece {
        pb::SnapshotPiece {
            session: 4,
            offset,
            data: Bytes::from_static(data),
            end: whole.map(|whole| pb::SnapshotEnd {
                vote: Some(pb::Ballot { term: 1, node: 1, committed: true }),
                meta: Some(pb::SnapshotMeta::default()),
                length: whole.len() as u64,
                crc32c: crc32c::crc32c(whole),
            }),
        }
    }

    #[test]
    fn a_snapshot_is_assembled_only_from_matching_pieces() {
        let mut assembler = SnapshotAssembler::default();
        assert!(matches!(
            assembler.add_piece(piece(0, b"holdf", None)),
            Ok(AssemblyStatus::Incomplete)
        ));
        match assembler.add_piece(piece(5, b"ast", Some(b"holdfast"))) {
            Ok(AssemblyStatus::Complete(_, snapshot)) => {
                assert_eq!(&snapshot.snapshot[..], b"holdfast")
            }
            other => panic!("{other:?}"),
        }
        // A gap, and a whole that is not what was sent.
        assert!(assembler.add_piece(piece(0, b"holdf", None)).is_ok());
        assert!(assembler.add_piece(piece(6, b"ast", None)).is_err());
        assert!(assembler.add_piece(piece(5, b"xyz", Some(b"holdfast"))).is_err());
    }
}
