//! Runs changes apart from their connections, and remembers their outcomes.
//!
//! A connection ends after a fixed time, or when the browser goes away. Neither must stop a handler halfway.

use std::collections::VecDeque;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::Attempt;
use super::progress::{Outcome, Progress};

const ATTEMPTS_MAX: usize = 256;
/// Leaves the connection time for the check of the quorum, and for the reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(6);

type SharedProgress = Shared<BoxFuture<'static, Progress>>;

/// By the name of the token and the id of the attempt, the newest first.
#[derive(Default)]
pub(in crate::console) struct RecentAttempts(Mutex<VecDeque<((String, String), SharedProgress)>>);

impl RecentAttempts {
    /// Runs `work`, unless the attempt has begun before: browsers and proxies repeat requests.
    pub async fn run_once(
        &self,
        token: &str,
        attempt: &Attempt,
        work: impl Future<Output = Progress> + Send + 'static,
    ) -> Progress {
        let key = (token.to_owned(), attempt.id.clone());
        let progress = {
            let mut attempts = self.0.lock();
            match attempts.iter().find(|(known, _)| *known == key) {
                Some((_, progress)) => progress.clone(),
                None => {
                    let after_panic = |error: tokio::task::JoinError| {
                        Progress::new(Outcome::Unknown, error.to_string())
                    };
                    let progress = tokio::spawn(work)
                        .map(move |ended| ended.unwrap_or_else(after_panic))
                        .boxed()
                        .shared();
                    attempts.push_front((key, progress.clone()));
                    attempts.truncate(ATTEMPTS_MAX);
                    progress
                }
            }
        };
        timeout(REPLY_TIMEOUT, progress).await.unwrap_or_else(|_| still_running())
    }

    /// What this node knows better than any observer: that the handler still runs, or its final answer.
    pub fn outcome(&self, token: &str, attempt: &Attempt) -> Option<Progress> {
        let attempts = self.0.lock();
        let (_, progress) =
            attempts.iter().find(|((name, id), _)| name == token && *id == attempt.id)?;
        match progress.clone().now_or_never() {
            None => Some(still_running()),
            Some(progress) => progress.is_final().then_some(progress),
        }
    }
}

fn still_running() -> Progress {
    Progress::new(Outcome::Running, "The node is still working on it.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_repeated_request_gets_the_outcome_of_the_first() {
        let attempts = RecentAttempts::default();
        let attempt = Attempt { id: "1".to_owned(), ..Attempt::default() };
        let refuse = || async { Progress::new(Outcome::Refused, "it exists") };
        let first = attempts.run_once("alice", &attempt, async { Progress::done() }).await;
        let repeated = attempts.run_once("alice", &attempt, refuse()).await;
        assert_eq!([first.outcome, repeated.outcome], [Outcome::Done; 2]);
        assert!(attempts.outcome("bob", &attempt).is_none());
        assert_eq!(attempts.run_once("bob", &attempt, refuse()).await.outcome, Outcome::Refused);
    }
}
