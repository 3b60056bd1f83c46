//! Sends this node's change reports to the leader, and accepts reports as the leader (`raft::change_reports`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_proto::types::FileKey;
use openraft::ReadPolicy;
use tokio::time::{Instant, sleep, timeout};

use super::proposer::ProposalResult;
use super::submitter::{CommandSubmitter, LeaderReply};
use crate::change::{ChangeReport, DirectoryChange, ForwardedChange};
use crate::command::{Command, IntentId, NodeIncarnation};
use crate::handle::SubmitError;
use crate::raft::change_reports::ReportBuffer;
use crate::raft::network::{FrameBody, MAX_APPEND_ENTRIES, MAX_COMMAND_BYTES, MAX_PACKET_BYTES};
use crate::state::CommandEntry;
use crate::{encoding, sometimes, task};

/// How long the leader's reply is awaited before a report is sent again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a report that no leader has accepted, and after an entry that was not committed.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// More than any report has, because its changes are few and their locations are limited.
const REPORT_BYTES_MAX: usize = 192 * 1024;

const _: () = assert!(
    (MAX_COMMAND_BYTES + ReportBuffer::BYTES_MAX + REPORT_BYTES_MAX)
        * (MAX_APPEND_ENTRIES as usize)
        < MAX_PACKET_BYTES
);

impl CommandSubmitter {
    /// Queues changes, and waits until the leader has accepted them. `watched_here`: see [`ChangeReport::watched_by_sender`].
    ///
    /// # Errors
    /// No leader has accepted them within `limit`, or this incarnation has ended.
    pub async fn forward_changes(
        self: &Arc<Self>,
        changes: impl IntoIterator<Item = ForwardedChange>,
        watched_here: BTreeSet<FileKey>,
        limit: Duration,
    ) -> Result<(), SubmitError> {
        for change in changes {
            self.replica.outbox.push(change, watched_here.clone());
        }
        self.start_forwarding();
        timeout(limit, self.wait_until_forwarded()).await.map_err(|_| SubmitError::Unknown)?
    }

    /// Gives the name of a staged create its place among the changes that watches of trees report. False if only the end of
    /// the create can do that.
    ///
    /// # Errors
    /// As [`Self::forward_changes`].
    pub async fn forward_staged_create(
        self: &Arc<Self>,
        id: IntentId,
        limit: Duration,
    ) -> Result<bool, SubmitError> {
        let state = self.replica.state();
        let Some(intent) = state.intent(id).filter(|it| state.is_in_watched_tree(&it.location))
        else {
            return Ok(true);
        };
        let location = intent.location.clone();
        if !location.fits_delegation() {
            return Ok(false);
        }
        drop(state);
        sometimes!("staged_create_is_forwarded");
        let change = DirectoryChange::Added { location, directory: false };
        let forwarded = ForwardedChange { change, staged_intent: Some(id) };
        self.forward_changes([forwarded], BTreeSet::new(), limit).await?;
        Ok(true)
    }

    /// Starts the task that sends the queued changes, unless it runs or there are none.
    pub fn start_forwarding(self: &Arc<Self>) {
        if self.replica.outbox.claim_sending()
            && let Some(sender) = self.replica.incarnation()
        {
            self.spawn_until_closed(Arc::clone(self).send_reports(sender));
        }
    }

    /// Waits until the leader has accepted the changes that are queued now, so that they precede this node's next entry.
    ///
    /// # Errors
    /// This incarnation has ended.
    pub async fn wait_until_forwarded(&self) -> Result<(), SubmitError> {
        if self.replica.outbox.is_drained() {
            return Ok(());
        }
        tokio::select! {
            biased;
            () = self.replica.outbox.wait_until_accepted() => Ok(()),
            () = self.tasks.closed() => Err(SubmitError::Ended),
            () = self.lease.wait_until_fenced() => Err(SubmitError::Ended),
        }
    }

    /// Spawns outside the node's scope, which would keep a handle for each of the many short tasks that forward changes.
    fn spawn_until_closed(&self, work: impl Future<Output = ()> + Send + 'static) {
        let tasks = Arc::clone(&self.tasks);
        task::spawn(async move {
            tokio::select! {
                biased;
                () = tasks.closed() => {}
                () = work => {}
            }
        });
    }

    async fn send_reports(self: Arc<Self>, sender: NodeIncarnation) {
        let outbox = &self.replica.outbox;
        while let Some(report) = outbox.next_report(sender).await {
            let index = self.send_until_accepted(&report).await;
            if !report.watched_by_sender.is_empty() && self.replica.applied_index() < index {
                self.request_catch_up();
                self.replica.wait_applied(index).await;
            }
            outbox.record_accepted(&report);
        }
    }

    /// Returns what [`Self::accept_report`] has returned on the leader.
    async fn send_until_accepted(self: &Arc<Self>, report: &ChangeReport) -> u64 {
        let bytes = encoding::encode_change_report(report);
        loop {
            let reply = self.call_leader(
                Instant::now() + ATTEMPT_TIMEOUT,
                async |bytes: Bytes| self.accept_report(&bytes).await,
                bytes.clone(),
                FrameBody::ChangeReport(bytes.clone()),
            );
            match reply.await {
                Some(LeaderReply::Local(Some(index))) => return index,
                Some(LeaderReply::Remote(FrameBody::ReadAt(at))) if at.index > 0 => {
                    return at.index;
                }
                _ => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Has the next entry carry an encoded report, if this node leads. Returns an index up to which the log has all earlier
    /// changes of the trees that the sender watches.
    pub async fn accept_report(self: &Arc<Self>, bytes: &[u8]) -> Option<u64> {
        if bytes.len() > REPORT_BYTES_MAX {
            tracing::warn!(bytes = bytes.len(), "refused a report of changes that is too large");
            return None;
        }
        let report = encoding::decode_change_report(bytes)
            .inspect_err(|error| tracing::warn!(%error, "refused a report of changes that cannot be decoded"))
            .ok()?;
        let buffer = &self.replica.report_buffer;
        let term = loop {
            let term = self.raft.as_leader().ok()?.term();
            if buffer.try_add(term, &report, bytes.len()) {
                break term;
            }
            self.flush_reports().await?;
        };
        if buffer.claim_flushing() {
            self.spawn_until_closed(Arc::clone(self).flush_when_due());
        }
        if buffer.has_changes_due_to_sender(&report) {
            sometimes!("watching_holder_needs_the_reports_of_others");
            self.flush_reports().await?;
        }
        // If a quorum still follows this node, the first entry of any later term comes after the changes, and covers their loss.
        let linearizer = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
        let linearizer = linearizer
            .inspect_err(
                |error| tracing::debug!(%error, "cannot confirm that this node still leads"),
            )
            .ok()?;
        let read = linearizer.read_log_id();
        (read.committed_leader_id().term == term).then(|| read.index())
    }

    /// Proposes entries for reports that no other entry carries in time, until the buffer is empty.
    async fn flush_when_due(self: Arc<Self>) {
        while let Some(remaining) = self.replica.report_buffer.time_until_flush() {
            if !remaining.is_zero() {
                sleep(remaining).await;
            } else if self.flush_reports().await.is_none() {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Commits an entry that does nothing but carry the buffered reports. None if that fails.
    async fn flush_reports(&self) -> Option<()> {
        let entry =
            CommandEntry { elapsed_nanos: 0, submit: self.next_id(), command: Command::Tick };
        matches!(self.proposer.propose(entry).await, ProposalResult::Committed(_)).then_some(())
    }
}
