//! What a node may decide without the log (`docs/design/delegation.md`).

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Result, ensure};
use holdfast_cluster::command::{
    Command, FileLocation, NodeIncarnation, OpenDurability, OpenTerms,
};
use holdfast_cluster::outcome::{DutyKind, Outcome};
use holdfast_cluster::state::{
    ClusterState, FileState, NameKey, TransientOpen, is_read_only, limits,
};
use holdfast_proto::types::{AccessMask, CreateOptions, FileKey, LeaseState, ShareId};

use crate::contracts::delegations::{holder_at, trees_above};
use crate::contracts::{check_lookup, lookup_of};
use crate::tree::{NameTree, directories_above};

/// Each active node with the log and its delegated state.
type NodeViews = [(NodeIncarnation, Arc<ClusterState>)];

/// Judges a command that `node` has decided. `before` is what it saw.
pub fn check_decision(
    before: &ClusterState,
    node: NodeIncarnation,
    command: &Command,
    outcome: &Outcome,
    tree: &NameTree,
) -> Result<()> {
    ensure!(!matches!(outcome, Outcome::Waiting(_)), "a request waits outside the log");
    if matches!(outcome, Outcome::Refused(_) | Outcome::Done) {
        return Ok(());
    }
    check_lookup(command, outcome, tree)?;
    let needs_log = |terms: &OpenTerms| {
        let records_first = terms.is_apple_client
            || before.share(terms.share).is_some_and(|share| share.settings.record_durable_first);
        terms.has_hard_links
            || terms.replay
            || records_first && terms.durability != OpenDurability::None
    };
    let is_forbidden = match command {
        Command::OpenFile { terms, file, location, directory: true } => {
            needs_log(terms) || !holds_directory(before, node, *file, location, terms.access)
        }
        Command::OpenFile { terms, location, .. } => {
            needs_log(terms) || !holds_path(before, node, location)
        }
        Command::BeginCreate { terms, location, staged, directory, .. } => {
            needs_log(terms)
                || !holds_path(before, node, location)
                || staged.is_some()
                || *directory && !holds_tree(before, node, location)
                || terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
                    && is_available(before, terms.share)
        }
        Command::BeginRename { link: true, .. } | Command::ReconnectOpen { .. } => true,
        Command::BeginRename { open, .. } => {
            before.open_with_file(open.open).is_none_or(|(_, file, _)| file.is_directory())
        }
        _ => false,
    };
    ensure!(!is_forbidden, "only the log may decide this command");
    if let Outcome::Granted(grant) = outcome {
        ensure!(before.open(grant.open.open).is_none(), "an id is used twice");
    }
    Ok(())
}

fn is_available(state: &ClusterState, share: ShareId) -> bool {
    state.share(share).is_some_and(|share| share.settings.continuously_available)
}

/// True if `node` holds the directory, and a rename of any directory on this path would recall it.
pub fn holds_path(state: &ClusterState, node: NodeIncarnation, location: &FileLocation) -> bool {
    let location = &location.without_stream();
    let directory = location.parent_location();
    let holds_parent = state.delegations().any(|(dir, delegation)| {
        dir == location.parent
            && delegation.holder == node
            && directories_above(&delegation.location).eq(directories_above(&directory))
    });
    holds_parent || holds_tree(state, node, location)
}

fn holds_tree(state: &ClusterState, node: NodeIncarnation, location: &FileLocation) -> bool {
    trees_above(state, location).any(|(_, delegation)| delegation.holder == node)
}

/// True if `node` alone holds the content of a directory, and also its name if an open with `access` could change that.
fn holds_directory(
    state: &ClusterState,
    node: NodeIncarnation,
    dir: FileKey,
    location: &FileLocation,
    access: AccessMask,
) -> bool {
    let holds_content = state.delegation(dir).is_some_and(|it| it.holder == node)
        || holds_tree(state, node, location);
    let changes = AccessMask::DELETE | AccessMask::WRITE_DATA | AccessMask::WRITE_ATTRIBUTES;
    holds_content && (!access.intersects(changes) || holder_at(state, location) == Some(node))
}

/// Judges a command that a node sends to the log, which sees neither its delegated directories nor their storage steps.
pub fn check_submit(view: &ClusterState, log: &ClusterState, command: &Command) -> Result<()> {
    let Some((location, ..)) = lookup_of(command) else { return Ok(()) };
    let dir = location.listing_directory();
    ensure!(
        view.file(dir).is_some() == log.file(dir).is_some(),
        "the log overlooks the opens of {dir}"
    );
    let name = NameKey::of(&location.parent_location());
    let is_changing = step_locations(view, log).into_iter().any(|step| NameKey::of(step) == name);
    ensure!(!is_changing, "the log overlooks a storage step above {}", location.path);
    Ok(())
}

/// Judges that a node makes a command wait.
pub fn check_wait(view: &ClusterState, log: &ClusterState) -> Result<()> {
    ensure!(!step_locations(view, log).is_empty(), "a command waits for no storage step");
    Ok(())
}

/// Judges that a node answers a transient open without a read index.
pub fn check_unshared(
    views: &NodeViews,
    node: NodeIncarnation,
    open: TransientOpen<'_>,
) -> Result<()> {
    for (other, view) in views {
        let is_unshared = match *other == node {
            true => {
                let holds_directory = open.directory
                    && holds_directory(view, node, open.file, open.location, open.terms.access);
                (holds_path(view, node, open.location) || holds_directory)
                    && !open.terms.has_hard_links
            }
            // The holder of a directory may read it, which a transient open does not notice.
            false if open.directory => view.file(open.file).is_none_or(|file| {
                file.opens().all(|it| {
                    is_read_only(it.access)
                        || it.bound_to().is_none_or(|(server, _)| server != *other)
                })
            }),
            false => {
                view.file(open.file).is_none_or(|file| !file.serving_incarnations().contains(other))
            }
        };
        ensure!(
            is_unshared,
            "{node:?} trusts its replica for {}, which others may change",
            open.file
        );
    }
    Ok(())
}

