//! What a copy of the volume contains, block by block.
//!
//! Each write of a client has a block of its own, and the files of generation and progress have one each. A resynchronization that trusts a wrong
//! bitmap therefore leaves a mixture, as it does on a real disk.

use holdfast_device::GenerationStamp;

/// A set of blocks: a bitmap of DRBD, or the writes that a copy has.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Blocks([u128; 8]);

impl Blocks {
    pub const ALL: Blocks = Blocks([u128::MAX; 8]);

    pub fn insert(&mut self, block: usize) {
        self.0[block / 128] |= 1 << (block % 128);
    }

    fn contains(&self, block: usize) -> bool {
        self.0[block / 128] & 1 << (block % 128) != 0
    }

    pub fn union(self, other: Blocks) -> Blocks {
        Blocks(std::array::from_fn(|at| self.0[at] | other.0[at]))
    }

    pub fn without(self, other: Blocks) -> Blocks {
        Blocks(std::array::from_fn(|at| self.0[at] & !other.0[at]))
    }

    pub fn count(self) -> u32 {
        self.0.iter().map(|word| word.count_ones()).sum()
    }
}

const JOURNAL_BLOCK: usize = 0;
const STAMP_BLOCK: usize = 1;
const PROGRESS_BLOCK: usize = 2;
const FIRST_CLIENT_BLOCK: usize = 3;
pub const PROGRESS_OFFSET: u64 = PROGRESS_BLOCK as u64 * 4096;

/// One synchronous write through a mount.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Write {
    /// Changes nothing that clients see: a mount, a sync or a probe.
    Journal,
    Stamp(GenerationStamp),
    Progress(u64),
    /// The writes of clients are numbered from 0.
    Client(usize),
}

impl Write {
    pub fn block(self) -> usize {
        match self {
            Write::Journal => JOURNAL_BLOCK,
            Write::Stamp(_) => STAMP_BLOCK,
            Write::Progress(_) => PROGRESS_BLOCK,
            Write::Client(number) => FIRST_CLIENT_BLOCK + number,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Content {
    /// The blocks that have been written since the file system was made.
    pub written: Blocks,
    pub stamp: Option<GenerationStamp>,
    pub progress: u64,
}

impl Content {
    pub fn formatted() -> Content {
        let mut content = Content::default();
        content.apply(Write::Journal);
        content
    }

    pub fn has_file_system(&self) -> bool {
        self.written.contains(JOURNAL_BLOCK)
    }

    pub fn apply(&mut self, write: Write) {
        self.written.insert(write.block());
        match write {
            Write::Stamp(stamp) => self.stamp = Some(stamp),
            Write::Progress(counter) => self.progress = counter,
            Write::Journal | Write::Client(_) => {}
        }
    }

    pub fn copy_blocks(&mut self, source: &Content, blocks: Blocks) {
        let copied = source.written.without(Blocks::ALL.without(blocks));
        self.written = self.written.without(blocks).union(copied);
        if blocks.contains(STAMP_BLOCK) {
            self.stamp = source.stamp;
        }
        if blocks.contains(PROGRESS_BLOCK) {
            self.progress = source.progress;
        }
    }

    /// How many of `writes` this copy lacks.
    pub fn count_missing(&self, writes: Blocks) -> u32 {
        writes.without(self.written).count()
    }
}
