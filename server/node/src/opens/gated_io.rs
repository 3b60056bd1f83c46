//! Enters the gate for an operation, and breaks leases first where that is necessary.

use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::{BrokenLease, Outcome};

use crate::caching::{barrier, break_wait};
use crate::gate::{GateError, IoKind};
use crate::opens::file_access::{self, FileAccessError, FileGuard};
use crate::request::submit::{FinalOutcome, submit_and_wait};
use crate::request::{RequestContext, RequestFailure};
use crate::session::LocalOpen;

/// Leases that an operation has broken. Their clients have to be notified before its response is
/// sent.
#[derive(Debug, Default)]
#[must_use = "the clients have to be notified before the response is sent"]
pub struct PendingBreaks {
    /// The broken leases, each group with the log index that their notifiers must have applied.
    by_log_index: Vec<(u64, Vec<BrokenLease>)>,
}

impl PendingBreaks {
    /// Waits until every client was notified, or cannot be.
    pub async fn wait_until_breaks_sent(self, ctx: &RequestContext) {
        for (index, leases) in self.by_log_index {
            break_wait::wait_until_breaks_sent(&ctx.node, index, &leases).await;
        }
    }
}

/// Lets `io` pass the gate. Leases under which other clients may have cached what it changes are broken
/// before.
pub async fn begin_io<'a>(
    ctx: &'a RequestContext,
    open: &'a LocalOpen,
    io: &IoKind,
) -> Result<(FileGuard<'a>, PendingBreaks), RequestFailure> {
    let mut pending_breaks = PendingBreaks::default();
    let mut has_read_index = false;
    loop {
        let has_broken_leases = !pending_breaks.by_log_index.is_empty();
        let entered = match has_broken_leases {
            true => file_access::enter_after_break(&ctx.node, open, io).await,
            false => file_access::enter(&ctx.node, open, io).await,
        };
        match entered {
            Ok(file) => {
                if has_broken_leases {
                    // Other clients may have got leases, and lost them, since the last entry.
                    let leases = ctx
                        .node
                        .cluster
                        .state()
                        .pending_break_notifications(open.file, open.open_ref.open);
                    pending_breaks.by_log_index.push((ctx.node.cluster.applied_index(), leases));
                }
                return Ok((file, pending_breaks));
            }
            Err(FileAccessError::Gate(GateError::MustBreak)) => {
                let command = match io {
                    IoKind::ChangeSecurity => Command::BreakHandles { open: open.open_ref },
                    _ => Command::BreakForIo { open: open.open_ref },
                };
                match submit_and_wait(&ctx.node, &ctx.pending, command).await? {
                    FinalOutcome::Refused(refusal) => return Err(refusal.into()),
                    FinalOutcome::Decided(Outcome::LeasesBroken { index, leases }) => {
                        pending_breaks.by_log_index.push((index, leases));
                    }
                    // The command had to wait. The leases are broken now.
                    FinalOutcome::Decided(_) => {}
                }
            }
            Err(FileAccessError::Gate(GateError::Locked)) if !has_read_index => {
                // A lock conflict counts only once the replica has applied every unlock whose
                // response was sent.
                ctx.node.cluster.read_index().await?;
                has_read_index = true;
            }
            Err(FileAccessError::Gate(GateError::Locked)) => {
                Box::pin(barrier::wait_before_refusal(ctx, open.file)).await?;
                return Err(GateError::Locked.into());
            }
            Err(error) => return Err(error.into()),
        }
    }
}
