//! What deferred ends promise: no client can tell that the end of a step follows its response, or shares an entry.

use std::mem::{Discriminant, discriminant};

use anyhow::{Result, ensure};
use holdfast_cluster::command::{Command, NodeIncarnation};
use holdfast_cluster::outcome::{DutyKind, Outcome};
use holdfast_proto::types::{FileKey, OpenId};

use crate::cluster::LogCluster;
use crate::contracts::delegations::holder_at;
use crate::log::{ReplicatedLog, submitter_of};

/// Judges each deletion that its node would answer before the end is in the log.
pub fn check_early_responses(cluster: &LogCluster) -> Result<()> {
    let state = &cluster.log.state;
    for record in state.duties() {
        let machine = cluster.machines.get(&record.owner);
        if !machine.is_some_and(|machine| machine.may_respond_before_end_duty(record.duty.id)) {
            continue;
        }
        let DutyKind::Delete { file, location, directory: false } = &record.duty.kind else {
            anyhow::bail!("{record:?} is answered before its end")
        };
        let path = &location.path;
        let holder = holder_at(state, location);
        ensure!(holder == Some(record.owner), "other nodes can list {path} before its end");
        let is_open = |key| state.opens().any(|(opened, _)| opened == key);
        ensure!(!is_open(location.parent), "a client can list {path} before its end");
        let is_watched = state.opens().any(|(dir, open)| {
            open.watches_tree && open.bound_to().is_some() && location.ancestors.contains(&dir)
        });
        ensure!(!is_watched, "a watch can report later changes before that of {path}");
        ensure!(!is_open(*file), "a client can count {path} as a link before its end");
        let is_being_opened = cluster.in_flight.iter().any(|(entry, _)| {
            submitter_of(entry.submit) == record.owner
                && matches!(entry.command, Command::OpenFile { file, .. } if file == location.parent)
        });
        ensure!(!is_being_opened, "an open of the directory can overtake the end of {path}");
    }
    Ok(())
}

/// Lets each command in flight carry each end that its node could defer, on a copy of the log. The result must be that of
/// two entries.
pub fn check_carried_ends(cluster: &LogCluster) -> Result<()> {
    let state = &cluster.log.state;
    for (entry, _) in &cluster.in_flight {
        let node = submitter_of(entry.submit);
        let command = &entry.command;
        if !command.may_carry_step_ends() {
            continue;
        }
        let creates = state.intents().filter(|(_, intent)| intent.owner == node);
        let creates = creates.filter_map(|(intent, record)| {
            Some((Command::EndCreate { intent, file: record.staged?.file }, vec![intent], vec![]))
        });
        let deletions = state.duties().filter(|record| {
            record.owner == node && matches!(record.duty.kind, DutyKind::Delete { .. })
        });
        let deletions = deletions.map(|record| {
            (Command::EndDuty { duty: record.duty.id, done: true }, vec![], vec![record.duty.id])
        });
        for (end, intents, duties) in creates.chain(deletions) {
            let carrier = Command::AfterSteps { intents, duties, command: command.clone().into() };
            let together = result_of(&cluster.log, node, &[], &carrier);
            let apart = result_of(&cluster.log, node, &[end], command);
            ensure!(together == apart, "{carrier:?} gives {together:?}, and apart {apart:?}");
        }
    }
    Ok(())
}

/// What clients can see of a command. Log indexes are left out.
#[derive(PartialEq, Eq, Debug)]
struct VisibleResult {
    outcome: Discriminant<Outcome>,
    opens: Vec<(FileKey, OpenId, u32)>,
    waits: usize,
}

fn result_of(
    log: &ReplicatedLog,
    node: NodeIncarnation,
    earlier: &[Command],
    command: &Command,
) -> VisibleResult {
    let mut log = log.clone();
    for command in earlier {
        log.submit(node, command.clone());
    }
    let outcome = discriminant(&log.submit(node, command.clone()));
    let opens = log.state.opens().map(|(file, open)| (file, open.id, open.access.0));
    VisibleResult { outcome, opens: opens.collect(), waits: log.state.waits().count() }
}
