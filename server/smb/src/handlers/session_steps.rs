//! Storage steps that the requests of a session have begun: creates, overwrites, renames and deletions.
//!
//! They go on when their session or tree connect ends. The response that reports such an end waits for them.
//! Otherwise they could change a file after its client has looked whether they did.

use std::time::Duration;

use holdfast_cluster::state::NameHolder;
use holdfast_node::Node;
use holdfast_node::request::RequestFailure;
use holdfast_proto::types::{SessionId, ShareId, VolumeId};
use tokio::time::timeout;

use super::overtaken_steps;

/// How long a client waits for the end of a session. One that is refused too often gives up its handles.
pub(super) const END_TIMEOUT: Duration = Duration::from_secs(40);

/// The intents and duties that a session had at one moment, and the steps that the end of its opens may have overtaken.
pub(super) struct SessionSteps(Vec<NameHolder>);

impl SessionSteps {
    /// The steps of a session on all shares.
    pub fn of_session(node: &Node, session: SessionId) -> SessionSteps {
        SessionSteps::select(node, session, |_| true)
    }

    /// The steps of a session on one share.
    pub fn on_share(node: &Node, session: SessionId, share: ShareId) -> SessionSteps {
        SessionSteps::select(node, session, |step_share| step_share == share)
    }

    /// The steps of a session on one volume.
    pub fn on_volume(node: &Node, session: SessionId, volume: VolumeId) -> SessionSteps {
        let SessionSteps(mut steps) = SessionSteps::of_session(node, session);
        let state = node.cluster.state();
        steps.retain(|step| match *step {
            NameHolder::Intent(id) => state.intent(id).is_some_and(|it| it.volume() == volume),
            NameHolder::Duty(id) => state.duty(id).is_some_and(|it| it.file().volume == volume),
        });
        SessionSteps(steps)
    }

    fn select(node: &Node, session: SessionId, includes: impl Fn(ShareId) -> bool) -> SessionSteps {
        let state = node.cluster.state();
        let intents = state
            .intents()
            .filter(|(_, intent)| {
                intent.terms.session == session && includes(intent.terms.share)
                    || overtaken_steps::creates_stream_of_deleted_file(&state, intent)
            })
            .map(|(id, _)| NameHolder::Intent(id));
        let duties = state
            .duties()
            .filter(|record| {
                record.session == Some(session) && includes(record.duty.share)
                    || overtaken_steps::precedes_deletion(&state, record)
            })
            .map(|record| NameHolder::Duty(record.duty.id));
        SessionSteps(intents.chain(duties).collect())
    }

    pub fn has_intent(&self) -> bool {
        self.0.iter().any(|step| matches!(step, NameHolder::Intent(_)))
    }

    pub fn has_duty(&self) -> bool {
        self.0.iter().any(|step| matches!(step, NameHolder::Duty(_)))
    }

    /// Waits until all of these steps have ended. `started_at` is when the request began to wait, on the boot clock.
    pub async fn wait(self, node: &Node, started_at: Duration) -> Result<(), RequestFailure> {
        let ended = node
            .cluster
            .wait_for_state(|state| !overtaken_steps::is_any_in_progress(state, &self.0));
        let remaining = (started_at + END_TIMEOUT).saturating_sub(node.clock.boot());
        timeout(remaining, ended).await.map_err(|_| RequestFailure::NotReady)
    }
}
