//! What claims promise: each file is decided in one place, and a claim decides nothing about its directory.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use holdfast_cluster::command::{Command, NodeIncarnation};
use holdfast_cluster::state::{ClusterState, Open, TransientOpen};
use holdfast_proto::types::{AccessMask, CreateOptions, FileKey};

use super::{LaggingCluster, LaggingNode, NOW};
use crate::delegated_decisions::holds_path;

pub fn delegated_opens(view: &ClusterState) -> impl Iterator<Item = (FileKey, &Open)> {
    view.opens().filter(|(_, open)| view.is_delegated_open(open.id))
}

/// The files of which a node has opens that the log does not have yet.
fn unrecorded_files(cluster: &LaggingCluster) -> Result<BTreeMap<FileKey, NodeIncarnation>> {
    let log = &cluster.log.state;
    let mut holders = BTreeMap::new();
    for node in cluster.nodes.values().filter(|node| !node.machine.is_unused()) {
        let view = node.machine.merged_state();
        for (file, open) in delegated_opens(&view).filter(|(_, open)| log.open(open.id).is_none()) {
            let other = holders.insert(file, node.incarnation);
            ensure!(other.is_none_or(|other| other == node.incarnation), "{file} is on two nodes");
            ensure!(
                holds_path(log, node.incarnation, &open.location),
                "no delegation covers {} of {:?}",
                open.id,
                node.incarnation
            );
        }
    }
    Ok(holders)
}

pub fn check_single_place(cluster: &LaggingCluster) -> Result<()> {
    for (file, node) in unrecorded_files(cluster)? {
        ensure!(cluster.log.state.file(file).is_none(), "{file} is in the log and on {node:?}");
    }
    Ok(())
}

/// Judges a command that was decided under a claim. Other nodes may cache or watch the directory.
pub fn check_decision(command: &Command) -> Result<()> {
    let changes_listing = match command {
        Command::OpenFile { terms, .. } => {
            terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
        }
        Command::CloseOpen { unchanged, .. } => !unchanged,
        _ => false,
    };
    ensure!(!changes_listing, "a claim decides a command that concerns the directory");
    Ok(())
}

/// Judges what `node` would do if `command` asked only for attributes, or for the security descriptor.
pub fn check_transient_open(
    cluster: &mut LaggingCluster,
    node: NodeIncarnation,
    command: &Command,
) -> Result<()> {
    let mut command = command.clone();
    if let Command::OpenFile { terms, .. } = &mut command {
        terms.access = AccessMask::READ_CONTROL;
    }
    let Some(open) = TransientOpen::from_command(&command) else { return Ok(()) };
    let file = open.file;
    let is_claimed_by_other =
        unrecorded_files(cluster)?.get(&file).is_some_and(|holder| *holder != node);
    let log = &cluster.log.state;
    ensure!(
        !(is_claimed_by_other && log.allows_transient(node, open)),
        "{node:?} would not break an oplock that another node has granted for {file}"
    );
    let is_served_by_other = log.opens().any(|(key, other)| {
        key == file && other.bound_to().is_some_and(|(server, _)| server != node)
    });
    let Some(LaggingNode { machine, applied_index, .. }) = cluster.nodes.get_mut(&node.node) else {
        return Ok(());
    };
    // An open in the log can expire, or move to another node, without a recall.
    let is_in_log = cluster.history[*applied_index as usize - 1].file(file).is_some();
    let may_change = is_claimed_by_other || is_served_by_other || is_in_log;
    ensure!(
        !(machine.covers_transient_open(open, NOW) && may_change),
        "{node:?} trusts its replica for {file}, which another node may change"
    );
    Ok(())
}
