//! What a node may decide without the log (`docs/design/delegation.md`).

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Result, ensure};
use holdfast_cluster::command::{
    Command, FileLocation, NodeIncarnation, OpenDurability, OpenTerms,
};
use holdfast_cluster::outcome::{DutyKind, Outcome};
use holdfast_cluster::state::{ClusterState, FileState, NameKey, TransientOpen, limits};
use holdfast_proto::types::{CreateOptions, FileKey, LeaseState, ShareId};

use crate::contracts::check_lookup;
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
    let is_available = |share: ShareId| {
        before.share(share).is_some_and(|share| share.settings.continuously_available)
    };
    let needs_log = |terms: &OpenTerms| {
        let records_first =
            before.share(terms.share).is_some_and(|share| share.settings.record_durable_first);
        terms.has_hard_links
            || terms.replay
            || records_first && terms.durability != OpenDurability::None
            || terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
                && is_available(terms.share)
    };
    let is_forbidden = match command {
        Command::OpenFile { terms, location, .. } => {
            needs_log(terms) || !holds_path(before, node, location)
        }
        Command::BeginCreate { terms, location, target, staged, .. } => {
            needs_log(terms)
                || !holds_path(before, node, location)
                || staged.is_some()
                || target.is_none() && is_available(terms.share)
        }
        Command::BeginRename { link: true, .. } | Command::ReconnectOpen { .. } => true,
        Command::BeginRename { open, .. } | Command::SetDeletePending { open, .. } => {
            before.open(open.open).is_none_or(|open| is_available(open.share))
        }
        _ => false,
    };
    ensure!(!is_forbidden, "only the log may decide this command");
    if let Outcome::Granted(grant) = outcome {
        ensure!(before.open(grant.open.open).is_none(), "an id is used twice");
    }
    Ok(())
}

/// True if `node` holds the directory, and a rename of any directory on this path would recall it.
pub fn holds_path(state: &ClusterState, node: NodeIncarnation, location: &FileLocation) -> bool {
    let directory = location.parent_location();
    state.delegations().any(|(dir, delegation)| {
        dir == location.parent
            && delegation.holder == node
            && directories_above(&delegation.location).eq(directories_above(&directory))
    })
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
            true => holds_path(view, node, open.location) && !open.terms.has_hard_links,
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
            ensure!(holders.insert(key, node).is_none(), "{key} is on two nodes");
            check_file(log, view, *node, key, file)?;
        }
        for location in step_locations(view, log) {
            let path = &location.path;
            let holder = log.delegation(location.parent).map(|delegation| delegation.holder);
            ensure!(holder == Some(*node), "{node:?} changes {path} without holding its directory");
            ensure!(log.reservation(&NameKey::of(location)).is_none(), "{path} is reserved twice");
        }
        for (_, intent) in view.intents().skip(log.intents().count()) {
            let own_key = intent.terms.lease.and_then(|lease| lease.parent_key);
            let mut leases =
                log.file(intent.location.parent).into_iter().flat_map(FileState::leases);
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

fn check_file(
    log: &ClusterState,
    view: &ClusterState,
    node: NodeIncarnation,
    key: FileKey,
    file: &FileState,
) -> Result<()> {
    ensure!(!file.is_directory(), "the directory {key} is outside the log");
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
                && open.bound_to().is_some_and(|(_, session)| log.session(session).is_some());
        ensure!(is_plain, "{open:?} is outside the log");
        ensure!(holds_path(log, node, &open.location), "{} has outlived its delegation", open.id);
        let is_exclusive = log.delegation(open.location.parent).is_some();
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
