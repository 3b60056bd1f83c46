//! Which directories a node can get, and which commands the log refuses meanwhile (`docs/design/delegation.md`).

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use holdfast_cluster::change::DirectoryChange;
use holdfast_cluster::command::{ClusterCommand, Command, FileLocation, NodeIncarnation};
use holdfast_cluster::outcome::CommandRefusal::{InUse, NotFound};
use holdfast_cluster::outcome::DutyKind;
use holdfast_cluster::state::{ClusterState, Delegation, DelegationScope, NameKey, Open};
use holdfast_proto::types::{AccessMask, FileKey};

use super::lookups::lookup_of;
use super::{LogTransition, Obstacles, opens_of, server_of};
use crate::log::submitter_of;
use crate::since;
use crate::tree::directories_above;

pub fn lies_beneath(location: &FileLocation, dir: FileKey) -> bool {
    directories_above(location).any(|above| above == dir)
}

fn covers(
    state: &ClusterState,
    dir: FileKey,
    scope: DelegationScope,
    location: &FileLocation,
) -> bool {
    match scope == DelegationScope::Directory && state.version() >= since::DELEGATION_BY_DIRECTORY {
        true => location.listing_directory() == dir,
        false => lies_beneath(location, dir),
    }
}

/// The delegated trees that contain `location`.
pub fn trees_above<'s>(
    state: &'s ClusterState,
    location: &FileLocation,
) -> impl Iterator<Item = (FileKey, &'s Delegation)> {
    state
        .delegations()
        .filter(|(top, it)| it.scope == DelegationScope::Tree && lies_beneath(location, *top))
}

/// The node that holds the directory of `location` alone.
pub fn holder_at(state: &ClusterState, location: &FileLocation) -> Option<NodeIncarnation> {
    let mut exclusive =
        state.delegations().filter(|(_, delegation)| delegation.shared_since.is_none());
    exclusive
        .find(|(dir, it)| covers(state, *dir, it.scope, location))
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

/// True if the command removes or renames a share on a volume with delegations.
fn ends_share_id(state: &ClusterState, command: &ClusterCommand) -> bool {
    let (ClusterCommand::RemoveShare { name } | ClusterCommand::RenameShare { name, .. }) = command
    else {
        return false;
    };
    let volume = state.share_by_name(name).map(|share| share.settings.volume);
    state.delegations().any(|(dir, _)| Some(dir.volume) == volume)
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
            let is_covered = covers(state, dir, delegation.scope, location);
            let has_stream = location.is_stream()
                && location.parent == dir
                && step.has_version(since::WIDE_DELEGATION);
            excludes_submit(delegation) && (is_covered || file == Some(dir) || has_stream)
                || predates_join && is_covered
        })
    };
    let within = |top| {
        state
            .delegations()
            .filter(move |(dir, delegation)| *dir == top || lies_beneath(&delegation.location, top))
    };
    match step.command() {
        Command::OpenFile { location, file, .. } => is_hidden(location, Some(*file)),
        Command::BeginCreate { location, target, .. } => is_hidden(location, *target),
        Command::ReconnectOpen { open, .. } => state
            .open(*open)
            .is_some_and(|record| is_hidden(&record.location, state.file_of_open(*open))),
        Command::BeginRename { open, to, replace, .. } => {
            state.open_with_file(open.open).is_some_and(|(file, record, open)| {
                let moves_in_tree = record.is_directory()
                    && trees_above(state, &open.location)
                        .chain(trees_above(state, to))
                        .next()
                        .is_some();
                let brings_opens = holder_at(state, to).is_some()
                    && is_tree_used_by_others(state, submitter, file);
                is_hidden(to, *replace)
                    || within(file).next().is_some()
                    || brings_opens
                    || moves_in_tree
            })
        }
        Command::BeginRestore { step, .. } => {
            is_hidden(&step.location, step.replace)
                || trees_above(state, &step.location).next().is_some()
                || step.files().flat_map(within).next().is_some()
        }
        Command::ReservePath { location, .. } => is_hidden(location, None),
        Command::WatchTree { .. } if step.has_version(since::FORWARDED_CHANGES) => false,
        Command::WatchTree { open } => state.file_of_open(open.open).is_some_and(|dir| {
            // Old logs have considered only the first delegation.
            let considered =
                if step.has_version(since::DELEGATION_BY_DIRECTORY) { usize::MAX } else { 1 };
            within(dir).take(considered).any(|(_, delegation)| excludes_submit(delegation))
        }),
        Command::Cluster(ClusterCommand::ChangeSettings { part, parts, commands, .. }) => {
            part + 1 == *parts && commands.iter().any(|command| ends_share_id(state, command))
        }
        Command::Cluster(command) => ends_share_id(state, command),
        _ => false,
    }
}

/// The kinds of request for a delegation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    Directory,
    Shared,
    Tree,
}

pub fn add_obstacles(step: &LogTransition<'_>, obstacles: &mut Obstacles) {
    let (kind, dir, location) = match step.command() {
        Command::Delegate { dir, location } => (RequestKind::Directory, dir, location),
        Command::DelegateShared { dir, location } => (RequestKind::Shared, dir, location),
        Command::DelegateTree { dir, location } => (RequestKind::Tree, dir, location),
        Command::NarrowDelegation { top, .. } => {
            let is_own_tree = |it: &Delegation| {
                it.holder == step.submitter() && it.scope == DelegationScope::Tree
            };
            return obstacles
                .add_if(!step.before.delegation(*top).is_some_and(is_own_tree), NotFound);
        }
        _ => return,
    };
    obstacles.add_if(is_unavailable(step, kind, *dir, location), InUse);
}

