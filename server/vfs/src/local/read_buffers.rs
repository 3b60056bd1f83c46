//! A pool of buffers for large reads.
//!
//! New memory has to be zeroed before a read can overwrite it. A reused buffer does not.

use bytes::Bytes;
use parking_lot::Mutex;

/// Shorter reads get new memory.
const POOLED_LEN_MIN: usize = 64 << 10;
/// Maximum total size of the idle buffers.
const POOLED_BYTES_MAX: usize = 32 << 20;

static BUFFER_POOL: Mutex<BufferPool> = Mutex::new(BufferPool { buffers: Vec::new(), bytes: 0 });

struct BufferPool {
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
        if len < POOLED_LEN_MIN {
            return ReadBuffer { memory: vec![0; len], len };
        }
        let size = len.next_power_of_two();
        let mut pool = BUFFER_POOL.lock();
        let reused = pool.buffers.iter().rposition(|buffer| buffer.len() == size);
        let reused = reused.map(|at| pool.buffers.swap_remove(at));
        pool.bytes -= reused.as_ref().map_or(0, Vec::len);
        drop(pool);
        ReadBuffer { memory: reused.unwrap_or_else(|| vec![0; size]), len }
    }

    /// The memory to read into.
    pub(super) fn as_mut_slice(&mut self) -> &mut [u8] {
        &mut self.memory[..self.len]
    }

    /// The first `filled` bytes. A large buffer returns to the pool when the last reference is dropped.
    pub(super) fn into_bytes(mut self, filled: usize) -> Bytes {
        self.len = filled;
        if self.memory.len() >= POOLED_LEN_MIN {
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
        if size < POOLED_LEN_MIN {
            return;
        }
        let mut pool = BUFFER_POOL.lock();
        if pool.bytes + size <= POOLED_BYTES_MAX {
            pool.bytes += size;
            pool.buffers.push(std::mem::take(&mut self.memory));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reused_buffer_shows_nothing_of_earlier_reads() {
        for len in [10, POOLED_LEN_MIN, POOLED_LEN_MIN + 1, 3 * POOLED_LEN_MIN] {
            let mut first = ReadBuffer::new(len);
            assert_eq!(first.as_mut_slice().len(), len);
            first.as_mut_slice().fill(1);
            assert_eq!(first.into_bytes(len), vec![1; len]);
            let mut second = ReadBuffer::new(len);
            second.as_mut_slice()[..5].fill(2);
            assert_eq!(second.into_bytes(5), vec![2; 5]);
        }
        assert!(BUFFER_POOL.lock().bytes <= POOLED_BYTES_MAX);
    }
}