/// Checks that each file and name is decided in one place.
pub fn check_states(log: &ClusterState, views: &NodeViews) -> Result<()> {
    let mut holders = BTreeMap::new();
    for (node, view) in views {
        // A view lists the files of the log first.
        for (key, file) in view.files().skip(log.files().count()) {
            ensure!(log.file(key).is_none(), "{key} is in the log and on {node:?}");
            ensure!(log.streams_in_use(key).next().is_none(), "{key} is apart from its streams");
            for open in file.opens().filter(|open| open.location.is_stream()) {
                check_stream(log, view, &open.location)?;
            }
            ensure!(holders.insert(key, node).is_none(), "{key} is on two nodes");
            check_file(log, view, *node, key, file)?;
        }
        for location in step_locations(view, log) {
            if location.is_stream() {
                check_stream(log, view, location)?;
            }
            let path = &location.path;
            let holder = holder_at(log, location);
            ensure!(holder == Some(*node), "{node:?} changes {path} without holding its directory");
            ensure!(log.reservation(&NameKey::of(location)).is_none(), "{path} is reserved twice");
        }
        for (_, intent) in view.intents().skip(log.intents().count()) {
            let own_key = intent.terms.lease.and_then(|lease| lease.parent_key);
            let mut leases = log
                .file(intent.location.listing_directory())
                .into_iter()
                .flat_map(FileState::leases);
            let is_cached = leases.any(|(id, lease)| {
                lease.state.contains(LeaseState::READ) && Some(id.key) != own_key.map(Into::into)
            });
            ensure!(!is_cached, "a delegated create changes a listing that is cached");
            ensure!(
                log.session(intent.terms.session).is_some(),
                "a session ends during its create"
            );
        }
        let hides_file =
            |kind: &DutyKind| matches!(kind, DutyKind::Rename { hidden_location: Some(_), .. });
        let mut duties = view.duties().skip(log.duties().count());
        ensure!(!duties.any(|record| hides_file(&record.duty.kind)), "a replaced file could leak");
    }
    Ok(())
}

/// Judges a stream that is in use outside the log.
fn check_stream(log: &ClusterState, view: &ClusterState, location: &FileLocation) -> Result<()> {
    let path = &location.path;
    let base = location.parent;
    ensure!(
        log.file(base).is_none() && log.streams_in_use(base).next().is_none(),
        "{path} is apart from its file"
    );
    let files = view.open_streams(base).into_iter().chain([base]).filter_map(|key| view.file(key));
    let mut opens = files.flat_map(FileState::opens);
    ensure!(
        !opens.any(|open| open.access.contains(AccessMask::DELETE)) && !view.delete_pending(base),
        "{path} may be deleted outside the log"
    );
    Ok(())
}

fn check_file(
    log: &ClusterState,
    view: &ClusterState,
    node: NodeIncarnation,
    key: FileKey,
    file: &FileState,
) -> Result<()> {
    let mut logged = log
        .opens()
        .map(|(_, open)| &open.location)
        .chain(step_locations(log, &ClusterState::default()));
    // The holder of a subdirectory records its opens, which change nothing here.
    let is_recorded_by_others = |location: &FileLocation| {
        log.opens().any(|(other, open)| {
            open.location == *location
                && is_read_only(open.access)
                && log.file(other).is_some_and(FileState::is_directory)
        })
    };
    ensure!(
        !logged.any(|it| it.parent == key && !is_recorded_by_others(it)),
        "the log decides about names in {key} without its opens"
    );
    let must_be_deleted = file.opens().any(|open| {
        (open.deletes_on_close() || file.delete_pending()) && is_available(log, open.share)
    });
    ensure!(
        file.duty().is_some() || must_be_deleted == log.promised_deletion(key).is_some(),
        "the log must have a promise to delete {key}: {must_be_deleted}"
    );
    ensure!(file.opens().count() <= limits::DELEGATED_FILE_OPENS + 1, "{key} has too many opens");
    for (id, lease) in file.leases() {
        ensure!(log.lease(id).is_none(), "{id:?} is in the log and on {node:?}");
        ensure!(lease.pending_notification().is_none(), "{id:?} breaks outside the log");
    }
    for open in file.opens() {
        let is_plain =
            matches!(open.durability, OpenDurability::None | OpenDurability::Durable { .. })
                && open.app_instance.is_none()
                && open.search.is_none()
                && !open.watches_tree
                && open.bound_to().is_some_and(|(_, session)| log.session(session).is_some());
        ensure!(is_plain, "{open:?} is outside the log");
        let is_held = match file.is_directory() {
            true => holds_directory(log, node, key, &open.location, open.access),
            false => holds_path(log, node, &open.location),
        };
        ensure!(is_held, "{} has outlived its delegation", open.id);
        let is_exclusive = holder_at(log, &open.location) == Some(node);
        ensure!(
            is_exclusive || !file.delete_pending() && !open.deletes_on_close(),
            "a claim deletes {key}"
        );
        ensure!(view.is_delegated_open(open.id));
        ensure!(view.is_exclusively_delegated_open(open.id) == is_exclusive);
    }
    Ok(())
}

/// The names of the storage steps that only a node knows.
fn step_locations<'a>(view: &'a ClusterState, log: &ClusterState) -> Vec<&'a FileLocation> {
    let intents = view.intents().skip(log.intents().count()).map(|(_, intent)| &intent.location);
    let duties = view.duties().skip(log.duties().count()).flat_map(|record| record.locations());
    intents.chain(duties).collect()
}
