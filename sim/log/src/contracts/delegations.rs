//! Which directories a node can get, and which commands the log refuses meanwhile (`docs/design/delegation.md`).

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use holdfast_cluster::change::DirectoryChange;
use holdfast_cluster::command::{Command, FileLocation, NodeIncarnation};
use holdfast_cluster::outcome::CommandRefusal::InUse;
use holdfast_cluster::state::{ClusterState, Delegation, NameKey, Open};
use holdfast_proto::types::{AccessMask, FileKey};

use super::lookups::lookup_of;
use super::{LogTransition, Obstacles, opens_of, server_of};
use crate::log::submitter_of;
use crate::since;
use crate::tree::directories_above;

pub fn lies_beneath(location: &FileLocation, dir: FileKey) -> bool {
    directories_above(location).any(|above| above == dir)
}

fn covers(state: &ClusterState, dir: FileKey, location: &FileLocation) -> bool {
    match state.version() >= since::DELEGATION_BY_DIRECTORY {
        true => location.listing_directory() == dir,
        false => lies_beneath(location, dir),
    }
}

/// The node that holds the directory of `location` alone.
pub fn holder_at(state: &ClusterState, location: &FileLocation) -> Option<NodeIncarnation> {
    let mut exclusive =
        state.delegations().filter(|(_, delegation)| delegation.shared_since.is_none());
    exclusive
        .find(|(dir, _)| covers(state, *dir, location))
        .map(|(_, delegation)| delegation.holder)
}

fn is_foreign(open: &Open, node: NodeIncarnation) -> bool {
    server_of(open).is_some_and(|server| server != node)
}

/// True if another node has `file` open, or has an open or a storage step at a location that `counts`.
fn is_used_by_others(
    state: &ClusterState,
    node: NodeIncarnation,
    file: FileKey,
    counts: impl Fn(&FileLocation) -> bool,
) -> bool {
    state
        .opens()
        .any(|(key, open)| is_foreign(open, node) && (key == file || counts(&open.location)))
        || state.intents().any(|(_, intent)| intent.owner != node && counts(&intent.location))
        || state
            .duties()
            .any(|record| record.owner != node && record.locations().into_iter().any(&counts))
}

fn is_tree_used_by_others(state: &ClusterState, node: NodeIncarnation, file: FileKey) -> bool {
    is_used_by_others(state, node, file, |location| lies_beneath(location, file))
}

/// True if the command could overlook the delegated state of a node.
pub fn needs_recall(step: &LogTransition<'_>) -> bool {
    let state = step.before;
    let submitter = step.submitter();
    let excludes_submit = |delegation: &Delegation| {
        delegation.shared_since.is_none()
            && (delegation.holder != submitter
                || step.entry.submit.sequence < delegation.request_sequence)
    };
    let is_hidden = |location: &FileLocation, file: Option<FileKey>| {
        state.delegations().any(|(dir, delegation)| {
            let predates_join =
                delegation.shared_since.is_some_and(|index| index < submitter.number.0);
            let is_covered = covers(state, dir, location);
            excludes_submit(delegation) && (is_covered || file == Some(dir))
                || predates_join && is_covered
        })
    };
    let within = |top| {
        state
            .delegations()
            .filter(move |(dir, delegation)| *dir == top || lies_beneath(&delegation.location, top))
    };
    let removes_share = |command: &Command| {
        let Command::RemoveShare { name } = command else { return false };
        let volume = state.share_by_name(name).map(|share| share.settings.volume);
        state.delegations().any(|(dir, _)| Some(dir.volume) == volume)
    };
    match step.command() {
        Command::OpenFile { location, file, .. } => is_hidden(location, Some(*file)),
        Command::BeginCreate { location, target, .. } => is_hidden(location, *target),
        Command::ReconnectOpen { open, .. } => state
            .open(*open)
            .is_some_and(|record| is_hidden(&record.location, state.file_of_open(*open))),
        Command::BeginRename { open, to, replace, .. } => {
            state.file_of_open(open.open).is_some_and(|file| {
                let brings_opens = holder_at(state, to).is_some()
                    && is_tree_used_by_others(state, submitter, file);
                is_hidden(to, *replace) || within(file).next().is_some() || brings_opens
            })
        }
        Command::ReservePath { location, .. } => is_hidden(location, None),
        Command::WatchTree { open } => state.file_of_open(open.open).is_some_and(|dir| {
            // Old logs have considered only the first delegation.
            let considered =
                if step.has_version(since::DELEGATION_BY_DIRECTORY) { usize::MAX } else { 1 };
            within(dir).take(considered).any(|(_, delegation)| excludes_submit(delegation))
        }),
        Command::ChangeSettings { part, parts, commands, .. } => {
            part + 1 == *parts && commands.iter().any(removes_share)
        }
        command => removes_share(command),
    }
}

