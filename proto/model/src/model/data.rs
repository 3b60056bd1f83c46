//! Reading and changing the content of a stream.

use holdfast_proto::NtStatus;
use holdfast_proto::types::AccessMask;

use super::ServerModel;
use super::locks::RangeAccess;
use super::step::{ModelStep, StepResult, refuse};
use crate::deviation::Deviation;
use crate::event::{HistoryRequestId, ModelResponse, ModelValue};
use crate::operation::{BlockRange, HandleOperation, HistoryHandleId};

impl ServerModel {
    /// The size of the stream of an open. 0 if it is closed.
    pub fn size_in_blocks(&self, handle: HistoryHandleId) -> usize {
        self.opens.get(&handle).map_or(0, |open| self.tree.streams[&open.stream].blocks.len())
    }
}

impl ModelStep<'_> {
    /// [MS-FSA] 2.1.5.3.
    pub fn read(
        &mut self,
        handle: HistoryHandleId,
        range: BlockRange,
    ) -> StepResult<ModelResponse> {
        self.require(handle, AccessMask::READ_DATA)?;
        self.refuse_if(
            self.is_locked(handle, range, RangeAccess::Read),
            NtStatus::FILE_LOCK_CONFLICT,
        )?;
        let blocks = self.blocks(handle);
        if range.start() >= blocks.len() {
            return refuse(NtStatus::END_OF_FILE);
        }
        Ok(ModelResponse::Data(blocks[range.start()..range.end().min(blocks.len())].to_vec()))
    }

    /// [MS-FSA] 2.1.5.4.
    pub fn write(
        &mut self,
        id: HistoryRequestId,
        handle: HistoryHandleId,
        range: BlockRange,
        value: u8,
    ) -> StepResult {
        self.prepare_write(id, handle, range)?;
        self.record_unacknowledged(id, handle);
        self.record_write(handle);
        self.update_write_time(id, handle);
        let blocks = self.blocks(handle);
        let extends = range.end() > blocks.len();
        blocks.resize(blocks.len().max(range.end()), 0);
        blocks[range.start()..range.end()].fill(value);
        self.record_modification(handle);
        if extends {
            self.report_modified(handle);
        }
        Ok(())
    }

    /// [MS-FSA] 2.1.5.4, with a negative ByteOffset.
    pub fn append(
        &mut self,
        id: HistoryRequestId,
        handle: HistoryHandleId,
        value: u8,
    ) -> StepResult {
        let offset = self.size_in_blocks(handle) as u16;
        self.write(id, handle, BlockRange { offset, length: 1 }, value)
    }

    /// FSCTL_SET_ZERO_DATA ([MS-FSA] 2.1.5.10.39). The size stays.
    pub fn zero(
        &mut self,
        id: HistoryRequestId,
        handle: HistoryHandleId,
        range: BlockRange,
    ) -> StepResult {
        self.require(handle, AccessMask::WRITE_DATA)?;
        // The section looks at leases and locks only within the size. A server may look at the whole range.
        let size = self.blocks(handle).len();
        let length = size.min(range.end()).saturating_sub(range.start()) as u16;
        match self.either_way() {
            true => self.prepare_write(id, handle, range)?,
            false if length > 0 => {
                self.prepare_write(id, handle, BlockRange { length, ..range })?
            }
            false => {}
        }
        self.record_unacknowledged(id, handle);
        self.record_write(handle);
        self.update_write_time(id, handle);
        let zeroed = self.blocks(handle).iter_mut().take(range.end()).skip(range.start());
        zeroed.for_each(|block| *block = 0);
        Ok(())
    }

    /// [MS-FSA] 2.1.5.15.5. Byte-range locks do not matter.
    pub fn resize(
        &mut self,
        id: HistoryRequestId,
        handle: HistoryHandleId,
        size: usize,
    ) -> StepResult {
        self.require(handle, AccessMask::WRITE_DATA)?;
        let is_unchanged = self.size_in_blocks(handle) == size;
        if !(is_unchanged && self.deviates(Deviation::SameSizeWithoutBreak)) {
            self.break_for_change(id, handle)?;
        }
        self.record_unacknowledged(id, handle);
        if !is_unchanged {
            self.report_modified(handle);
        } else if !self.other_server_may() {
            // The section ends here, before it changes a time.
            return Ok(());
        }
        self.update_write_time(id, handle);
        self.blocks(handle).resize(size, 0);
        let stream = self.opens[&handle].stream;
        self.tree.stream_mut(stream).unflushed.clear();
        self.record_modification(handle);
        Ok(())
    }

    /// [MS-FSA] 2.1.5.15.2.
    pub fn touch(&mut self, handle: HistoryHandleId, time: u8) {
        let file = self.opens[&handle].stream.file;
        if self.tree.files[&file].creation_time != ModelValue::Is(time) {
            self.report_modified(handle);
        }
        self.tree.file_mut(file).creation_time = ModelValue::Is(time);
        if HandleOperation::touches_write_time(time) {
            self.set_write_time(handle, time);
        }
        self.record_modification(handle);
    }

    fn prepare_write(
        &mut self,
        id: HistoryRequestId,
        handle: HistoryHandleId,
        range: BlockRange,
    ) -> StepResult {
        self.require(handle, AccessMask::WRITE_DATA)?;
        self.break_for_change(id, handle)?;
        self.refuse_if(
            self.is_locked(handle, range, RangeAccess::Write),
            NtStatus::FILE_LOCK_CONFLICT,
        )
    }

    pub fn blocks(&mut self, handle: HistoryHandleId) -> &mut Vec<u8> {
        let stream = self.opens[&handle].stream;
        &mut self.tree.stream_mut(stream).blocks
    }
}
