//! The bytes of one record.
//!
//! ```text
//! 0   u32  length of the body
//! 4   u32  CRC-32C of: the segment's salt, the record's own offset, all other fields, the body
//! 8   u8   kind
//! 9   3    zero
//! 12  u32  how far back the record's group begins; 0 for the first of a group
//! 16       body, then zeros up to a multiple of 8
//! ```
//! All numbers are little-endian. The checksum covers where the record stands, so an old record that
//! shows up elsewhere (in another segment's freed blocks, say) is never taken for a real one.

use bytes::Bytes;

use super::{LogEntry, LogPosition, StoredVote};

/// Bytes before a record's body.
pub(super) const HEADER_BYTES: usize = 16;
/// Records begin at multiples of this.
pub(super) const ALIGN: usize = 8;
/// The largest body of an entry, in bytes.
pub const MAX_BODY: usize = 64 << 20;
/// Index and term stand before an entry's body.
const ENTRY_PREFIX: usize = 16;
const MAX_LENGTH: usize = MAX_BODY + ENTRY_PREFIX;

const KIND_ENTRY: u8 = 1;
const KIND_VOTE: u8 = 2;
const KIND_TRUNCATE: u8 = 3;
const KIND_PURGE: u8 = 4;
const KIND_COMMIT: u8 = 5;
const KIND_TAIL: u8 = 6;

/// One record, decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WalRecord {
    Entry(LogEntry),
    Vote(StoredVote),
    /// The entries from this index on are gone.
    Truncate {
        first: u64,
    },
    /// The entries up to and including this are gone.
    Purge(LogPosition),
    Commit(LogPosition),
    /// At the begin of a segment: the last entry that the segments before it held.
    Tail {
        index: u64,
    },
}

/// A record found in a segment.
#[derive(Debug)]
pub(super) struct DecodedRecord {
    pub(super) record: WalRecord,
    /// Where its group begins. Everything before that was synced when the record was written.
    pub(super) group_start: usize,
    /// Where the next record begins.
    pub(super) end: usize,
}

/// Why there is no record at an offset.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RecordError {
    /// Not written, written in part, or damaged.
    Unreadable,
    /// Intact, but not of this version of the format.
    Unknown,
}

/// Appends `record` to `out`, whose first byte stands at `base` in the segment; the group begins at
/// `group_start`. Returns the record's offset in the segment.
pub(super) fn encode(
    out: &mut Vec<u8>,
    base: u64,
    group: u64,
    salt: u32,
    record: &WalRecord,
) -> u64 {
    debug_assert!(out.len().is_multiple_of(ALIGN));
    let start = out.len();
    let offset = base + start as u64;
    out.extend_from_slice(&[0; HEADER_BYTES]);
    let kind = encode_body(out, record);
    let length = (out.len() - start - HEADER_BYTES) as u32;
    // A group is one write of a few megabytes, far below 4 GiB.
    let group_distance = (offset - group) as u32;
    let header = &mut out[start..start + HEADER_BYTES];
    header[0..4].copy_from_slice(&length.to_le_bytes());
    header[8] = kind;
    header[12..16].copy_from_slice(&group_distance.to_le_bytes());
    let crc = checksum(salt, offset, &out[start..]);
    out[start + 4..start + 8].copy_from_slice(&crc.to_le_bytes());
    out.resize(out.len().next_multiple_of(ALIGN), 0);
    offset
}

fn encode_body(out: &mut Vec<u8>, record: &WalRecord) -> u8 {
    let position = |out: &mut Vec<u8>, position: &LogPosition| {
        out.extend_from_slice(&position.index.to_le_bytes());
        out.extend_from_slice(&position.term.to_le_bytes());
    };
    match record {
        WalRecord::Entry(entry) => {
            position(out, &entry.position);
            out.extend_from_slice(&entry.body);
            KIND_ENTRY
        }
        WalRecord::Vote(vote) => {
            out.extend_from_slice(&vote.term.to_le_bytes());
            out.extend_from_slice(&vote.node.to_le_bytes());
            out.push(u8::from(vote.committed));
            KIND_VOTE
        }
        WalRecord::Truncate { first } => {
            out.extend_from_slice(&first.to_le_bytes());
            KIND_TRUNCATE
        }
        WalRecord::Purge(upto) => {
            position(out, upto);
            KIND_PURGE
        }
        WalRecord::Commit(upto) => {
            position(out, upto);
            KIND_COMMIT
        }
        WalRecord::Tail { index } => {
            out.extend_from_slice(&index.to_le_bytes());
            KIND_TAIL
        }
    }
}

/// The checksum of a record that stands at `offset`; its own field is left out.
fn checksum(salt: u32, offset: u64, record: &[u8]) -> u32 {
    let crc = crc32c::crc32c_append(salt, &offset.to_le_bytes());
    let crc = crc32c::crc32c_append(crc, &record[0..4]);
    crc32c::crc32c_append(crc, &record[8..])
}

