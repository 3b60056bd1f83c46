//! The storage operations of one process of a node, and whether more are accepted.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use rustix::io::Errno;
use tokio::time::Instant;

use super::operation::StorageOperation;

/// Outcome of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OperationOutcome {
    /// The operation was carried out, even if the storage returned an error.
    Done,
    /// The process had been cut off when the operation arrived.
    Refused,
}

/// A recorded operation.
#[derive(Clone, Copy, Debug)]
pub struct RecordedOperation {
    /// When the operation reached the storage. For one that was held, when it was released.
    pub started_at: Instant,
    pub ended_at: Instant,
    pub operation: &'static str,
    /// True if the operation alters the storage or syncs it.
    pub changes: bool,
    pub outcome: OperationOutcome,
}

/// When a process was cut off, and the incarnation that the fence command named.
#[derive(Clone, Copy, Debug)]
pub struct CutOffRecord {
    pub at: Instant,
    pub incarnation: u64,
}

/// One process of a node.
pub struct ProcessIo {
    pub node: u64,
    /// None until the process runs.
    pid: Mutex<Option<u32>>,
    /// Each operation holds this lock for reading while it is carried out. Therefore none is in flight once a
    /// cut holds it for writing.
    cut: RwLock<Option<CutOffRecord>>,
    operations: Mutex<Vec<RecordedOperation>>,
    /// Number of changes and syncs that the process requested, and how many are carried out at most.
    changes: AtomicU64,
    changes_max: AtomicU64,
}

/// Blocks all operations of a process.
pub struct FreezeGuard<'a>(RwLockWriteGuard<'a, Option<CutOffRecord>>);

impl FreezeGuard<'_> {
    /// Cuts the process off. Its waiting operations are refused. The incarnation is 0, because no fence command
    /// named one.
    pub fn cut_off(mut self) {
        self.0.get_or_insert_with(|| CutOffRecord { at: Instant::now(), incarnation: 0 });
    }
}

impl ProcessIo {
    pub fn new(node: u64) -> ProcessIo {
        let pid = Mutex::default();
        let cut = RwLock::default();
        let operations = Mutex::default();
        let changes = AtomicU64::new(0);
        let changes_max = AtomicU64::new(u64::MAX);
        ProcessIo { node, pid, cut, operations, changes, changes_max }
    }

    pub fn pid(&self) -> Option<u32> {
        *self.pid.lock()
    }

    pub fn set_pid(&self, pid: u32) {
        *self.pid.lock() = Some(pid);
    }

    pub fn cut(&self) -> Option<CutOffRecord> {
        *self.cut.read()
    }

    /// Cuts the process off. When this returns, none of its operations is in flight, and none will be carried out
    /// any more. Only the first cut counts.
    pub fn cut_off(&self, incarnation: u64) -> CutOffRecord {
        *self.cut.write().get_or_insert_with(|| CutOffRecord { at: Instant::now(), incarnation })
    }

    /// Limits the number of changes and syncs that are carried out. From the next one on, every operation is
    /// refused.
    pub fn limit_changes(&self, changes: u64) {
        self.changes_max.store(changes, Ordering::SeqCst);
    }

    /// Number of changes and syncs that the process requested.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::SeqCst)
    }

    /// True once more changes were requested than may be carried out.
    pub fn exceeded_change_limit(&self) -> bool {
        self.changes() > self.changes_max.load(Ordering::SeqCst)
    }

    /// Waits for the operations in flight, and blocks others as long as the returned value exists.
    pub fn freeze(&self) -> FreezeGuard<'_> {
        FreezeGuard(self.cut.write())
    }

    /// Carries an operation out, unless the process was cut off.
    pub fn admit<T>(
        &self,
        operation: StorageOperation,
        perform: impl FnOnce() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let cut = self.cut.read();
        let started_at = Instant::now();
        let changes = operation.changes_storage();
        let operation = operation.name();
        self.changes.fetch_add(u64::from(changes), Ordering::SeqCst);
        let (result, outcome) = match cut.is_some() || self.exceeded_change_limit() {
            false => (perform(), OperationOutcome::Done),
            true => (Err(Errno::IO), OperationOutcome::Refused),
        };
        let recorded =
            RecordedOperation { started_at, ended_at: Instant::now(), operation, changes, outcome };
        self.operations.lock().push(recorded);
        result
    }

    /// Calls `inspect` with all operations recorded so far.
    pub fn with_operations<T>(&self, inspect: impl FnOnce(&[RecordedOperation]) -> T) -> T {
        inspect(&self.operations.lock())
    }

    /// All operations as text, one per line, with their times since `started_at`.
    pub fn operations_text(&self, started_at: Instant) -> String {
        let since = |at: Instant| at.saturating_duration_since(started_at).as_secs_f64();
        let node = self.node;
        let pid = self.pid().unwrap_or(0);
        let mut text = format!("storage operations of node {node}, process {pid}");
        if let Some(CutOffRecord { at, incarnation }) = self.cut() {
            text += &format!(", incarnation {incarnation}, cut off at {:.6}", since(at));
        }
        text.push('\n');
        for recorded in self.operations.lock().iter() {
            let started_at = since(recorded.started_at);
            let ended = since(recorded.ended_at);
            // Writing to a string cannot fail.
            let _ = writeln!(
                text,
                "{started_at:10.6} {ended:10.6} {} {:?}",
                recorded.operation, recorded.outcome
            );
        }
        text
    }

    /// Discards operations that ended before `at`, so that memory does not grow with the number of rounds.
    pub fn forget_before(&self, at: Instant) {
        self.operations.lock().retain(|recorded| recorded.ended_at >= at);
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn no_operation_is_carried_out_after_fencing() {
        let process_io = ProcessIo::new(2);
        let mut done = 0;
        let mut write = || {
            process_io.admit(StorageOperation::Write, || {
                done += 1;
                Ok(())
            })
        };
        assert_eq!(write(), Ok(()));
        let cut = process_io.cut_off(7);
        assert_eq!(write(), Err(Errno::IO));
        assert_eq!(process_io.cut_off(8).incarnation, 7, "it was cut off once");
        assert_eq!(done, 1);
        process_io.with_operations(|recorded| {
            let outcomes: Vec<OperationOutcome> =
                recorded.iter().map(|recorded| recorded.outcome).collect();
            assert_eq!(outcomes, [OperationOutcome::Done, OperationOutcome::Refused]);
            assert!(recorded[0].changes && recorded[0].ended_at <= cut.at);
        });
        let text = process_io.operations_text(cut.at);
        assert!(
            text.contains("incarnation 7, cut off at 0.000000") && text.contains("write Refused")
        );
        process_io.forget_before(cut.at);
        assert_eq!(process_io.with_operations(<[RecordedOperation]>::len), 1);
    }

    #[test]
    fn a_life_can_end_after_a_number_of_changes() {
        let process_io = ProcessIo::new(1);
        process_io.limit_changes(2);
        let operations = [
            StorageOperation::Write,
            StorageOperation::Read,
            StorageOperation::Fsync,
            StorageOperation::Read,
            StorageOperation::Write,
            StorageOperation::Read,
        ];
        let done = operations.map(|operation| process_io.admit(operation, || Ok(())).is_ok());
        assert_eq!(done, [true, true, true, true, false, false]);
        assert!(process_io.exceeded_change_limit() && process_io.changes() == 3);
    }
}
