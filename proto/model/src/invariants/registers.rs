//! Each block is a register. A read returns some write, and never one that an acknowledged write had replaced
//! before the read began. Therefore acknowledged writes survive all faults, and writes of dead nodes never come
//! back. Data cached under a READ lease is never older than another client's acknowledged write whose lease
//! break has been processed.
//!
//! A write that was not acknowledged may take effect, also more than once, until it is settled.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use super::InvariantViolation;

/// How a write ended for its client, however often it was sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteOutcome {
    Acknowledged,
    /// The server refused every attempt. The write never took effect.
    Refused,
    /// The outcome is unknown, but the write cannot take effect any more: its handle was reclaimed or is gone.
    Settled,
}

/// A write of a whole block.
pub struct BlockWrite<Stamp> {
    pub stamp: Stamp,
    pub invoked_at: Duration,
    pub acknowledged_at: Option<Duration>,
    /// Time by which the write has taken effect or never will.
    pub settled_at: Option<Duration>,
    is_refused: bool,
}

/// The writes of each block. Each write has its own stamp. A block that was never written holds the default stamp.
pub struct BlockRegisters<Block, Stamp>(BTreeMap<Block, Vec<BlockWrite<Stamp>>>);

impl<Block, Stamp> Default for BlockRegisters<Block, Stamp> {
    fn default() -> Self {
        BlockRegisters(BTreeMap::new())
    }
}

impl<Block: Clone + Ord + Debug, Stamp: Copy + Eq + Default + Debug> BlockRegisters<Block, Stamp> {
    pub fn writes(&self, block: &Block) -> &[BlockWrite<Stamp>] {
        self.0.get(block).map_or(&[], Vec::as_slice)
    }

    pub fn begin_write(&mut self, at: Duration, block: &Block, stamp: Stamp) {
        self.0.entry(block.clone()).or_default().push(BlockWrite {
            stamp,
            invoked_at: at,
            acknowledged_at: None,
            settled_at: None,
            is_refused: false,
        });
    }

    pub fn end_write(&mut self, at: Duration, block: &Block, stamp: Stamp, outcome: WriteOutcome) {
        let mut writes = self.0.get_mut(block).into_iter().flatten();
        let Some(write) = writes.find(|write| write.stamp == stamp) else { return };
        match outcome {
            WriteOutcome::Acknowledged => write.acknowledged_at = Some(at),
            WriteOutcome::Refused => write.is_refused = true,
            WriteOutcome::Settled => {}
        }
        write.settled_at.get_or_insert(at);
    }

    /// Checks a read that began at `invoked` and returned `stamp`.
    ///
    /// # Errors
    /// No order of the writes explains the stamp.
    pub fn check_read(
        &self,
        block: &Block,
        stamp: Stamp,
        invoked: Duration,
    ) -> Result<(), InvariantViolation> {
        let violation =
            |reason: &str| Err(InvariantViolation(format!("{block:?} held {stamp:?}, {reason}")));
        let writes = self.writes(block);
        // Time at which the value that was read was in place at the latest.
        let effective_by = match writes.iter().find(|write| write.stamp == stamp) {
            _ if stamp == Stamp::default() => Duration::ZERO,
            None => return violation("which nobody wrote"),
            Some(BlockWrite { is_refused: true, .. }) => {
                return violation("a write that was refused");
            }
            // Until a write is settled, its client may send it again.
            Some(BlockWrite { settled_at: None, .. }) => return Ok(()),
            Some(BlockWrite { settled_at: Some(settled_at), .. }) => *settled_at,
        };
        let newer = writes.iter().find(|write| {
            write.invoked_at > effective_by && write.acknowledged_at.is_some_and(|at| at < invoked)
        });
        let Some(newer) = newer else { return Ok(()) };
        violation(&format!(
            "in place at {effective_by:?}, although {:?} was sent at {:?} and acknowledged at {:?}, \
             before the read of {invoked:?}",
            newer.stamp,
            newer.invoked_at,
            newer.acknowledged_at.unwrap_or_default()
        ))
    }
}