pub fn add_obstacles(step: &LogTransition<'_>, obstacles: &mut Obstacles) {
    let (Command::Delegate { dir, location } | Command::DelegateShared { dir, location }) =
        step.command()
    else {
        return;
    };
    let state = step.before;
    let node = step.submitter();
    let may_move = |dir| {
        opens_of(state, dir).any(|open| open.access.contains(AccessMask::DELETE))
            || state.duties().any(|record| record.file() == dir)
    };
    let is_by_directory = step.has_version(since::DELEGATION_BY_DIRECTORY);
    obstacles
        .add_if(is_by_directory && directories_above(location).chain([*dir]).any(may_move), InUse);
    obstacles.add_if(state.reservation(&NameKey::of(location)).is_some(), InUse);
    let is_shared = matches!(step.command(), Command::DelegateShared { .. });
    let is_in_the_way = |(other, delegation): (FileKey, &Delegation)| match other == *dir {
        true if is_shared => delegation.shared_since.is_none() || delegation.holder == node,
        true => delegation.holder != node,
        false => {
            !is_by_directory
                && (lies_beneath(location, other) || lies_beneath(&delegation.location, *dir))
        }
    };
    obstacles.add_if(state.delegations().any(is_in_the_way), InUse);
    obstacles.add_if(!is_shared && concerns_others(step, *dir, location), InUse);
}

/// True if another node uses the directory, watches it, or may get an open in it without a further submit.
fn concerns_others(step: &LogTransition<'_>, dir: FileKey, location: &FileLocation) -> bool {
    let state = step.before;
    let node = step.submitter();
    let is_inside = |location: &FileLocation| covers(state, dir, location);
    let mut above = directories_above(location).flat_map(|above| opens_of(state, above));
    let mut duties = state.duties().filter(|record| record.locations().into_iter().any(is_inside));
    let mut waits = state.waits().filter(|(_, wait)| submitter_of(wait.submit) != node);
    let is_about_directory = |command: &Command| match command {
        Command::ReconnectOpen { open, .. } => {
            state.open(*open).is_some_and(|open| lies_beneath(&open.location, dir))
        }
        Command::ReservePath { location, .. } => lies_beneath(location, dir),
        _ => lookup_of(command)
            .is_some_and(|(location, file, _)| lies_beneath(location, dir) || file == Some(dir)),
    };
    is_used_by_others(state, node, dir, is_inside)
        || above.any(|open| open.watches_tree && is_foreign(open, node))
        || waits.any(|(_, wait)| is_about_directory(&wait.command))
        || step.has_version(since::STEP_CONFLICTS)
            && duties.any(|record| is_tree_used_by_others(state, node, record.file()))
}

pub fn check(step: &LogTransition<'_>) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    let holders = |state: &ClusterState| {
        BTreeSet::from_iter(state.delegations().map(|(dir, it)| (it.holder, dir)))
    };
    let mut expected = holders(before);
    for (_, dir) in expected.extract_if(.., |(holder, dir)| after.is_fenced_on(*holder, dir.volume))
    {
        let is_reported = |change: &_| matches!(change, DirectoryChange::Unknown { parents, .. } if parents.contains(&dir));
        ensure!(
            step.result.changes.iter().any(is_reported),
            "watches miss the changes of a lost holder"
        );
    }
    let node = step.submitter();
    match step.successful_command() {
        Some(Command::Delegate { dir, .. } | Command::DelegateShared { dir, .. }) => {
            expected.insert((node, *dir));
            let first_id = after.delegations().map(|(_, delegation)| delegation.first_id).max();
            ensure!(
                first_id == Some(before.last_allocated_id() + 1),
                "the ids of a delegation are not the next ones"
            );
        }
        Some(Command::RecordFiles { files, returned_directory }) => {
            expected.retain(|(holder, dir)| *holder != node || Some(*dir) != *returned_directory);
            let is_whole =
                files.iter().all(|recorded| after.file(recorded.file) == Some(&recorded.state));
            ensure!(is_whole, "a file changes on its way into the log");
        }
        _ => {}
    }
    ensure!(holders(after) == expected, "the delegations are not {expected:?}");
    if let Command::ReconnectOpen { share, path, .. } = step.command() {
        let volume = after.share(*share).map(|share| share.settings.volume);
        let may_hide = after.delegations().any(|(dir, delegation)| {
            let above = &delegation.location.path;
            let is_on_path = above.is_empty() || path.starts_with(&format!("{above}/"));
            delegation.holder != node && Some(dir.volume) == volume && is_on_path
        });
        ensure!(after.delegation_hiding_open(node, step.command()).is_some() == may_hide);
    }
    expected.retain(|(holder, _)| holder.node != node.node);
    ensure!(BTreeSet::from_iter(after.foreign_delegations(node.node)) == expected);
    Ok(())
}
