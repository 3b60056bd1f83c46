//! The identity and version of the cluster, and the settings that depend on its nodes and opens.

use anyhow::{Context, Result, ensure};
use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_cluster::outcome::CommandRefusal::{
    ChangedMeanwhile, Exists, InUse, InvalidParameter, NotFound, OldVersion,
};
use holdfast_cluster::state::{ClusterState, limits};
use holdfast_cluster::version;
use holdfast_proto::types::{NodeId, VolumeId};

use super::{LogTransition, Obstacles};
use crate::commands::{NODES, VOLUMES};
use crate::since;

/// The time for the break of a persistent open's lease, before version 8 and since.
const OLD_BREAK_MILLIS: u64 = 60_000;
const BREAK_MILLIS: u64 = 180_000;

pub fn add_obstacles(step: &LogTransition<'_>, obstacles: &mut Obstacles) {
    let state = step.before;
    let Command::Cluster(command) = step.command() else { return };
    match command {
        ClusterCommand::BootstrapCluster { name, timers, .. } => {
            obstacles.add_if(name.len() > limits::TEXT_BYTES, InvalidParameter);
            let is_other = state
                .cluster()
                .is_some_and(|cluster| cluster.name != *name || cluster.timers != *timers);
            obstacles.add_if(is_other, Exists);
        }
        ClusterCommand::ActivateVersion { version } => {
            obstacles.add_if(oldest_program(state) < *version, OldVersion)
        }
        ClusterCommand::RemoveShare { name } | ClusterCommand::RenameShare { name, .. } => {
            let id = state.share_by_name(name).map(|share| share.id);
            let mut used = (state.opens().map(|(_, open)| open.share))
                .chain(state.intents().map(|(_, intent)| intent.terms.share))
                .chain(state.duties().map(|record| record.duty.share));
            obstacles.add_if(id.is_none(), NotFound);
            obstacles.add_if(used.any(|share| Some(share) == id), InUse);
            if let ClusterCommand::RenameShare { new_name, .. } = command {
                obstacles.add_if(
                    state.share_by_name(new_name).is_some_and(|other| Some(other.id) != id),
                    Exists,
                );
            }
        }
        ClusterCommand::RecordCoherence { volume, result: Some(result) } => {
            let pair = [step.submitter().node, result.partner];
            let both_have_it = pair.iter().all(|node| has_passed(state, *volume, *node).is_some());
            let is_reference = match result.has_other_storage {
                true => !state.has_other_storage(*volume, result.partner),
                false => may_serve(state, *volume, result.partner),
            };
            obstacles.add_if(pair[0] == pair[1] || !both_have_it || !is_reference, NotFound);
        }
        ClusterCommand::IfShareUnchanged { settings, .. } => {
            let share = state.share_by_name(&settings.name);
            obstacles.add_if(share.is_none(), NotFound);
            obstacles
                .add_if(share.is_some_and(|share| share.settings != *settings), ChangedMeanwhile);
            allow_refusals_of_settings(obstacles);
        }
        ClusterCommand::PutShare { .. }
        | ClusterCommand::ImportShare { .. }
        | ClusterCommand::PutUser { .. }
        | ClusterCommand::SetDomain { .. }
        | ClusterCommand::ChangeSettings { .. } => allow_refusals_of_settings(obstacles),
        _ => {}
    }
}

/// The rules of a whole cluster have a model of these.
fn allow_refusals_of_settings(obstacles: &mut Obstacles) {
    for refusal in [Exists, InUse, InvalidParameter, NotFound] {
        obstacles.allow_if(true, refusal);
    }
}

pub fn check(step: &LogTransition<'_>) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    if let Some(Command::Cluster(ClusterCommand::ActivateVersion { version })) =
        step.successful_command()
    {
        check_activation(before, after, *version)?;
    }
    if let Some(Command::Cluster(ClusterCommand::RenameShare { name, new_name })) =
        step.successful_command()
    {
        check_rename(before, after, name, new_name)?;
    }
    for volume in VOLUMES {
        for node in NODES {
            ensure!(has_passed(after, volume, node) == expected_record(step, volume, node));
            ensure!(after.has_other_storage(volume, node) == has_other_storage(step, volume, node));
            ensure!(after.may_serve_volume(volume, node) == may_serve(after, volume, node));
        }
    }
    Ok(())
}

