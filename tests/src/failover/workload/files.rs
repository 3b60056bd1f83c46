//! Names of the clients' files, and the contents of their blocks.

use bytes::Bytes;

use super::super::history::{ClientEvent, FileBlock, RoundTime, TornContents, WriteStamp};
use super::WorkloadState;

/// Blocks per file. Created files have one.
pub const BLOCKS: u32 = 6;
/// Block of a client's own file that the client keeps locked all the time.
pub const LOCKED_BLOCK: u32 = 0;
/// Files that all clients use.
pub const SHARED_FILES: u64 = 3;

const STREAM_SUFFIX: &str = ":stream";

const LARGE_BLOCK: u32 = 64 << 10;
const SMALL_BLOCK: u32 = 4 << 10;

impl WorkloadState {
    /// Name of a client's own file.
    pub fn own_file(&self, client: u64) -> String {
        format!("{}-own-{client}", self.round)
    }

    /// Name of a shared file. The last one is a named stream.
    pub fn shared_file(&self, number: u64) -> String {
        let stream = if number + 1 == SHARED_FILES { STREAM_SUFFIX } else { "" };
        format!("{}-shared-{number}{stream}", self.round)
    }

    /// Name of a file that no other client uses. One in sixteen is a named stream.
    pub fn created_file(&self, client: u64, number: u64) -> String {
        let stream = if number % 16 == 3 { STREAM_SUFFIX } else { "" };
        format!("{}-created-{client}-{number}{stream}", self.round)
    }

    /// Name of the file for one turn of a script.
    pub fn scripted_file(&self, turn: u64) -> String {
        format!("{}-{turn}", self.round)
    }

    /// How the paths of the files that a client only holds open begin.
    pub fn held_prefix(&self, client: u64) -> String {
        format!("{}-held-{client}", self.round)
    }
}

/// True for a named stream, which is no file of its own on the volume.
pub fn is_stream(file: &str) -> bool {
    file.ends_with(STREAM_SUFFIX)
}

/// Size of a file's blocks in bytes. Files with one writer have larger blocks, which are harder to write whole.
pub fn block_size(file: &str) -> u32 {
    if file.contains("-own-") { LARGE_BLOCK } else { SMALL_BLOCK }
}

/// Contents of a block: the stamp, repeated.
pub fn block_of(stamp: WriteStamp, size: u32) -> Bytes {
    stamp.0.to_le_bytes().repeat(size as usize / 8).into()
}

/// The stamp of a block. Data beyond the end of the file counts as never written. The error describes a block
/// with several stamps or only part of one.
pub fn stamp_of(data: &[u8], size: u32) -> Result<WriteStamp, TornContents> {
    let mut runs: Vec<(usize, WriteStamp)> = Vec::new();
    for (at, word) in data.chunks(8).enumerate() {
        let stamp =
            word.try_into().map_or(WriteStamp(0), |word| WriteStamp(u64::from_le_bytes(word)));
        if runs.last().is_none_or(|(_, last)| *last != stamp) {
            runs.push((at * 8, stamp));
        }
    }
    let what = match runs[..] {
        [] => return Ok(WriteStamp(0)),
        [(_, stamp)] if data.len() == size as usize => return Ok(stamp),
        [(_, first)] => format!("{first:?} in {} of {size} bytes", data.len()),
        [(_, first), (at, other), ..] => format!("{first:?}, and from byte {at} on {other:?}"),
    };
    let mut stamps: Vec<WriteStamp> = runs.into_iter().map(|(_, stamp)| stamp).collect();
    stamps.sort();
    stamps.dedup();
    Err(TornContents { stamps, what })
}

/// Converts the contents of a whole file to reads of its blocks.
pub fn blocks_of(file: &str, data: &[u8], invoked: RoundTime) -> Vec<ClientEvent> {
    let size = block_size(file);
    let blocks = (0..).zip(data.chunks(size as usize)).map(|(index, data)| {
        let block = FileBlock { file: file.to_owned(), index };
        match stamp_of(data, size) {
            Ok(stamp) => ClientEvent::ReadReturned { block, stamp, invoked, cached: false },
            Err(torn) => ClientEvent::TornBlock { block, invoked, torn },
        }
    });
    // Blocks beyond the end of the file were never written.
    let beyond = (data.len() as u32).div_ceil(size)..BLOCKS;
    let nothing = beyond.map(|index| {
        let block = FileBlock { file: file.to_owned(), index };
        ClientEvent::ReadReturned { block, stamp: WriteStamp(0), invoked, cached: false }
    });
    blocks.chain(nothing).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_and_torn_blocks_are_distinguished() {
        let old = block_of(WriteStamp(5), 4096);
        assert_eq!(stamp_of(&old, 4096), Ok(WriteStamp(5)));
        assert_eq!(stamp_of(&[], 4096), Ok(WriteStamp(0)));
        let part = stamp_of(&old[..512], 4096).expect_err("a part");
        assert_eq!(
            (part.stamps, part.what.as_str()),
            (vec![WriteStamp(5)], "0.5 in 512 of 4096 bytes")
        );
        let mut torn = old.to_vec();
        torn[2048..].copy_from_slice(&block_of(WriteStamp(6), 2048));
        torn[3072..].copy_from_slice(&block_of(WriteStamp(5), 1024));
        let torn = stamp_of(&torn, 4096).expect_err("two writes");
        assert_eq!(torn.stamps, [WriteStamp(5), WriteStamp(6)]);
        assert_eq!(torn.what, "0.5, and from byte 2048 on 0.6");
    }

    #[test]
    fn a_file_is_split_into_its_blocks() {
        let data = [block_of(WriteStamp(5), 4096), block_of(WriteStamp(6), 512)].concat();
        let events = blocks_of("r1-shared-0", &data, RoundTime::ZERO);
        assert_eq!(events.len(), BLOCKS as usize);
        assert!(matches!(events[0], ClientEvent::ReadReturned { stamp: WriteStamp(5), .. }));
        assert!(matches!(events[1], ClientEvent::TornBlock { .. }));
        assert!(matches!(events[2], ClientEvent::ReadReturned { stamp: WriteStamp(0), .. }));
    }
}
