//! Limits how many submits of this node are under way at one time.
//!
//! For each node, the state remembers a limited number of outcomes, and of submits that never came. With far fewer
//! submits under way, none is mistaken for one that was carried out before. Commands that end or restore something have
//! permits of their own. They never wait behind commands that are refused for lack of space and submitted again.
//! Reclaims are limited by the log's [`super::reconnect_limiter`] as well.

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use super::reconnect_limiter::{self, ReconnectLimiter};
use crate::command::Command;
use crate::state::limits;

/// The most submits of each kind that may be under way.
const SUBMITS_PER_CLASS_MAX: usize = 2_048;

// The other half is for submits that are given up, and come late or never.
const _: () = assert!(reconnect_limiter::RECONNECTS_MAX < SUBMITS_PER_CLASS_MAX);
const _: () = assert!(
    2 * SUBMITS_PER_CLASS_MAX <= limits::MISSING_SUBMITS / 2
        && 2 * SUBMITS_PER_CLASS_MAX <= limits::RETAINED_OUTCOMES
);

/// The permits for both kinds of commands.
pub struct SubmitLimiter {
    new_state: Semaphore,
    ending_or_restoring: Semaphore,
    reconnects: ReconnectLimiter,
}

/// Permission for one submit, until it is dropped.
pub struct SubmitPermit<'a> {
    _reconnect: Option<reconnect_limiter::ReconnectPermit<'a>>,
    _submit: SemaphorePermit<'a>,
}

impl SubmitLimiter {
    /// `idle_latency` returns how long a submit has lately waited while no CPU worked for it.
    pub fn new(idle_latency: impl Fn() -> Duration + Send + Sync + 'static) -> SubmitLimiter {
        let new_state = Semaphore::new(SUBMITS_PER_CLASS_MAX);
        let ending_or_restoring = Semaphore::new(SUBMITS_PER_CLASS_MAX);
        SubmitLimiter {
            new_state,
            ending_or_restoring,
            reconnects: ReconnectLimiter::new(idle_latency),
        }
    }

    /// Waits until the command may be submitted; first come, first served. None: the command holds the cluster together
    /// and is not limited, because there are few of these.
    pub async fn acquire(&self, command: &Command) -> Option<SubmitPermit<'_>> {
        let semaphore = match command.only_winds_down() || command.restores_state() {
            _ if command.is_internal() => return None,
            true => &self.ending_or_restoring,
            false => &self.new_state,
        };
        let reconnect_permit = match command {
            Command::ReconnectOpen { .. } => Some(self.reconnects.acquire().await),
            _ => None,
        };
        // The semaphore is never closed.
        let submit_permit = semaphore.acquire().await.ok()?;
        Some(SubmitPermit { _reconnect: reconnect_permit, _submit: submit_permit })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use holdfast_proto::types::{Incarnation, NodeId, SessionId};

    use super::*;
    use crate::command::{ClusterCommand, NodeIncarnation, SessionEndReason};

    #[test]
    fn commands_that_end_something_have_a_limit_of_their_own() {
        let turns = SubmitLimiter::new(|| Duration::ZERO);
        let begins = Command::Cluster(ClusterCommand::SetEncryption {
            required: true,
            accept_unencrypted: false,
            marked_shares_only: false,
        });
        let ends = Command::EndSession { session: SessionId(1), reason: SessionEndReason::LogOff };
        let incarnation = NodeIncarnation { node: NodeId(1), number: Incarnation(2) };
        let mut all: Vec<_> =
            std::iter::from_fn(|| turns.acquire(&begins).now_or_never()).collect();
        assert_eq!(all.len(), SUBMITS_PER_CLASS_MAX);
        assert!(turns.acquire(&ends).now_or_never().is_some());
        assert!(
            turns
                .acquire(&Command::Cluster(ClusterCommand::LeaveNode { incarnation }))
                .now_or_never()
                .is_some()
        );
        let mut first = Box::pin(turns.acquire(&begins));
        let mut second = Box::pin(turns.acquire(&begins));
        assert!(first.as_mut().now_or_never().is_none());
        assert!(second.as_mut().now_or_never().is_none());
        all.pop();
        assert!(second.as_mut().now_or_never().is_none(), "first come, first served");
        assert!(first.as_mut().now_or_never().is_some());
    }
}
