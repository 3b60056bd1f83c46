//! The storage operations of one process of a node, and whether more are accepted.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use rustix::io::Errno;
use tokio::time::Instant;

use super::wire;

/// Outcome of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// The operation was carried out, even if the storage returned an error.
    Done,
    /// The life had been cut off when the operation arrived.
    Refused,
}

/// A recorded operation.
#[derive(Clone, Copy, Debug)]
pub struct Recorded {
    /// When the operation reached the storage. For one that was held, when it was released.
    pub begun: Instant,
    pub ended: Instant,
    pub operation: &'static str,
    /// True if the operation alters the storage or syncs it.
    pub changes: bool,
    pub fate: Fate,
}

/// When a life was cut off, and the incarnation that the fence command named.
#[derive(Clone, Copy, Debug)]
pub struct Cut {
    pub at: Instant,
    pub incarnation: u64,
}

/// One process of a node.
pub struct Life {
    pub node: u64,
    /// None until the process runs.
    pid: Mutex<Option<u32>>,
    /// Each operation holds this lock for reading while it is carried out. Therefore none is under way once a
    /// cut holds it for writing.
    cut: RwLock<Option<Cut>>,
    recorded: Mutex<Vec<Recorded>>,
    /// Number of changes and syncs that the life requested, and how many are carried out at most.
    changes: AtomicU64,
    changes_max: AtomicU64,
}

/// Blocks all operations of a life.
pub struct Frozen<'a>(RwLockWriteGuard<'a, Option<Cut>>);

impl Frozen<'_> {
    /// Cuts the life off. Its waiting operations are refused. The incarnation is 0, because no fence command
    /// named one.
    pub fn end(mut self) {
        self.0.get_or_insert_with(|| Cut { at: Instant::now(), incarnation: 0 });
    }
}

impl Life {
    pub fn new(node: u64) -> Life {
        let pid = Mutex::default();
        let cut = RwLock::default();
        let recorded = Mutex::default();
        let changes = AtomicU64::new(0);
        let changes_max = AtomicU64::new(u64::MAX);
        Life { node, pid, cut, recorded, changes, changes_max }
    }

    pub fn pid(&self) -> Option<u32> {
        *self.pid.lock()
    }

    pub fn set_pid(&self, pid: u32) {
        *self.pid.lock() = Some(pid);
    }

    pub fn cut(&self) -> Option<Cut> {
        *self.cut.read()
    }

    /// Cuts the life off. When this returns, none of its operations is under way, and none will be carried out
    /// any more. Only the first cut counts.
    pub fn cut_off(&self, incarnation: u64) -> Cut {
        *self.cut.write().get_or_insert_with(|| Cut { at: Instant::now(), incarnation })
    }

    /// Limits the number of changes and syncs that are carried out. From the next one on, every operation is
    /// refused.
    pub fn end_after(&self, changes: u64) {
        self.changes_max.store(changes, Ordering::SeqCst);
    }

    /// Number of changes and syncs that the life requested.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::SeqCst)
    }

    /// True once more changes were requested than may be carried out.
    pub fn has_ended(&self) -> bool {
        self.changes() > self.changes_max.load(Ordering::SeqCst)
    }

    /// Waits for the operations under way, and blocks others as long as the returned value exists.
    pub fn freeze(&self) -> Frozen<'_> {
        Frozen(self.cut.write())
    }

    /// Carries an operation out, unless the life was cut off.
    pub fn admit<T>(
        &self,
        opcode: u32,
        act: impl FnOnce() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let cut = self.cut.read();
        let begun = Instant::now();
        let operation = wire::name(opcode);
        let changes = wire::changes(opcode);
        self.changes.fetch_add(u64::from(changes), Ordering::SeqCst);
        let (result, fate) = match cut.is_some() || self.has_ended() {
            false => (act(), Fate::Done),
            true => (Err(Errno::IO), Fate::Refused),
        };
        let recorded = Recorded { begun, ended: Instant::now(), operation, changes, fate };
        self.recorded.lock().push(recorded);
        result
    }

    /// Calls `look` with all operations recorded so far.
    pub fn read<T>(&self, look: impl FnOnce(&[Recorded]) -> T) -> T {
        look(&self.recorded.lock())
    }

    /// All operations as text, one per line, with their times since `begun`.
    pub fn record(&self, begun: Instant) -> String {
        let since = |at: Instant| at.saturating_duration_since(begun).as_secs_f64();
        let node = self.node;
        let pid = self.pid().unwrap_or(0);
        let mut text = format!("storage operations of node {node}, process {pid}");
        if let Some(Cut { at, incarnation }) = self.cut() {
            text += &format!(", incarnation {incarnation}, cut off at {:.6}", since(at));
        }
        text.push('\n');
        for one in self.recorded.lock().iter() {
            let begun = since(one.begun);
            let ended = since(one.ended);
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{begun:10.6} {ended:10.6} {} {:?}", one.operation, one.fate);
        }
        text
    }

    /// Discards operations that ended before `at`, so that memory does not grow with the number of rounds.
    pub fn forget_before(&self, at: Instant) {
        self.recorded.lock().retain(|recorded| recorded.ended >= at);
    }
}

#[cfg(test)]
mod tests {
    use super::super::wire::op;
    use super::*;

    #[test]
    fn no_operation_is_carried_out_after_fencing() {
        let life = Life::new(2);
        let mut done = 0;
        let mut write = || {
            life.admit(op::WRITE, || {
                done += 1;
                Ok(())
            })
        };
        assert_eq!(write(), Ok(()));
        let cut = life.cut_off(7);
        assert_eq!(write(), Err(Errno::IO));
        assert_eq!(life.cut_off(8).incarnation, 7, "it was cut off once");
        assert_eq!(done, 1);
        life.read(|recorded| {
            let fates: Vec<Fate> = recorded.iter().map(|recorded| recorded.fate).collect();
            assert_eq!(fates, [Fate::Done, Fate::Refused]);
            assert!(recorded[0].changes && recorded[0].ended <= cut.at);
        });
        let text = life.record(cut.at);
        assert!(
            text.contains("incarnation 7, cut off at 0.000000") && text.contains("write Refused")
        );
        life.forget_before(cut.at);
        assert_eq!(life.read(<[Recorded]>::len), 1);
    }

    #[test]
    fn a_life_can_end_after_a_number_of_changes() {
        let life = Life::new(1);
        life.end_after(2);
        let operations = [op::WRITE, op::READ, op::FSYNC, op::READ, op::WRITE, op::READ];
        let done = operations.map(|operation| life.admit(operation, || Ok(())).is_ok());
        assert_eq!(done, [true, true, true, true, false, false]);
        assert!(life.has_ended() && life.changes() == 3);
    }
}
