//! Memory for reads and for direct writes, with a pool of the large buffers.
//!
//! New memory has to be zeroed before a read can overwrite it. A reused buffer does not.

use std::ops::Range;

use bytes::Bytes;
use parking_lot::Mutex;

/// Alignment of the memory for direct I/O.
pub(super) const MEMORY_ALIGNMENT: usize = 4096;
/// Shorter buffers get new memory.
const POOLED_LEN_MIN: usize = 64 << 10;
/// Maximum total size of the idle buffers.
const POOLED_BYTES_MAX: usize = 32 << 20;

static BUFFER_POOL: Mutex<BufferPool> = Mutex::new(BufferPool { buffers: Vec::new(), bytes: 0 });

struct BufferPool {
    buffers: Vec<Vec<u8>>,
    /// Size of all buffers.
    bytes: usize,
}

/// Memory for one read or write. It keeps its address when the value is moved.
pub(super) struct IoBuffer {
    /// Outside `content`, this may have data of earlier requests.
    memory: Vec<u8>,
    content: Range<usize>,
}

impl IoBuffer {
    /// A buffer of `len` bytes, whose content is unknown.
    pub(super) fn new(len: usize) -> IoBuffer {
        match len < POOLED_LEN_MIN {
            true => IoBuffer { memory: vec![0; len], content: 0..len },
            false => IoBuffer::aligned(len),
        }
    }

    /// Like [`IoBuffer::new`], at a multiple of [`MEMORY_ALIGNMENT`].
    pub(super) fn aligned(len: usize) -> IoBuffer {
        let memory = match len < POOLED_LEN_MIN {
            true => vec![0; len + MEMORY_ALIGNMENT],
            false => take_from_pool(len.next_power_of_two() + MEMORY_ALIGNMENT),
        };
        let start = memory.as_ptr().addr().wrapping_neg() % MEMORY_ALIGNMENT;
        IoBuffer { memory, content: start..start + len }
    }

    /// The memory to read into.
    pub(super) fn as_mut_slice(&mut self) -> &mut [u8] {
        &mut self.memory[self.content.clone()]
    }

    /// The first `filled` bytes. A large buffer returns to the pool when the last reference is dropped.
    pub(super) fn into_bytes(mut self, filled: usize) -> Bytes {
        self.content.end = self.content.start + filled;
        match self.is_pooled() {
            true => Bytes::from_owner(self),
            false => Bytes::from(std::mem::take(&mut self.memory)).slice(self.content.clone()),
        }
    }

    fn is_pooled(&self) -> bool {
        self.memory.len() >= POOLED_LEN_MIN + MEMORY_ALIGNMENT
    }
}

fn take_from_pool(size: usize) -> Vec<u8> {
    let mut pool = BUFFER_POOL.lock();
    let reused = pool.buffers.iter().rposition(|buffer| buffer.len() == size);
    let reused = reused.map(|at| pool.buffers.swap_remove(at));
    pool.bytes -= reused.as_ref().map_or(0, Vec::len);
    drop(pool);
    reused.unwrap_or_else(|| vec![0; size])
}

impl AsRef<[u8]> for IoBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.memory[self.content.clone()]
    }
}

impl Drop for IoBuffer {
    fn drop(&mut self) {
        if !self.is_pooled() {
            return;
        }
        let size = self.memory.len();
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

    const LENGTHS: [usize; 5] =
        [10, POOLED_LEN_MIN - 1, POOLED_LEN_MIN, POOLED_LEN_MIN + 1, 3 * POOLED_LEN_MIN];

    #[test]
    fn a_reused_buffer_shows_nothing_of_earlier_reads() {
        for (len, allocate) in LENGTHS.into_iter().flat_map(|len| {
            [IoBuffer::new, IoBuffer::aligned].map(|allocate: fn(usize) -> _| (len, allocate))
        }) {
            let mut first = allocate(len);
            assert_eq!(first.as_mut_slice().len(), len);
            first.as_mut_slice().fill(1);
            assert_eq!(first.into_bytes(len), vec![1; len]);
            let mut second = allocate(len);
            second.as_mut_slice()[..5].fill(2);
            assert_eq!(second.into_bytes(5), vec![2; 5]);
        }
        assert!(BUFFER_POOL.lock().bytes <= POOLED_BYTES_MAX);
    }

    #[test]
    fn an_aligned_buffer_begins_with_a_page() {
        for len in LENGTHS {
            assert_eq!(IoBuffer::aligned(len).as_ref().as_ptr().addr() % MEMORY_ALIGNMENT, 0);
        }
    }
}
