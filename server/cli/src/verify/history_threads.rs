//! Plays each history on a thread of its own.
//!
//! Judging one can take seconds of CPU time, in which the clients of other histories must continue:
//! otherwise the server's timeouts would expire.

use std::sync::Arc;

use holdfast_model::campaign::HistoryCampaign;
use holdfast_model::history::History;
use holdfast_model::player::{HistoryOutcome, WorkspaceError};
use tokio::sync::{oneshot, watch};

/// The threads that play histories. Each holds a receiver of the channel until it ends.
#[derive(Default)]
pub struct HistoryThreads(watch::Sender<()>);

impl HistoryThreads {
    /// Plays a history until it ends or the future is dropped.
    pub async fn play(
        &self,
        campaign: Arc<HistoryCampaign>,
        history: History,
    ) -> Result<HistoryOutcome, WorkspaceError> {
        let (mut sender, outcome) = oneshot::channel();
        let runtime = tokio::runtime::Handle::current();
        let running_guard = self.0.subscribe();
        let play = async move {
            tokio::select! {
                // The receiver may be dropped at this moment, too.
                outcome = campaign.play(&history) => drop(sender.send(outcome)),
                () = sender.closed() => {}
            }
            drop(running_guard);
        };
        tokio::task::spawn_blocking(move || runtime.block_on(play));
        outcome.await.expect("the judge does not panic")
    }

    pub async fn wait_until_ended(&self) {
        self.0.closed().await;
    }
}
