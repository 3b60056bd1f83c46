//! Cuts a history that has a violation down to a short one that still has one.

use holdfast_proto::types::{FileAttributes, ShareAccess};

use crate::history::{ClientCommand, History, HistoryStep, StepPacing};
use crate::operation::{CachingRequest, ModelDurability, OpenParameters};
use crate::player::HistoryViolation;

/// Replaces `violation` by those of ever shorter histories, in up to `attempts` calls of `play`. The future may be
/// dropped at any time.
pub async fn shrink<F: Future<Output = Option<HistoryViolation>>>(
    violation: &mut HistoryViolation,
    mut attempts: usize,
    mut play: impl FnMut(History) -> F,
) {
    let mut chunk = violation.history.steps.len().div_ceil(4);
    while chunk > 0 {
        let mut has_shrunk = false;
        // From the end, so that a step goes before those that it depends on.
        let mut end = violation.history.steps.len();
        while end > 0 && attempts > 0 {
            let start = end.saturating_sub(chunk);
            let mut shorter = violation.history.clone();
            shorter.steps.drain(start..end);
            attempts -= 1;
            let is_shorter = |found: &HistoryViolation| {
                found.history.steps.len() < violation.history.steps.len()
            };
            if let Some(found) = play(shorter).await.filter(is_shorter) {
                *violation = found;
                has_shrunk = true;
            }
            end = start.min(violation.history.steps.len());
        }
        if chunk > 1 || !has_shrunk {
            chunk /= 2;
        }
    }
    for index in 0..violation.history.steps.len() {
        for simplify in SIMPLIFICATIONS {
            let mut simpler = violation.history.clone();
            if let Some(HistoryStep::Act(_, command, pace)) = simpler.steps.get_mut(index) {
                simplify(command, pace);
            }
            if attempts > 0 && simpler != violation.history {
                attempts -= 1;
                let is_no_longer = |found: &HistoryViolation| {
                    found.history.steps.len() <= violation.history.steps.len()
                };
                if let Some(found) = play(simpler).await.filter(is_no_longer) {
                    *violation = found;
                }
            }
        }
    }
}

const SIMPLIFICATIONS: [fn(&mut ClientCommand, &mut StepPacing); 7] = [
    |_, pace| *pace = StepPacing::Settle,
    |command, _| change_open(command, |open| open.durability = ModelDurability::Volatile),
    |command, _| change_open(command, |open| open.caching = CachingRequest::None),
    |command, _| change_open(command, |open| open.delete_on_close = false),
    |command, _| change_open(command, |open| open.app_instance = None),
    |command, _| change_open(command, |open| open.attributes = FileAttributes::NONE),
    |command, _| {
        change_open(command, |open| {
            open.share = ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE
        })
    },
];

fn change_open(command: &mut ClientCommand, change: fn(&mut OpenParameters)) {
    if let ClientCommand::Open(_, open) = command {
        change(open);
    }
}
