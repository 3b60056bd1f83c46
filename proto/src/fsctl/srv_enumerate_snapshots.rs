//! FSCTL_SRV_ENUMERATE_SNAPSHOTS: the response ([MS-SMB2] 2.2.32.2), and the tokens by which clients name
//! earlier versions. The request is empty.

use core::ops::Range;

use super::FsctlPayload;
use crate::types::{DateTime, FileTime};
use crate::wire::{DecodeError, Reader, Writer};

/// Length of a token in UTF-16, with its terminating null.
const TOKEN: usize = 50;
/// Length of the fields before the tokens.
const FIXED: usize = 12;

/// The earlier versions of a file.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SrvSnapshotArray {
    /// Number of earlier versions.
    pub count: u32,
    /// When the versions were made, to the second. Empty if the client's buffer is too short for all of them.
    pub snapshots: Vec<FileTime>,
}

impl SrvSnapshotArray {
    /// All versions, or only their number if `room` is too small.
    pub fn within(snapshots: Vec<FileTime>, room: usize) -> SrvSnapshotArray {
        let count = snapshots.len() as u32;
        let fits = FIXED + array_size(count) as usize <= room;
        SrvSnapshotArray { count, snapshots: if fits { snapshots } else { Vec::new() } }
    }
}

/// Length of this number of tokens, and of the final null.
fn array_size(count: u32) -> u32 {
    count.saturating_mul(TOKEN as u32).saturating_add(2)
}

impl FsctlPayload for SrvSnapshotArray {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let count = r.u32()?;
        let returned = r.u32()?;
        r.skip(4)?;
        let mut snapshots = Vec::new();
        for _ in 0..returned {
            let token = r.utf16(TOKEN - 2)?;
            r.skip(2)?;
            snapshots.push(parse_token(&token).ok_or(DecodeError::Value)?);
        }
        Ok(SrvSnapshotArray { count, snapshots })
    }

    fn encode(&self, w: &mut Writer) {
        w.u32(self.count);
        w.u32(self.snapshots.len() as u32);
        w.u32(array_size(self.count));
        for snapshot in &self.snapshots {
            w.utf16(&token(*snapshot));
            w.u16(0);
        }
        // Without tokens, there are still two nulls.
        w.zeros(if self.snapshots.is_empty() { 4 } else { 2 });
    }
}

/// `@GMT-YYYY.MM.DD-HH.MM.SS`: the name of an earlier version in paths.
pub fn token(at: FileTime) -> String {
    let DateTime { year, month, day, hour, minute, second } = DateTime::of(at);
    format!("@GMT-{year:04}.{month:02}.{day:02}-{hour:02}.{minute:02}.{second:02}")
}

/// Parses a token. `None` for other texts.
pub fn parse_token(text: &str) -> Option<FileTime> {
    let number = |range: Range<usize>| {
        let digits = text.get(range)?;
        digits.bytes().all(|b| b.is_ascii_digit()).then(|| digits.parse::<u64>().ok())?
    };
    let at = DateTime {
        year: number(5..9)?,
        month: number(10..12)?,
        day: number(13..15)?,
        hour: number(16..18)?,
        minute: number(19..21)?,
        second: number(22..24)?,
    };
    let at = at.to_file_time()?;
    // The characters between the numbers must be those of a token, too.
    (token(at) == text).then_some(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens() {
        let at = FileTime::from_unix(1_709_210_096, 0);
        assert_eq!(token(at), "@GMT-2024.02.29-12.34.56");
        assert_eq!(parse_token(&token(at)), Some(at));
        for wrong in ["", "@GMT-2024.02.30-12.34.56", "@GMT-2024.02.29-12.34.56x", "@GMT"] {
            assert_eq!(parse_token(wrong), None, "{wrong}");
        }
        for wrong in
            ["@gmt-2024.02.29-12.34.56", "@GMT-2024-02.29-12.34.56", "@GMT-+024.02.29-12.34.56"]
        {
            assert_eq!(parse_token(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_small_buffer_gets_the_size_that_is_needed() {
        let two = || vec![FileTime(0), FileTime::from_unix(0, 0)];
        let whole = SrvSnapshotArray::within(two(), 114).to_bytes();
        assert_eq!(whole.len(), 114);
        assert_eq!(SrvSnapshotArray::decode(&whole).unwrap().snapshots, two());
        let counted = SrvSnapshotArray::within(two(), 113).to_bytes();
        assert_eq!(counted[..], [2, 0, 0, 0, 0, 0, 0, 0, 102, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(SrvSnapshotArray::within(Vec::new(), 16).to_bytes().len(), 16);
    }
}
