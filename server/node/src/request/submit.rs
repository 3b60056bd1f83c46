//! Submits commands that may have to wait, and waits for their final outcome.

use std::time::Duration;

use futures::future::{Either, select};
use holdfast_cluster::command::{Command, OpenRef};
use holdfast_cluster::outcome::{Outcome, Refusal};
use holdfast_cluster::planted::{self, PlantedBug};
use tracing::warn;

use crate::Node;
use crate::ports::SubmitError;
use crate::request::{Failure, Pending, RequestContext};

/// Pause before a command is submitted again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How often a CREATE whose connection is closed checks whether its session has another one.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Final outcome of a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Settled {
    Refused(Refusal),
    /// Anything but a refusal or a wait.
    Decided(Outcome),
}

/// Submits a command and waits until it is settled. If the client cancels or disconnects, the wait
/// is cancelled through the log, so that the outcome is always the cluster's.
pub async fn settle(node: &Node, pending: &Pending, command: Command) -> Result<Settled, Failure> {
    settle_unless(node, pending, command, pending.cancelled()).await
}

/// Like [`settle`], for a CREATE that makes an open. A CREATE that the client can send again
/// outlives its connection. If the client repeats it over another connection of the session, it
/// learns that the first one is in progress, and finds its open later.
pub async fn settle_create(
    ctx: &RequestContext,
    command: Command,
    repeatable: bool,
) -> Result<Settled, Failure> {
    let given_up = async {
        ctx.pending.cancelled().await;
        while repeatable && ctx.connection.is_closed() && ctx.session.connection().is_some() {
            tokio::time::sleep(SESSION_CHECK_INTERVAL).await;
        }
    };
    settle_unless(&ctx.node, &ctx.pending, command, given_up).await
}

async fn settle_unless(
    node: &Node,
    pending: &Pending,
    command: Command,
    given_up: impl Future<Output = ()>,
) -> Result<Settled, Failure> {
    let outcome = match node.cluster.submit(command).await? {
        Outcome::Waiting(wait) => {
            pending.will_wait();
            let settled = node.cluster.settled(wait);
            match select(settled, Box::pin(given_up)).await {
                Either::Left((outcome, _)) => outcome?,
                Either::Right(((), settled)) => {
                    node.cluster.submit(Command::CancelWait { wait }).await?;
                    if planted::is(PlantedBug::CancelAnsweredAtOnce) {
                        return Ok(Settled::Refused(Refusal::Cancelled));
                    }
                    settled.await?
                }
            }
        }
        outcome => outcome,
    };
    Ok(match outcome {
        Outcome::Refused(refusal) => Settled::Refused(refusal),
        outcome => Settled::Decided(outcome),
    })
}

/// Records in the log that the client has used an open, if this node serves the open and that is
/// so.
pub async fn tell_if_used(node: &Node, open: OpenRef) -> Result<(), Failure> {
    let state = node.cluster.state();
    let unused = state.open_at(open).filter(|open| !open.used);
    let bound = unused.and_then(|open| open.bound_to());
    drop(state);
    let session = bound.and_then(|(_, session)| node.sessions.get(session));
    let local = session.and_then(|session| session.file_open(open));
    if local.is_some_and(|local| local.is_used()) {
        node.cluster.submit(Command::NoteUse { open }).await?;
    }
    Ok(())
}

/// Submits a command until the cluster has decided about it, for what must not get lost because there is no
/// leader. `what` is for the log. None if this incarnation has ended.
pub async fn submit_until_decided(node: &Node, command: Command, what: &str) -> Option<Outcome> {
    loop {
        match node.cluster.submit(command.clone()).await {
            // The cluster no longer knows whether it has applied the command. Submitted again, the command gets
            // a new number, and is applied.
            Ok(Outcome::Refused(Refusal::InsufficientResources)) => {
                warn!(what, "the cluster may not have applied a command: submitting it again");
            }
            Ok(outcome) => return Some(outcome),
            Err(SubmitError::Unknown) => {
                warn!(what, "cannot submit a command: waiting for a leader")
            }
            Err(SubmitError::Ended) => return None,
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
