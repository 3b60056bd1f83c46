//! Reads what a history has left in the recycle bin, for the judge.

use holdfast_proto::NtStatus;
use tokio::time::{Instant, sleep};

use super::HistoryPlayer;
use super::transcript::SuspectedViolation;
use super::workspace::{DirectorySession, WorkspaceError};
use crate::event::{HistoryEvent, RecycledFile};
use crate::operation::ModelFileKind;
use crate::path::{ModelPath, fold};

const BIN: &str = ".holdfast-recycle";

impl HistoryPlayer<'_> {
    pub(super) async fn inspect_recycle_bin(&mut self, directory: &str, block_size: u32) {
        if self.is_decided() {
            return;
        }
        let deadline = Instant::now() + self.target.timeouts.history;
        for node in 0.. {
            let read = async {
                read_bin(
                    &DirectorySession::connect(self.target, node, 0).await?,
                    directory,
                    block_size,
                )
                .await
            };
            match read.await {
                Ok(files) => {
                    self.transcript.add_event(HistoryEvent::RecycleBinRead(files));
                    break;
                }
                Err(error) if self.is_transient(&error) && Instant::now() < deadline => {
                    sleep(self.target.timeouts.grace).await
                }
                Err(error) => {
                    return self.transcript.add_anomaly(SuspectedViolation::Protocol(format!(
                        "the recycle bin cannot be read: {error}"
                    )));
                }
            }
        }
        if self.transcript.anomaly().is_some() {
            self.examine_anomaly().await;
        }
    }

    /// True if another attempt may succeed. Histories that run at the same time can use up the descriptors of a node.
    fn is_transient(&self, error: &WorkspaceError) -> bool {
        let is_exhaustion =
            matches!(error, WorkspaceError::Refused(_, NtStatus::INSUFFICIENT_RESOURCES));
        self.expects_failures || self.expects_exhaustion && is_exhaustion
    }
}

async fn read_bin(
    session: &DirectorySession<'_>,
    directory: &str,
    block_size: u32,
) -> Result<Vec<RecycledFile>, WorkspaceError> {
    let mut unvisited = Vec::new();
    for (user, _) in list_if_present(session, BIN).await? {
        for (day, _) in session.list(&format!("{BIN}\\{user}")).await? {
            unvisited.push((format!("{BIN}\\{user}\\{day}\\{directory}"), ModelPath::default()));
        }
    }
    let mut files = Vec::new();
    while let Some((parent, parent_path)) = unvisited.pop() {
        for (name, kind) in list_if_present(session, &parent).await? {
            // A name that was taken has a number after its letter.
            let path = parent_path.join(fold(name.chars().next().unwrap_or_default()));
            let name = format!("{parent}\\{name}");
            match kind {
                ModelFileKind::Directory => unvisited.push((name, path)),
                ModelFileKind::File => files.push(RecycledFile {
                    path,
                    blocks: session.read_blocks(&name, block_size).await?,
                }),
            }
        }
    }
    files.sort();
    Ok(files)
}

async fn list_if_present(
    session: &DirectorySession<'_>,
    path: &str,
) -> Result<Vec<(String, ModelFileKind)>, WorkspaceError> {
    match session.list(path).await {
        Err(WorkspaceError::Refused(
            _,
            NtStatus::OBJECT_NAME_NOT_FOUND | NtStatus::OBJECT_PATH_NOT_FOUND,
        )) => Ok(Vec::new()),
        listed => listed,
    }
}
