//! Staged creates and deletions can be answered before the log has their end, which reports them. A watch must not report one
//! that was answered before it began.

use holdfast_cluster::command::FileLocation;
use holdfast_cluster::outcome::DutyKind;
use holdfast_cluster::state::{ClusterState, NameHolder, is_beneath};
use holdfast_proto::types::FileKey;

/// The staged creates and deletions beneath a directory that had not ended at one moment.
#[derive(Debug)]
pub struct EarlierSteps(Box<[NameHolder]>);

impl EarlierSteps {
    pub fn beneath(state: &ClusterState, dir: FileKey) -> EarlierSteps {
        let intents = state.intents().map(|(id, _)| NameHolder::Intent(id));
        let duties = state.duties().map(|record| NameHolder::Duty(record.duty.id));
        let steps = intents.chain(duties).filter(|step| {
            deferrable_change(state, *step).is_some_and(|location| is_beneath(location, dir))
        });
        EarlierSteps(steps.collect())
    }

    /// True if a watch of the directory that began now would report one of the steps.
    pub fn would_be_reported(&self, state: &ClusterState, dir: FileKey, recursive: bool) -> bool {
        let mut locations = self.0.iter().filter_map(|step| deferrable_change(state, *step));
        locations.any(|location| recursive || location.parent == dir)
    }
}

/// The name that a step changes. `None` if the step has ended, or if its end precedes its response.
fn deferrable_change(state: &ClusterState, step: NameHolder) -> Option<&FileLocation> {
    match step {
        NameHolder::Intent(id) => {
            state.intent(id).filter(|intent| intent.staged.is_some()).map(|intent| &intent.location)
        }
        NameHolder::Duty(id) => match &state.duty(id)?.duty.kind {
            DutyKind::Delete { location, directory: false, .. } => Some(location),
            _ => None,
        },
    }
}