fn is_unavailable(
    step: &LogTransition<'_>,
    kind: RequestKind,
    dir: FileKey,
    location: &FileLocation,
) -> bool {
    let state = step.before;
    let node = step.submitter();
    let renamed_file = |command: &Command| match command {
        Command::BeginRename { open, .. } => state.file_of_open(open.open),
        _ => None,
    };
    let may_move = |dir| {
        let own_opens_count = !step.has_version(since::WIDE_DELEGATION)
            || state.waits().any(|(_, wait)| renamed_file(&wait.command) == Some(dir));
        let mut movers =
            opens_of(state, dir).filter(|open| open.access.contains(AccessMask::DELETE));
        movers.any(|open| own_opens_count || server_of(open) != Some(node))
            || state
                .duties()
                .any(|record| record.file() == dir || record.replaced_open_file() == Some(dir))
    };
    let is_by_directory = step.has_version(since::DELEGATION_BY_DIRECTORY);
    let is_in_the_way = |(other, delegation): (FileKey, &Delegation)| {
        let is_tree = delegation.scope == DelegationScope::Tree;
        let is_above = lies_beneath(location, other);
        let is_beneath = lies_beneath(&delegation.location, dir);
        match kind {
            RequestKind::Tree if other == dir || is_beneath => delegation.holder != node,
            RequestKind::Shared if other == dir => {
                delegation.shared_since.is_none() || delegation.holder == node
            }
            RequestKind::Directory if other == dir => delegation.holder != node || is_tree,
            _ => is_tree && is_above || !is_by_directory && (is_above || is_beneath),
        }
    };
    is_by_directory && directories_above(location).chain([dir]).any(may_move)
        || state.reservation(&NameKey::of(location)).is_some()
        || state.delegations().any(is_in_the_way)
        || match kind {
            RequestKind::Shared => false,
            RequestKind::Directory => {
                concerns_others(step, dir, DelegationScope::Directory, location)
            }
            RequestKind::Tree => {
                concerns_others(step, dir, DelegationScope::Tree, location)
                    || moves_directory(state, dir)
            }
        }
}

/// True if a directory that is being renamed, or waits for that, has its old or new name beneath `top`.
fn moves_directory(state: &ClusterState, top: FileKey) -> bool {
    let running = state.duties().filter_map(|record| match &record.duty.kind {
        DutyKind::Rename { from, to, directory: true, .. } => Some([from, to]),
        DutyKind::Restore { step } => Some([&step.location; 2]),
        _ => None,
    });
    let waiting = state.waits().filter_map(|(_, wait)| {
        let Command::BeginRename { open, to, .. } = &wait.command else { return None };
        let (_, file, open) = state.open_with_file(open.open)?;
        file.is_directory().then_some([&open.location, to])
    });
    running.chain(waiting).flatten().any(|location| lies_beneath(location, top))
}

/// True if another node uses the directory, would miss its changes, or may get an open in it without a further submit.
fn concerns_others(
    step: &LogTransition<'_>,
    dir: FileKey,
    scope: DelegationScope,
    location: &FileLocation,
) -> bool {
    let state = step.before;
    let node = step.submitter();
    let is_inside = |location: &FileLocation| covers(state, dir, scope, location);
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
        || !step.has_version(since::FORWARDED_CHANGES)
            && above.any(|open| open.watches_tree && is_foreign(open, node))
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
    let has_lost_holder = before
        .delegations()
        .any(|(dir, it)| it.shared_since.is_none() && after.is_fenced_on(it.holder, dir.volume));
    ensure!(
        (after.last_holder_loss() == step.index)
            == (has_lost_holder && step.has_version(since::WIDE_DELEGATION)),
        "the nodes do not learn when names have to be synced"
    );
    let node = step.submitter();
    match step.successful_command() {
        Some(Command::DelegateDirectories { directories }) => {
            let available = directories
                .iter()
                .filter(|it| !is_unavailable(step, RequestKind::Directory, it.dir, &it.location));
            expected.extend(available.map(|it| (node, it.dir)));
        }
        Some(Command::ReturnDelegations { directories }) => {
            expected.retain(|(holder, dir)| *holder != node || !directories.contains(dir));
        }
        Some(Command::NarrowDelegation { top, directories, trees }) => {
            expected.remove(&(node, *top));
            let parts = directories.iter().chain(trees);
            let outermost = parts
                .filter(|part| !trees.iter().any(|tree| lies_beneath(&part.location, tree.dir)));
            expected.extend(outermost.map(|part| (node, part.dir)));
        }
        Some(
            command @ (Command::Delegate { dir, .. }
            | Command::DelegateShared { dir, .. }
            | Command::DelegateTree { dir, .. }),
        ) => {
            let beneath = before.delegations().filter(|(_, it)| lies_beneath(&it.location, *dir));
            for (absorbed, _) in beneath.filter(|_| matches!(command, Command::DelegateTree { .. }))
            {
                expected.remove(&(node, absorbed));
            }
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
    check_hidden_open(step)?;
    expected.retain(|(holder, _)| holder.node != node.node);
    ensure!(BTreeSet::from_iter(after.foreign_delegations(node.node)) == expected);
    Ok(())
}

/// A reconnect must recall each delegation of another node that may have its open.
fn check_hidden_open(step: &LogTransition<'_>) -> Result<()> {
    let (after, node) = (step.after, step.submitter());
    if let Command::ReconnectOpen { share, path, .. } = step.command() {
        let volume = after.share(*share).map(|share| share.settings.volume);
        let may_hide = after.delegations().any(|(dir, delegation)| {
            let above = &delegation.location.path;
            let is_on_path = above.is_empty() || path.starts_with(&format!("{above}/"));
            delegation.holder != node && Some(dir.volume) == volume && is_on_path
        });
        ensure!(after.delegation_hiding_open(node, step.command()).is_some() == may_hide);
    }
    Ok(())
}
