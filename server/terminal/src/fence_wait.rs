//! Has a node fenced, and waits for the proof.

use std::time::Duration;

use anyhow::bail;
use holdfast_admin::{AdminClient, AdminError, pb};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What a wait does if a request gets no reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnUnknownOutcome {
    /// The node that is asked stays up, and the fenced one may have been the leader.
    Retry,
    /// The node that is asked may be the fenced one.
    Fail,
}

/// Repeats `request`, which must name the incarnation, until that has ended. Prints the start, and returns a line
/// about the result. `on_progress` gets what the fence waits for.
pub async fn fence_and_wait(
    client: &mut AdminClient,
    mut request: pb::FenceNodeRequest,
    time_limit: Duration,
    on_unknown_outcome: OnUnknownOutcome,
    mut on_progress: impl FnMut(&str),
) -> anyhow::Result<String> {
    let node = request.node;
    println!("Fencing node {node}");
    let started_at = Instant::now();
    loop {
        let obstacle = match client.fence_node(request).await {
            Ok(reply) if reply.ended => {
                let seconds = started_at.elapsed().as_secs_f64();
                return Ok(format!("Node {node} is fenced after {seconds:.2} s: {}", reply.detail));
            }
            Ok(reply) => {
                // The first request has checked that a quorum remains. Its repetitions must not be refused for that.
                request.force = true;
                let attempts = |failure: &pb::FencingFailure| {
                    format!("; tried {} times here: {}", failure.attempts, failure.why)
                };
                reply.detail + &reply.failures.iter().map(attempts).collect::<String>()
            }
            Err(error @ AdminError::OutcomeUnknown(_))
                if on_unknown_outcome == OnUnknownOutcome::Retry =>
            {
                error.to_string()
            }
            Err(error) => return Err(error.into()),
        };
        if started_at.elapsed() >= time_limit {
            bail!(
                "node {node} is not fenced after {} s ({obstacle}), so its open files stay blocked. \
                 `holdfast status` on the other nodes shows what they have tried",
                time_limit.as_secs()
            );
        }
        on_progress(&obstacle);
        sleep(POLL_INTERVAL).await;
    }
}
