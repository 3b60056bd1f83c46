//! Limits how many submits of this node are under way at one time.
//!
//! For each node, the state remembers a limited number of outcomes, and of submits that never came. With far fewer
//! submits under way, none is mistaken for one that was carried out before. Commands that end or restore something have
//! permits of their own. They never wait behind commands that are refused for lack of room and submitted again.
//! Reclaims are limited by the log's [`reconnect_limiter`](super::reconnect_limiter) as well.

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use super::reconnect_limiter::{self, ReconnectLimiter};
use crate::command::Command;
use crate::state::limits;

/// The most submits of each kind that may be under way.
const SUBMITS_OF_A_KIND_MAX: usize = 2_048;

// The other half is for submits that are given up, and come late or never.
const _: () = assert!(reconnect_limiter::RECONNECTS_MAX < SUBMITS_OF_A_KIND_MAX);
const _: () = assert!(
    2 * SUBMITS_OF_A_KIND_MAX <= limits::OUTSTANDING / 2
        && 2 * SUBMITS_OF_A_KIND_MAX <= limits::WINDOW
);

/// The permits for both kinds of commands.
pub struct SubmitLimiter {
    beginning: Semaphore,
    others: Semaphore,
    pace: ReconnectLimiter,
}

/// Permission for one submit, until it is dropped.
pub struct SubmitPermit<'a> {
    _paced: Option<reconnect_limiter::ReconnectPermit<'a>>,
    _counted: SemaphorePermit<'a>,
}

impl SubmitLimiter {
    /// `waiting` returns how long a submit has lately waited while no processor worked for it.
    pub fn new(waiting: impl Fn() -> Duration + Send + Sync + 'static) -> SubmitLimiter {
        let beginning = Semaphore::new(SUBMITS_OF_A_KIND_MAX);
        let others = Semaphore::new(SUBMITS_OF_A_KIND_MAX);
        SubmitLimiter { beginning, others, pace: ReconnectLimiter::new(waiting) }
    }

    /// Waits until the command may be submitted; first come, first served. None: the command holds the cluster together
    /// and is not limited, because there are few of these.
    pub async fn take(&self, command: &Command) -> Option<SubmitPermit<'_>> {
        let turns = match command.only_ends() || command.restores() {
            _ if command.is_clusters_own() => return None,
            true => &self.others,
            false => &self.beginning,
        };
        let paced = match command {
            Command::ReconnectOpen { .. } => Some(self.pace.take().await),
            _ => None,
        };
        // The semaphore is never closed.
        let counted = turns.acquire().await.ok()?;
        Some(SubmitPermit { _paced: paced, _counted: counted })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use holdfast_proto::types::{Incarnation, NodeId, SessionId};

    use super::*;
    use crate::command::{EndHow, NodeLife};

    #[test]
    fn commands_that_end_something_have_a_limit_of_their_own() {
        let turns = SubmitLimiter::new(|| Duration::ZERO);
        let begins = Command::SetEncryption { required: true, accept_unencrypted: false };
        let ends = Command::EndSession { session: SessionId(1), how: EndHow::LogOff };
        let life = NodeLife { node: NodeId(1), incarnation: Incarnation(2) };
        let mut all: Vec<_> = std::iter::from_fn(|| turns.take(&begins).now_or_never()).collect();
        assert_eq!(all.len(), SUBMITS_OF_A_KIND_MAX);
        assert!(turns.take(&ends).now_or_never().is_some());
        assert!(turns.take(&Command::LeaveNode { life }).now_or_never().is_some());
        let mut first = Box::pin(turns.take(&begins));
        let mut second = Box::pin(turns.take(&begins));
        assert!(first.as_mut().now_or_never().is_none());
        assert!(second.as_mut().now_or_never().is_none());
        all.pop();
        assert!(second.as_mut().now_or_never().is_none(), "first come, first served");
        assert!(first.as_mut().now_or_never().is_some());
    }
}