/// The share keeps everything but its name and its id, by which clients of the old name would open files.
fn check_rename(
    before: &ClusterState,
    after: &ClusterState,
    name: &str,
    new_name: &str,
) -> Result<()> {
    let mut expected = before.share_by_name(name).context("no share had the name")?.clone();
    let renamed = after.share_by_name(new_name).context("no share has the new name")?;
    ensure!(after.share(expected.id).is_none() && before.share(renamed.id).is_none());
    ensure!(
        after.share(renamed.id) == Some(renamed)
            && after.shares().count() == before.shares().count()
    );
    expected.id = renamed.id;
    new_name.clone_into(&mut expected.settings.name);
    ensure!(*renamed == expected, "the share is not {expected:?}");
    Ok(())
}

fn check_activation(before: &ClusterState, after: &ClusterState, version: u32) -> Result<()> {
    ensure!(after.version() == version.max(before.version()));
    let activates = |rule| before.version() < rule && rule <= version;
    let mut timers = before.timers();
    if activates(since::SINGLE_NAMES) && timers.break_ack_persistent_millis == OLD_BREAK_MILLIS {
        timers.break_ack_persistent_millis = BREAK_MILLIS;
    }
    ensure!(after.timers() == timers, "the timers are not {timers:?}");
    let exempt = |state: &ClusterState| state.is_exempt_from_coherence(VOLUMES[0]);
    let was_served_untested = activates(since::STORAGE_HEALTH) && before.version() > version::FIRST;
    ensure!(exempt(after) == (exempt(before) || was_served_untested));
    Ok(())
}

fn oldest_program(state: &ClusterState) -> u32 {
    state
        .nodes()
        .map(|(_, record)| record.identity.machine_version.max(version::FIRST))
        .fold(u32::MAX, u32::min)
}

/// None if the node does not have the volume.
fn has_passed(state: &ClusterState, volume: VolumeId, node: NodeId) -> Option<bool> {
    state.coherence_record(volume, node).map(|record| record.passed)
}

fn expected_record(step: &LogTransition<'_>, volume: VolumeId, node: NodeId) -> Option<bool> {
    let earlier = has_passed(step.before, volume, node).filter(|_| !step.after.is_removed(node));
    let is_tester = node == step.submitter().node;
    match step.successful_command() {
        Some(Command::Cluster(ClusterCommand::RecordCoherence { volume: tested, result }))
            if *tested == volume =>
        {
            match result {
                Some(result) if is_tester || result.passed && result.partner == node => {
                    Some(result.passed)
                }
                _ => earlier.or(is_tester.then_some(false)),
            }
        }
        _ => earlier,
    }
}

/// A node keeps the result of its own last test.
fn has_other_storage(step: &LogTransition<'_>, volume: VolumeId, node: NodeId) -> bool {
    match step.successful_command() {
        Some(Command::Cluster(ClusterCommand::RecordCoherence {
            volume: tested,
            result: Some(result),
        })) if (*tested, step.submitter().node) == (volume, node) => result.has_other_storage,
        _ => step.before.has_other_storage(volume, node) && !step.after.is_removed(node),
    }
}

/// Hosts that have passed the coherence test serve together. Without any, that of the oldest incarnation serves alone.
fn may_serve(state: &ClusterState, volume: VolumeId, node: NodeId) -> bool {
    let mut running: Vec<_> = state.nodes().filter(|(_, record)| !record.has_ended()).collect();
    running.retain(|(id, _)| !state.has_other_storage(volume, *id));
    let Some(&(_, own)) = running.iter().find(|(id, _)| *id == node) else { return false };
    let host = &own.identity.boot_id;
    if state.is_exempt_from_coherence(volume)
        || running.iter().all(|(_, record)| record.identity.boot_id == *host)
    {
        return true;
    }
    let best = running.iter().filter_map(|(id, _)| has_passed(state, volume, *id)).max();
    running.retain(|(id, _)| has_passed(state, volume, *id) == best);
    running.sort_by_key(|(_, record)| record.incarnation);
    match best {
        Some(true) => {}
        None => running.clear(),
        Some(false) => running.truncate(1),
    }
    running.iter().any(|(_, record)| record.identity.boot_id == *host)
}