/// Decodes the record at `at` in a segment's bytes. `bytes` begins at the segment's offset `base`.
pub(super) fn decode(
    bytes: &[u8],
    base: u64,
    at: usize,
    salt: u32,
) -> Result<DecodedRecord, RecordError> {
    let rest = bytes.get(at..).ok_or(RecordError::Unreadable)?;
    let (length, group_distance) =
        read_header(rest, base + at as u64).ok_or(RecordError::Unreadable)?;
    let padded = (HEADER_BYTES + length).next_multiple_of(ALIGN);
    let record = rest.get(..padded).ok_or(RecordError::Unreadable)?;
    let record = &record[..HEADER_BYTES + length];
    if checksum(salt, base + at as u64, record) != u32_at(record, 4) {
        return Err(RecordError::Unreadable);
    }
    let decoded = decode_body(record[8], &record[HEADER_BYTES..]).ok_or(RecordError::Unknown)?;
    Ok(DecodedRecord {
        record: decoded,
        group_start: (base as usize + at).saturating_sub(group_distance),
        end: at + padded,
    })
}

/// Length of the body and distance to the group's begin, if they make sense for a record at `offset`.
fn read_header(rest: &[u8], offset: u64) -> Option<(usize, usize)> {
    let header = rest.get(..HEADER_BYTES)?;
    let length = u32_at(header, 0) as usize;
    let group_distance = u32_at(header, 12);
    let plausible = length <= MAX_LENGTH
        && length <= rest.len()
        && header[8] != 0
        && header[9..12] == [0; 3]
        && u64::from(group_distance) <= offset;
    plausible.then_some((length, group_distance as usize))
}

fn decode_body(kind: u8, body: &[u8]) -> Option<WalRecord> {
    let position = |body: &[u8]| LogPosition { index: u64_at(body, 0), term: u64_at(body, 8) };
    match (kind, body.len()) {
        (KIND_ENTRY, ENTRY_PREFIX..) => Some(WalRecord::Entry(LogEntry {
            position: position(body),
            body: Bytes::copy_from_slice(&body[ENTRY_PREFIX..]),
        })),
        (KIND_VOTE, 17) if body[16] <= 1 => Some(WalRecord::Vote(StoredVote {
            term: u64_at(body, 0),
            node: u64_at(body, 8),
            committed: body[16] == 1,
        })),
        (KIND_TRUNCATE, 8) => Some(WalRecord::Truncate { first: u64_at(body, 0) }),
        (KIND_PURGE, 16) => Some(WalRecord::Purge(position(body))),
        (KIND_COMMIT, 16) => Some(WalRecord::Commit(position(body))),
        (KIND_TAIL, 8) => Some(WalRecord::Tail { index: u64_at(body, 0) }),
        _ => None,
    }
}

/// How many bytes a record of an entry with such a body takes.
pub(super) fn entry_size(body: usize) -> usize {
    (HEADER_BYTES + ENTRY_PREFIX + body).next_multiple_of(ALIGN)
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records() -> Vec<WalRecord> {
        let position = LogPosition { term: 3, index: 77 };
        vec![
            WalRecord::Entry(LogEntry { position, body: Bytes::from_static(b"hello") }),
            WalRecord::Entry(LogEntry { position, body: Bytes::new() }),
            WalRecord::Vote(StoredVote { term: 4, node: 2, committed: true }),
            WalRecord::Truncate { first: 9 },
            WalRecord::Purge(position),
            WalRecord::Commit(position),
            WalRecord::Tail { index: 12 },
        ]
    }

    #[test]
    fn records_round_trip() {
        let mut bytes = Vec::new();
        for record in &records() {
            encode(&mut bytes, 64, 64, 5, record);
        }
        let mut at = 0;
        for record in &records() {
            let found = decode(&bytes, 64, at, 5).unwrap();
            assert_eq!((&found.record, found.group_start), (record, 64));
            at = found.end;
        }
        assert_eq!(at, bytes.len());
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        for record in &records() {
            let mut bytes = Vec::new();
            encode(&mut bytes, 640, 64, 5, record);
            let length = HEADER_BYTES + u32_at(&bytes, 0) as usize;
            for bit in 0..length * 8 {
                let mut flipped = bytes.clone();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert!(decode(&flipped, 640, 0, 5).is_err(), "{record:?} bit {bit}");
            }
        }
    }

    #[test]
    fn a_record_at_another_offset_or_segment_is_invalid() {
        let mut bytes = vec![0; 8];
        encode(&mut bytes, 56, 64, 5, &records()[0]);
        assert!(decode(&bytes, 56, 8, 5).is_ok());
        assert!(decode(&bytes, 64, 8, 5).is_err(), "another offset");
        assert!(decode(&bytes, 56, 8, 6).is_err(), "another segment");
        for cut in 8..bytes.len() {
            assert!(decode(&bytes[..cut], 56, 8, 5).is_err(), "cut at {cut}");
        }
    }
}
