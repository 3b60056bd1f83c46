//! Storage steps that the requests of a session have begun: creates, overwrites, renames and deletions.
//!
//! They go on when their session or tree connect ends. The response that reports such an end waits for them.
//! Otherwise they could change a file after its client has looked whether they did.

use std::time::Duration;

use holdfast_cluster::sometimes;
use holdfast_cluster::state::{ClusterState, NameHolder, OpenBinding};
use holdfast_node::Node;
use holdfast_node::request::RequestFailure;
use holdfast_proto::types::{SessionId, ShareId, VolumeId};
use tokio::time::timeout;

/// How long a client waits for the end of a session. One that is refused too often gives up its handles.
pub(crate) const END_TIMEOUT: Duration = Duration::from_secs(40);

/// Whose request has begun a storage step or a close, and where.
pub(super) struct StepOrigin {
    pub session: SessionId,
    pub share: ShareId,
    pub volume: VolumeId,
}

/// Waits for the closing opens and the storage steps for which `includes` is true. `started_at` is when the request began to
/// wait, on the boot clock. After [`END_TIMEOUT`], its client loses the connection.
pub(super) async fn wait(
    node: &Node,
    started_at: Duration,
    includes: impl Fn(StepOrigin) -> bool,
) -> Result<(), RequestFailure> {
    let ended = async {
        // Each of these closes may begin a deletion, so they come first.
        let state = node.cluster.state();
        let mut closing = state.closing_opens();
        closing.retain(|id| {
            state.open_with_file(*id).is_some_and(|(file, _, open)| {
                matches!(open.binding, OpenBinding::Closing { session: Some(session), .. } if includes(StepOrigin { session, share: open.share, volume: file.volume }))
            })
        });
        drop(state);
        sometimes!("end_of_a_session_waits_for_a_close", !closing.is_empty());
        node.cluster
            .wait_for_state(|state| closing.iter().all(|id| state.open(*id).is_none()))
            .await;

        let steps = select_steps(&node.cluster.state(), &includes);
        sometimes!("end_of_a_session_waits_for_a_storage_step", !steps.is_empty());
        node.cluster
            .wait_for_state(|state| !steps.iter().any(|step| is_in_progress(state, *step)))
            .await;
    };
    let remaining = (started_at + END_TIMEOUT).saturating_sub(node.clock.boot());
    timeout(remaining, ended).await.map_err(|_| RequestFailure::NotReady)
}

fn select_steps(state: &ClusterState, includes: impl Fn(StepOrigin) -> bool) -> Vec<NameHolder> {
    let intents = state.intents().filter(|(_, intent)| {
        includes(StepOrigin {
            session: intent.terms.session,
            share: intent.terms.share,
            volume: intent.volume(),
        })
    });
    let duties = state.duties().filter(|record| {
        record.session.is_some_and(|session| {
            includes(StepOrigin { session, share: record.duty.share, volume: record.file().volume })
        })
    });
    intents
        .map(|(id, _)| NameHolder::Intent(id))
        .chain(duties.map(|record| NameHolder::Duty(record.duty.id)))
        .collect()
}

fn is_in_progress(state: &ClusterState, step: NameHolder) -> bool {
    match step {
        NameHolder::Intent(intent) => state.intent(intent).is_some(),
        NameHolder::Duty(duty) => state.duty(duty).is_some(),
    }
}
