//! Which entries are carried out: those of active nodes, in a version that has their command, and each of them once.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use holdfast_cluster::command::{ClusterCommand, Command, SubmitId};
use holdfast_cluster::effect::Effect;
use holdfast_cluster::encoding::{command_size, decode_entry, encode_entry};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};

use super::{LogTransition, delegations, versions};

/// Bytes of an entry besides its command.
const ENVELOPE_BYTES_MAX: usize = 64;

/// The latest outcome of each submit of a node that has joined.
#[derive(Default)]
pub struct SubmitOutcomes(BTreeMap<SubmitId, Outcome>);

impl SubmitOutcomes {
    /// Returns whether the entry is to be carried out. Otherwise checks its outcome, and that it has no effect.
    pub fn check_admission(&mut self, step: &LogTransition<'_>) -> Result<bool> {
        check_encoding(step)?;
        check_classes(step.command())?;
        let expected = self.outcome_without_effect(step);
        if step.entry.submit.incarnation.0 != 0 && *step.command() != Command::Tick {
            self.0.insert(step.entry.submit, step.outcome().clone());
        }
        for effect in &step.result.effects {
            if let Effect::WaitResolved { wait, outcome } = effect {
                let earlier = self.0.insert(*wait, outcome.clone());
                ensure!(earlier == Some(Outcome::Waiting(*wait)), "{wait:?} is decided twice");
                ensure!(
                    step.after.outcome_of(*wait) == Some(outcome),
                    "{wait:?} has another outcome"
                );
            }
        }
        let Some(expected) = expected else { return Ok(true) };
        ensure!(*step.outcome() == expected, "the outcome is not {expected:?}");
        ensure!(
            step.before.without_submit_histories() == step.after.without_submit_histories(),
            "an entry that is not carried out changes the state"
        );
        Ok(false)
    }

    fn outcome_without_effect(&self, step: &LogTransition<'_>) -> Option<Outcome> {
        let submitter = step.submitter();
        let refusal = match step.command() {
            Command::Tick => return None,
            Command::Cluster(ClusterCommand::JoinNode { node, .. }) if *node == submitter.node => {
                return None;
            }
            Command::Cluster(ClusterCommand::JoinNode { .. }) => CommandRefusal::InvalidParameter,
            command if submitter.number.0 == 0 && !may_precede_join(command) => {
                CommandRefusal::NodeGone
            }
            _ if submitter.number.0 != 0 && !step.before.is_active(submitter) => {
                CommandRefusal::NodeGone
            }
            _ if self.0.contains_key(&step.entry.submit) => {
                return self.0.get(&step.entry.submit).cloned();
            }
            command if !step.has_version(versions::required_by(command)) => {
                CommandRefusal::OldVersion
            }
            _ if delegations::needs_recall(step) => CommandRefusal::Delegated,
            _ => return None,
        };
        Some(Outcome::Refused(refusal))
    }
}

fn check_encoding(step: &LogTransition<'_>) -> Result<()> {
    let bytes = encode_entry(step.entry);
    ensure!(decode_entry(&bytes)? == *step.entry, "other replicas read another entry");
    ensure!(bytes.len().abs_diff(command_size(step.command())) <= ENVELOPE_BYTES_MAX);
    Ok(())
}

/// The commands by which the cluster gets over the loss of a node or its storage.
fn is_recovery(command: &Command) -> bool {
    use ClusterCommand::*;
    matches!(
        command,
        Command::EndLostSessions { .. }
            | Command::Cluster(
                SuspectNode { .. }
                    | RecordFencing { .. }
                    | ClearSuspicion { .. }
                    | FenceNode { .. }
                    | ReportVolumes { .. }
            )
    )
}

/// A leader has not always joined, and administrators must be able to repair what keeps it from that.
fn may_precede_join(command: &Command) -> bool {
    use ClusterCommand::*;
    is_recovery(command)
        || matches!(
            command,
            Command::Cluster(
                BootstrapCluster { .. }
                    | RemoveNode { .. }
                    | ChangeSettings { .. }
                    | PutShare { .. }
                    | ImportShare { .. }
                    | RemoveShare { .. }
                    | RenameShare { .. }
                    | IfShareUnchanged { .. }
                    | PutUser { .. }
                    | SetDomain { .. }
                    | SetSnapshotSchedule { .. }
                    | ChangeSnapshot { .. }
                    | CountDay { .. }
                    | AddAddress { .. }
                    | RemoveAddress { .. }
                    | MoveAddress { .. }
                    | SpreadAddresses
            )
        )
}

/// With a full disk or under load, a cluster must still recover and let go of things, and must grant nothing new.
fn check_classes(command: &Command) -> Result<()> {
    use ClusterCommand::*;
    use Command::*;
    let classes = (command.only_winds_down(), command.restores_state(), command.is_internal());
    let expected = match command {
        _ if is_recovery(command) => (true, false, true),
        Cluster(JoinNode { .. } | LeaveNode { .. }) => (true, false, true),
        Tick => (false, true, true),
        LogOn { .. } | ReconnectOpen { .. } | BeginTakeover { .. } => (false, true, false),
        CloseOpen { .. } | EndSession { .. } | EndDuty { .. } | Cluster(RemoveShare { .. }) => {
            (true, false, false)
        }
        OpenFile { .. } | BeginCreate { .. } | Lock { .. } | Cluster(PutShare { .. }) => {
            (false, false, false)
        }
        _ => return Ok(()),
    };
    ensure!(classes == expected, "winds down, restores, internal: {classes:?}, not {expected:?}");
    Ok(())
}
