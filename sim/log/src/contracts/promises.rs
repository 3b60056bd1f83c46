//! Promised deletions last until they are withdrawn, recorded or kept (`docs/design/delegation.md`).

use anyhow::{Result, ensure};
use holdfast_cluster::command::Command;

use super::LogTransition;
use super::delegations::holder_at;

#[derive(PartialEq, Eq)]
pub enum PromiseEffect {
    None,
    /// The entry closes opens of a lost holder that the log has had only as promises.
    Kept,
}

pub fn check(step: &LogTransition<'_>) -> Result<PromiseEffect> {
    let LogTransition { before, after, .. } = step;
    let mut effect = PromiseEffect::None;
    for holder in before.nodes().map(|(node, record)| record.node_incarnation(node)) {
        for file in before.deletions_promised_by(holder) {
            if after.is_fenced_on(holder, file.volume) {
                ensure!(
                    after.file(file).is_some(),
                    "the promised deletion of {file} does not begin"
                );
                effect = PromiseEffect::Kept;
                continue;
            }
            let is_released = match step.successful_command() {
                Some(Command::PromiseDeletions { files, withdrawn }) => {
                    withdrawn.contains(&file) && files.iter().all(|it| it.file != file)
                }
                Some(Command::RecordFiles { files, .. }) => files.iter().any(|it| it.file == file),
                _ => false,
            };
            let location = before.promised_deletion(file).map(|open| &open.location);
            let is_held =
                location.is_some_and(|location| holder_at(after, location) == Some(holder));
            let stays = is_held && !(is_released && step.submitter() == holder);
            ensure!(
                after.promised_deletion(file).is_some() == stays,
                "the promise for {file} must stay: {stays}"
            );
        }
    }
    Ok(effect)
}
