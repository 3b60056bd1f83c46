//! Reading and changing the content of a stream.

use holdfast_proto::NtStatus;
use holdfast_proto::types::AccessMask;

use super::locks::Intent;
use super::step::{Attempt, Step, refuse};
use crate::event::{Reply, Value};
use crate::operation::{HandleId, Range};

impl Step<'_> {
    /// [MS-FSA] 2.1.5.3.
    pub fn read(&mut self, handle: HandleId, range: Range) -> Attempt<Reply> {
        self.require(handle, AccessMask::READ_DATA)?;
        self.refuse_if(self.is_locked(handle, range, Intent::Read), NtStatus::FILE_LOCK_CONFLICT)?;
        let blocks = self.blocks(handle);
        if range.start() >= blocks.len() {
            return refuse(NtStatus::END_OF_FILE);
        }
        Ok(Reply::Data(blocks[range.start()..range.end().min(blocks.len())].to_vec()))
    }

    /// [MS-FSA] 2.1.5.4.
    pub fn write(&mut self, handle: HandleId, range: Range, value: u8) -> Attempt {
        self.prepare_write(handle, range)?;
        self.note_write(handle);
        let blocks = self.blocks(handle);
        blocks.resize(blocks.len().max(range.end()), 0);
        blocks[range.start()..range.end()].fill(value);
        self.note_modification(handle);
        Ok(())
    }

    /// FSCTL_SET_ZERO_DATA ([MS-FSA] 2.1.5.10.39). The size stays.
    pub fn zero(&mut self, handle: HandleId, range: Range) -> Attempt {
        self.require(handle, AccessMask::WRITE_DATA)?;
        // The section looks at leases and locks only within the size. A server may look at the whole range.
        let size = self.blocks(handle).len();
        let length = size.min(range.end()).saturating_sub(range.start()) as u16;
        match self.may() {
            true => self.prepare_write(handle, range)?,
            false if length > 0 => self.prepare_write(handle, Range { length, ..range })?,
            false => {}
        }
        self.note_write(handle);
        let zeroed = self.blocks(handle).iter_mut().take(range.end()).skip(range.start());
        zeroed.for_each(|block| *block = 0);
        Ok(())
    }

    /// [MS-FSA] 2.1.5.15.5. Byte-range locks do not matter.
    pub fn resize(&mut self, handle: HandleId, size: usize) -> Attempt {
        self.require(handle, AccessMask::WRITE_DATA)?;
        self.break_read_caching(handle)?;
        self.blocks(handle).resize(size, 0);
        let stream = self.opens[&handle].stream;
        self.tree.stream_mut(stream).unflushed.clear();
        self.note_modification(handle);
        Ok(())
    }

    /// [MS-FSA] 2.1.5.15.2.
    pub fn touch(&mut self, handle: HandleId, time: u8) {
        let file = self.opens[&handle].stream.file;
        self.tree.file_mut(file).creation_time = Value::Is(time);
        self.note_modification(handle);
    }

    fn prepare_write(&mut self, handle: HandleId, range: Range) -> Attempt {
        self.require(handle, AccessMask::WRITE_DATA)?;
        self.break_read_caching(handle)?;
        self.refuse_if(self.is_locked(handle, range, Intent::Write), NtStatus::FILE_LOCK_CONFLICT)
    }

    pub fn blocks(&mut self, handle: HandleId) -> &mut Vec<u8> {
        let stream = self.opens[&handle].stream;
        &mut self.tree.stream_mut(stream).blocks
    }
}
