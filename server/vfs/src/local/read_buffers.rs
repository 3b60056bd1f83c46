//! Buffers of large reads, which are used again.
//!
//! New memory is filled with zeros before a read can overwrite it. A buffer that was used before need not be.

use bytes::Bytes;
use parking_lot::Mutex;

/// Shorter reads get new memory.
const SHORTEST: usize = 64 << 10;
/// How much memory is kept while nothing uses it.
const KEPT_MAX: usize = 32 << 20;

static FREE: Mutex<Free> = Mutex::new(Free { buffers: Vec::new(), bytes: 0 });

struct Free {
    buffers: Vec<Vec<u8>>,
    /// Size of all buffers.
    bytes: usize,
}

/// Memory for one read.
pub(super) struct ReadBuffer {
    /// May be longer than the read, and end with data of an earlier one.
    memory: Vec<u8>,
    len: usize,
}

impl ReadBuffer {
    /// A buffer of `len` bytes, whose content is unknown.
    pub(super) fn new(len: usize) -> ReadBuffer {
        if len < SHORTEST {
            return ReadBuffer { memory: vec![0; len], len };
        }
        let size = len.next_power_of_two();
        let mut free = FREE.lock();
        let kept = free.buffers.iter().rposition(|buffer| buffer.len() == size);
        let kept = kept.map(|at| free.buffers.swap_remove(at));
        free.bytes -= kept.as_ref().map_or(0, Vec::len);
        drop(free);
        ReadBuffer { memory: kept.unwrap_or_else(|| vec![0; size]), len }
    }

    /// The memory to read into.
    pub(super) fn space(&mut self) -> &mut [u8] {
        &mut self.memory[..self.len]
    }

    /// The first `filled` bytes. The memory is used again when nothing refers to them any more.
    pub(super) fn into_bytes(mut self, filled: usize) -> Bytes {
        self.len = filled;
        if self.memory.len() >= SHORTEST {
            return Bytes::from_owner(self);
        }
        let mut memory = std::mem::take(&mut self.memory);
        memory.truncate(filled);
        Bytes::from(memory)
    }
}

impl AsRef<[u8]> for ReadBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.memory[..self.len]
    }
}

impl Drop for ReadBuffer {
    fn drop(&mut self) {
        let size = self.memory.len();
        if size < SHORTEST {
            return;
        }
        let mut free = FREE.lock();
        if free.bytes + size <= KEPT_MAX {
            free.bytes += size;
            free.buffers.push(std::mem::take(&mut self.memory));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reused_buffer_shows_nothing_of_earlier_reads() {
        for len in [10, SHORTEST, SHORTEST + 1, 3 * SHORTEST] {
            let mut first = ReadBuffer::new(len);
            assert_eq!(first.space().len(), len);
            first.space().fill(1);
            assert_eq!(first.into_bytes(len), vec![1; len]);
            let mut second = ReadBuffer::new(len);
            second.space()[..5].fill(2);
            assert_eq!(second.into_bytes(5), vec![2; 5]);
        }
        assert!(FREE.lock().bytes <= KEPT_MAX);
    }
}
