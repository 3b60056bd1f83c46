//! Whether the fence really stops the target: its canary writes to a file, which this host reads from the storage.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use holdfast_admin::drill::{CANARY_DURATION_MAX, CANARY_FILE, CanaryRecord};
use holdfast_admin::pb::drill_step_reply::Outcome;
use holdfast_admin::{AdminClient, pb};
use holdfast_system::input::printable;
use rustix::fs::{Advice, fadvise};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the canary's writes may take to become visible on this host.
const FIRST_WRITES_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the file must stay unchanged after the proof. The canary writes many times in that period.
const QUIET_PERIOD: Duration = Duration::from_secs(3);

/// A canary that was seen to write.
pub struct FenceTest {
    node: u64,
    file: PathBuf,
    /// The canary stops by itself no earlier than this, so a later silence proves nothing.
    expires_at: Instant,
}

impl FenceTest {
    /// Has `node` write for `duration` in `directory`, which is that of `share`.
    pub async fn start(
        admin: &mut AdminClient,
        node: u64,
        share: &str,
        directory: &Path,
        duration: Duration,
    ) -> anyhow::Result<FenceTest> {
        let expires_at = Instant::now() + duration.min(CANARY_DURATION_MAX);
        let request =
            pb::StartCanaryRequest { node, share: share.to_owned(), seconds: duration.as_secs() };
        let reply = admin.start_canary(request).await?;
        match reply.outcome() {
            Outcome::Done => {}
            Outcome::Failed | Outcome::Unknown => {
                bail!("node {node} cannot begin the test of the fence: {}", printable(&reply.why))
            }
        }
        let test = FenceTest { node, file: directory.join(CANARY_FILE), expires_at };
        if !test.sees_writes_within(FIRST_WRITES_TIMEOUT).await? {
            bail!(
                "this host does not see what node {node} writes to {}. Test the storage with `holdfast doctor`",
                test.file.display()
            );
        }
        Ok(test)
    }

    /// Fails if the node still writes. Must be called as soon as the cluster has the proof.
    pub async fn ensure_stopped(&self) -> anyhow::Result<()> {
        let node = self.node;
        if self.sees_writes_within(QUIET_PERIOD).await? {
            bail!(
                "the fence has reported success, but node {node} has written to the storage after that. The fence does \
                 nothing, acts on another host, or returns too early. Repair it now: in a real failure, files would be \
                 destroyed"
            );
        }
        if Instant::now() >= self.expires_at {
            bail!("the fence took so long that node {node} may have stopped writing by itself");
        }
        println!("Node {node} has stopped writing to the storage");
        Ok(())
    }

    /// Ends the canary if the fence has not, so that the node can restart.
    pub async fn stop(self) -> anyhow::Result<()> {
        let file = self.file.clone();
        let removed = spawn_blocking(move || std::fs::remove_file(file)).await?;
        removed.with_context(|| format!("cannot remove {}", self.file.display()))
    }

    async fn sees_writes_within(&self, period: Duration) -> anyhow::Result<bool> {
        let first = self.read().await?;
        let deadline = Instant::now() + period;
        loop {
            let is_last_look = Instant::now() >= deadline;
            let record = self.read().await?;
            if record != first || record.is_after_proof {
                return Ok(true);
            }
            if is_last_look {
                return Ok(false);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn read(&self) -> anyhow::Result<CanaryRecord> {
        let file = self.file.clone();
        let content = spawn_blocking(move || read_uncached(&file)).await?;
        let record = content.map_err(|error| error.to_string()).and_then(|content| {
            CanaryRecord::decode(&content).ok_or_else(|| "its content is wrong".to_owned())
        });
        match record {
            Ok(record) => Ok(record),
            Err(reason) => bail!(
                "the fence cannot be tested, because this host cannot read {}: {reason}",
                self.file.display()
            ),
        }
    }
}

/// NFS revalidates a file when it is opened. With ceph-fuse, the kernel keeps the pages of a file that another host writes,
/// so they are dropped first.
fn read_uncached(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    fadvise(&file, 0, None, Advice::DontNeed)?;
    let mut content = Vec::new();
    file.read_to_end(&mut content)?;
    Ok(content)
}
