//! A writer that only a fence stops.
//!
//! A node that learns of its fence stops using the storage and ends itself, whether the fence works or not. The node that a
//! real fence is for learns nothing. The canary stands in for it: it ignores the node lease, keeps the process alive, and
//! writes to a file of the drill. It is a thread of the node's process, because ending that process is a valid fence.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_cluster::task;
use holdfast_node::Node;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The name of the file in the directory of the drill's share. The canary stops when the file is removed.
pub const CANARY_FILE: &str = "canary";
/// The longest time for which a canary writes.
pub const CANARY_DURATION_MAX: Duration = Duration::from_secs(3_600);
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
/// How long the write after the proof may take. A fence may make it hang, which must not keep the node from restarting.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// The content of the canary's file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CanaryRecord {
    pub writes: u64,
    /// The write began after the log had recorded the proof of the fence.
    pub is_after_proof: bool,
}

impl CanaryRecord {
    fn encode(self) -> Vec<u8> {
        [&self.writes.to_le_bytes()[..], &[u8::from(self.is_after_proof)]].concat()
    }

    /// None until the first write is complete.
    pub fn decode(content: &[u8]) -> Option<CanaryRecord> {
        let (writes, &[flag]) = content.split_first_chunk()? else { return None };
        Some(CanaryRecord { writes: u64::from_le_bytes(*writes), is_after_proof: flag != 0 })
    }
}

/// The canary of one node, which is idle outside a drill.
#[derive(Default)]
pub struct FenceCanary {
    /// When the canary stops, in milliseconds of the boot clock. 0 while it has no thread.
    deadline_millis: AtomicU64,
}

impl FenceCanary {
    /// True while the process must not end itself because it was fenced. `now` is on the boot clock.
    pub fn is_active(&self, now: Duration) -> bool {
        millis(now) < self.deadline_millis.load(Ordering::Acquire)
    }

    /// Creates the file, and returns after the first write. The error is for administrators.
    pub(super) async fn start(
        self: &Arc<Self>,
        node: &Arc<Node>,
        path: PathBuf,
        duration: Duration,
    ) -> Result<(), String> {
        let duration = duration.min(CANARY_DURATION_MAX);
        let deadline = millis(node.clock.boot() + duration);
        self.deadline_millis
            .compare_exchange(0, deadline, Ordering::AcqRel, Ordering::Acquire)
            .map_err(|_| "it still takes part in another drill")?;
        let (started, first_write) = oneshot::channel();
        let write = {
            let canary = Arc::clone(self);
            let node = Arc::clone(node);
            move || canary.run(&node, &path, started)
        };
        if let Err(error) = std::thread::Builder::new().name("canary".to_owned()).spawn(write) {
            self.deadline_millis.store(0, Ordering::Release);
            return Err(error.to_string());
        }
        task::spawn(Arc::clone(self).limit_last_write(Arc::clone(node), duration));
        first_write.await.map_err(|_| "its thread has failed")?
    }

    async fn limit_last_write(self: Arc<Self>, node: Arc<Node>, duration: Duration) {
        let incarnation = node.cluster.incarnation();
        let ended = node.cluster.wait_for_state(|state| state.has_ended(incarnation));
        if timeout(duration, ended).await.is_ok() {
            let deadline = millis(node.clock.boot() + LAST_WRITE_TIMEOUT);
            self.deadline_millis.fetch_min(deadline, Ordering::AcqRel);
        }
    }

    fn run(&self, node: &Node, path: &Path, started: oneshot::Sender<Result<(), String>>) {
        let created = OpenOptions::new().write(true).create_new(true).open(path);
        let first = CanaryRecord { writes: 0, is_after_proof: false };
        let file = created.and_then(|file| write_record(&file, first).map(|()| file));
        let result =
            file.as_ref().map(drop).map_err(|error| format!("{}: {error}", path.display()));
        if let (Ok(()), Ok(file)) = (started.send(result), file) {
            tracing::warn!("a drill has begun: this node keeps writing until its fence stops it");
            if let Err(error) = self.keep_writing(node, path, &file) {
                tracing::warn!(%error, "the drill's canary cannot write any more");
            }
        }
        self.deadline_millis.store(0, Ordering::Release);
    }

    #[allow(clippy::disallowed_methods, reason = "the canary has a thread of its own")]
    fn keep_writing(&self, node: &Node, path: &Path, file: &File) -> io::Result<()> {
        let incarnation = node.cluster.incarnation();
        let mut record = CanaryRecord { writes: 0, is_after_proof: false };
        while !record.is_after_proof && self.is_active(node.clock.boot()) && path.try_exists()? {
            std::thread::sleep(WRITE_INTERVAL);
            record.writes += 1;
            record.is_after_proof = node.cluster.state().has_ended(incarnation);
            write_record(file, record)?;
        }
        Ok(())
    }
}

fn write_record(file: &File, record: CanaryRecord) -> io::Result<()> {
    file.write_all_at(&record.encode(), 0)?;
    file.sync_data()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
