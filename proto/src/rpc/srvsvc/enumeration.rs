//! Common parts of all enumerations. The arguments contain a level and an empty container, which the results replace.

use crate::rpc::NetStatus;
use crate::rpc::ndr::{NdrReader, NdrWriter};
use crate::wire::{DecodeError, utf16_len};

/// Reads the container in the arguments, and returns its level. Only the levels in `arms` have one.
pub(super) fn read_level(r: &mut NdrReader<'_>, arms: &[u32]) -> Result<u32, DecodeError> {
    let level = r.u32()?;
    if r.u32()? != level {
        return Err(DecodeError::Value);
    }
    if arms.contains(&level) && r.pointer()? {
        r.u32()?;
        if r.pointer()? && r.u32()? != 0 {
            return Err(DecodeError::Value);
        }
    }
    Ok(level)
}

/// The part of a list that a client requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PageRequest {
    /// The level of information.
    pub level: u32,
    /// The most bytes of entries. All ones stand for no limit.
    pub preferred_maximum_length: u32,
    /// Position at which to continue. `None` if the client cannot continue.
    pub resume_handle: Option<u32>,
}

impl PageRequest {
    pub(super) fn decode(r: &mut NdrReader<'_>, arms: &[u32]) -> Result<PageRequest, DecodeError> {
        Ok(PageRequest {
            level: read_level(r, arms)?,
            preferred_maximum_length: r.u32()?,
            resume_handle: r.unique_u32()?,
        })
    }
}

/// A field of an entry that consists of numbers and strings.
#[derive(Clone, Copy)]
pub(super) enum EntryField<'a> {
    Number(u32),
    Text(&'a str),
}

impl EntryField<'_> {
    /// Number of bytes on the wire.
    pub(super) fn size(self) -> usize {
        match self {
            EntryField::Number(_) => 4,
            EntryField::Text(text) => 16 + (utf16_len(text) + 2).next_multiple_of(4),
        }
    }
}

/// Results of an enumeration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EnumerationResult<T> {
    /// The requested level.
    pub level: u32,
    /// The entries. They are encoded only if the call succeeded or there are more.
    pub entries: Vec<T>,
    /// Number of entries from the position where the client began.
    pub total_entries: u32,
    /// Position at which to continue, if the client sent a resume handle.
    pub resume_handle: Option<u32>,
    /// Status of the call.
    pub status: NetStatus,
}

impl<T> EnumerationResult<T> {
    /// Results of a call that has failed.
    pub fn failed(level: u32, resume_handle: Option<u32>, status: NetStatus) -> Self {
        EnumerationResult { level, entries: Vec::new(), total_entries: 0, resume_handle, status }
    }

    /// Encodes the stub from the `fields` that entries have at a level.
    pub(super) fn encode_fields(
        &self,
        arms: &[u32],
        fields: fn(&T, u32) -> Vec<EntryField<'_>>,
    ) -> Vec<u8> {
        let fixed = |entry: &T, w: &mut NdrWriter| {
            for field in fields(entry, self.level) {
                match field {
                    EntryField::Number(number) => w.u32(number),
                    EntryField::Text(_) => w.pointer(true),
                }
            }
        };
        let deferred = |entry: &T, w: &mut NdrWriter| {
            for field in fields(entry, self.level) {
                if let EntryField::Text(text) = field {
                    w.string(text);
                }
            }
        };
        self.encode_by(arms, arms.contains(&self.level), fixed, deferred)
    }

    /// Encodes the stub: first the fixed parts of all entries, and then the targets of their
    /// pointers. `is_known` is true if the level is supported. `arms` are the levels of the union.
    pub(super) fn encode_by(
        &self,
        arms: &[u32],
        is_known: bool,
        fixed: impl Fn(&T, &mut NdrWriter),
        deferred: impl Fn(&T, &mut NdrWriter),
    ) -> Vec<u8> {
        let told = is_known && matches!(self.status, NetStatus::SUCCESS | NetStatus::MORE_DATA);
        let mut w = NdrWriter::new();
        w.u32(self.level);
        w.u32(self.level);
        if told {
            w.pointer(true);
            let count = u32::try_from(self.entries.len()).unwrap_or(u32::MAX);
            w.u32(count);
            w.pointer(true);
            w.u32(count);
            self.entries.iter().for_each(|entry| fixed(entry, &mut w));
            self.entries.iter().for_each(|entry| deferred(entry, &mut w));
        } else {
            w.null_arm(self.level, arms);
        }
        w.u32(self.total_entries);
        w.unique_u32(self.resume_handle);
        w.u32(self.status.0);
        w.finish()
    }
}
