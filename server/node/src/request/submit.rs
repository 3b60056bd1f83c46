//! Submits commands that may have to wait, and waits for their final outcome.

use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use holdfast_cluster::command::{Command, OpenRef, SubmitId};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use tracing::warn;

use crate::connection::PendingRequest;
use crate::ports::SubmitError;
use crate::request::{RequestContext, RequestFailure};
use crate::{Node, limits};

/// Pause before a command is submitted again.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Final outcome of a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FinalOutcome {
    Refused(CommandRefusal),
    /// Anything but a refusal or a wait.
    Decided(Outcome),
}

/// Submits a command and waits until it is settled. If the client cancels or disconnects, the wait
/// is cancelled through the log, so that the outcome is always the cluster's.
pub async fn submit_and_wait(
    node: &Node,
    pending: &PendingRequest,
    command: Command,
) -> Result<FinalOutcome, RequestFailure> {
    submit_and_wait_unless(node, pending, command, pending.cancelled()).await
}

/// Like [`submit_and_wait`], for a CREATE that makes an open. A CREATE that the client can send
/// again outlives its connection. If the client repeats it over another connection of the session,
/// it learns that the first one is in progress, and finds its open later.
pub async fn submit_create_and_wait(
    ctx: &RequestContext,
    command: Command,
    is_replayable: bool,
) -> Result<FinalOutcome, RequestFailure> {
    let abandoned = async {
        ctx.pending.cancelled().await;
        if is_replayable && ctx.connection.is_closed() && ctx.session.connection().is_some() {
            ctx.session.wait_ended().await;
        }
    };
    submit_and_wait_unless(&ctx.node, &ctx.pending, command, abandoned).await
}

async fn submit_and_wait_unless(
    node: &Node,
    pending: &PendingRequest,
    command: Command,
    abandoned: impl Future<Output = ()>,
) -> Result<FinalOutcome, RequestFailure> {
    let outcome = match node.cluster.submit(command).await? {
        Outcome::Waiting(wait) => {
            if let Some(place) = pending.take_former_place() {
                node.cluster.submit(Command::ResumeWait { wait, place }).await?;
            }
            let abandoned = async {
                let announcement = announce_unless_short(node, pending, wait);
                // The announcement is dropped if the request is abandoned first.
                if let Either::Left(((), abandoned)) =
                    select(pin!(announcement), pin!(abandoned)).await
                {
                    abandoned.await;
                }
            };
            let settled = node.cluster.wait_settled(wait);
            match select(settled, Box::pin(abandoned)).await {
                Either::Left((outcome, _)) => outcome?,
                Either::Right(((), settled)) => {
                    pending.set_former_place(node.cluster.state().wait_number(wait));
                    node.cluster.submit(Command::CancelWait { wait }).await?;
                    settled.await?
                }
            }
        }
        outcome => outcome,
    };
    Ok(match outcome {
        Outcome::Refused(refusal) => FinalOutcome::Refused(refusal),
        outcome => FinalOutcome::Decided(outcome),
    })
}

/// Lets the request get its interim response: at once if it waits for a client, and otherwise only if the wait lasts. Most
/// waits for the server's own steps are over in milliseconds, and an interim response takes a compound apart.
async fn announce_unless_short(node: &Node, pending: &PendingRequest, wait: SubmitId) {
    if !node.cluster.state().waits_for_client(wait) {
        tokio::time::sleep(limits::OWN_WAIT_INTERIM_AFTER).await;
    }
    pending.announce_wait();
}

/// Records in the log that the client has used an open, if this node serves the open and that is
/// so.
pub async fn record_use_if_used(node: &Node, open: OpenRef) -> Result<(), RequestFailure> {
    let state = node.cluster.state();
    let unused = state.open_by_ref(open).filter(|open| !open.used);
    let bound = unused.and_then(|open| open.bound_to());
    drop(state);
    let session = bound.and_then(|(_, session)| node.sessions.get(session));
    let local = session.and_then(|session| session.file_open(open));
    if local.is_some_and(|local| local.is_used()) {
        node.cluster.submit(Command::RecordOpenUsed { open }).await?;
    }
    Ok(())
}

/// Submits a command until the cluster has decided about it, for what must not get lost because
/// there is no leader. `description` is for the log. None if this incarnation has ended.
pub async fn submit_until_decided(
    node: &Node,
    command: Command,
    description: &str,
) -> Option<Outcome> {
    loop {
        match node.cluster.submit(command.clone()).await {
            // The cluster no longer knows whether it has applied the command. Submitted again, the
            // command gets a new number, and is applied.
            Ok(Outcome::Refused(CommandRefusal::InsufficientResources)) => {
                warn!(
                    what = description,
                    "the cluster may not have applied a command: submitting it again"
                );
            }
            Ok(outcome) => return Some(outcome),
            Err(SubmitError::Unknown) => {
                warn!(what = description, "cannot submit a command: waiting for a leader")
            }
            Err(SubmitError::Ended) => return None,
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
