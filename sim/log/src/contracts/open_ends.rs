//! Which opens outlive their session or node, and for how long (`docs/guarantees.md`).

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use holdfast_cluster::change::DirectoryChange;
use holdfast_cluster::command::{
    ClusterCommand, Command, FenceProof, NodeIncarnation, OpenDurability, SessionEndReason,
};
use holdfast_cluster::log_time::LogTime;
use holdfast_cluster::state::{ClusterState, Open, OpenBinding};
use holdfast_proto::types::{AccessMask, CreateOptions, FileKey, LeaseState, NodeId};

use super::{LogTransition, caches, creates, lease_of};
use crate::commands::VOLUMES;
use crate::since;

/// What happens to an open that a session serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum OpenFate {
    StaysBound,
    Disconnects,
    Ends,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SyncResult {
    Stable,
    Lost,
}

#[derive(Default)]
pub struct LostPageCaches {
    /// The incarnations that have had no chance to sync their files.
    fenced: BTreeSet<NodeIncarnation>,
    /// The nodes whose last fence may have cost their host its unwritten data.
    lost: BTreeSet<NodeIncarnation>,
}

impl LostPageCaches {
    pub fn check_open_ends(&mut self, step: &LogTransition<'_>) -> Result<()> {
        self.record_fence(step);
        // A closing open has ended for its client.
        for (file, open) in step.before.opens().filter(|(_, open)| !open.is_closing()) {
            let now = step.after.open(open.id).filter(|now| !now.is_closing());
            if now.is_some_and(|now| now.generation > open.generation)
                || now.is_none() && may_give_way(step, file, open)
            {
                continue;
            }
            let expiry = now.map(|now| step.after.expiry_of(now));
            let expected = match self.fate_of(step, file, open) {
                None if self.loses_unsynced_writes(step, open) => None,
                None => expected_expiry(step, file, open).map(Some),
                // A takeover has a contract of its own.
                Some(_) if matches!(step.command(), Command::EndTakeover { .. }) => expiry,
                Some(OpenFate::StaysBound) => Some(None),
                Some(OpenFate::Disconnects) => Some(Some(full_expiry(step, open))),
                Some(OpenFate::Ends) => None,
            };
            ensure!(
                expiry == expected,
                "the expiry of {} is {expiry:?}, not {expected:?} (None: closed)",
                open.id
            );
            if let Some(now) = now {
                self.check_wait_for_sync(step, open, now)?;
            }
            let is_fenced =
                matches!(step.command(), Command::Cluster(ClusterCommand::FenceNode { .. }))
                    && !open.is_disconnected()
                    && expiry != Some(None);
            if is_fenced && open.access.contains(AccessMask::WRITE_DATA) {
                let dir = open.location.listing_directory();
                let is_reported = |change: &_| matches!(change, DirectoryChange::Unknown { parents, .. } if parents.contains(&dir));
                ensure!(
                    step.result.changes.iter().any(is_reported),
                    "watches miss the writes of a lost node"
                );
            }
        }
        Ok(())
    }

    /// True if the entry shows that the writes of a disconnected open may never reach the storage.
    fn loses_unsynced_writes(&self, step: &LogTransition<'_>, open: &Open) -> bool {
        let Some(cache) = step.before.page_cache_of(open.id) else { return false };
        let is_host_fenced = step.before.nodes().any(|(node, record)| {
            let incarnation = record.node_incarnation(node);
            let is_fenced_now = !record.has_ended()
                && (step.after.has_ended(incarnation)
                    || step.after.node(node).map(|now| &now.unfenced_volumes)
                        != Some(&record.unfenced_volumes));
            record.identity.boot_id == cache.boot_id
                && is_fenced_now
                && self.lost.contains(&incarnation)
        });
        recorded_sync(step, open) == Some(SyncResult::Lost)
            || is_host_fenced
            || !has_active_node(step.after, &cache.boot_id)
    }

    /// Sessions that outlast the record of their node cannot be traced to a kernel.
    fn record_changes_of_kernel(&mut self, step: &LogTransition<'_>) {
        let servers = step.before.sessions().map(|(_, session)| session.incarnation);
        let has_other_kernel = |server: &NodeIncarnation| {
            boot_id_of(step.before, server.node) != boot_id_of(step.after, server.node)
        };
        if step.has_version(since::SYNCS_AFTER_A_PROCESS) {
            let fenced: Vec<_> = servers.filter(|server| self.fenced.contains(server)).collect();
            self.lost.extend(fenced.into_iter().filter(has_other_kernel));
        }
    }

    pub fn record_fence(&mut self, step: &LogTransition<'_>) {
        self.record_changes_of_kernel(step);
        let (node, proof, boot_id) = match step.successful_command() {
            Some(Command::Cluster(ClusterCommand::FenceNode { incarnation, proof, .. })) => {
                (incarnation.node, proof, None)
            }
            Some(Command::Cluster(ClusterCommand::JoinNode { node, identity, proof })) => {
                (*node, proof, Some(&identity.boot_id))
            }
            _ => return,
        };
        let is_changed = |record: &&_| step.after.node(node) != Some(*record);
        let Some(record) =
            step.before.node(node).filter(is_changed).filter(|record| !record.has_ended())
        else {
            return;
        };
        let is_same_kernel = matches!(proof, FenceProof::ProcessEnded { .. })
            || *proof == FenceProof::Rejoined && boot_id == Some(&record.identity.boot_id);
        self.fenced.insert(record.node_incarnation(node));
        match is_same_kernel {
            true => self.lost.remove(&record.node_incarnation(node)),
            false => self.lost.insert(record.node_incarnation(node)),
        };
    }

    /// True for an open of a fenced process that must be synced before its client gets it back.
    fn needs_sync(&self, step: &LogTransition<'_>, open: &Open) -> bool {
        step.has_version(since::SYNCS_AFTER_A_PROCESS)
            && open.bound_to().is_some_and(|(server, _)| self.fenced.contains(&server))
            && !open.is_persistent()
            && may_cache_writes(open)
    }

    /// An open waits for a sync from the end of its session until its own kernel reports one.
    fn check_wait_for_sync(&self, step: &LogTransition<'_>, open: &Open, now: &Open) -> Result<()> {
        let expected = match open.bound_to() {
            Some((server, _)) if now.is_disconnected() && self.needs_sync(step, open) => {
                boot_id_of(step.before, server.node)
            }
            _ if recorded_sync(step, open).is_some() => None,
            _ => step.before.page_cache_of(open.id).map(|cache| cache.boot_id.as_str()),
        };
        let found = step.after.page_cache_of(open.id).map(|cache| cache.boot_id.as_str());
        ensure!(found == expected, "{} waits for a sync by {found:?}, not {expected:?}", open.id);
        Ok(())
    }

    /// None if the open is disconnected already.
    fn fate_of(&self, step: &LogTransition<'_>, file: FileKey, open: &Open) -> Option<OpenFate> {
        let (node, session) = open.bound_to()?;
        let is_cut_off =
            step.after.is_partially_fenced(node) && step.after.is_fenced_on(node, file.volume);
        let reason = match step.successful_command() {
            Some(Command::CloseOpen { open: named, .. }) if named.open == open.id => {
                SessionEndReason::Closed
            }
            Some(Command::CloseOpens { session: named, opens })
                if *named == session && opens.contains(&open.id) =>
            {
                SessionEndReason::Closed
            }
            Some(Command::ReleaseOpen { open: named }) if named.open == open.id => {
                SessionEndReason::ConnectionLost
            }
            Some(Command::EndSession { session: named, reason }) if *named == session => *reason,
            _ if is_withdrawn(step, file) => SessionEndReason::Closed,
            _ if is_cut_off || step.after.session(session).is_none() => {
                SessionEndReason::ConnectionLost
            }
            _ => return Some(OpenFate::StaysBound),
        };
        let has_no_syncer = self.needs_sync(step, open)
            && boot_id_of(step.before, node.node)
                .is_none_or(|boot_id| !has_active_node(step.after, boot_id));
        let may_have_lost_writes =
            self.lost.contains(&node) && may_cache_writes(open) || has_no_syncer;
        let keeps_handle = caches(step.before, open, LeaseState::HANDLE)
            && lease_of(step.before, open).is_some_and(|lease| lease.breaking.is_none());
        let survives = match (reason, open.durability) {
            (SessionEndReason::Closed, _) | (_, OpenDurability::None) => false,
            (SessionEndReason::LogOff, _) | (_, OpenDurability::Persistent { .. }) => true,
            (_, OpenDurability::Resilient { .. }) => !may_have_lost_writes,
            (_, OpenDurability::Durable { .. }) => !may_have_lost_writes && keeps_handle,
        };
        Some(if survives { OpenFate::Disconnects } else { OpenFate::Ends })
    }
}

fn may_cache_writes(open: &Open) -> bool {
    open.access.contains(AccessMask::WRITE_DATA)
        && !open.create_options.contains(CreateOptions::WRITE_THROUGH)
}

fn boot_id_of(state: &ClusterState, node: NodeId) -> Option<&str> {
    state.node(node).map(|record| record.identity.boot_id.as_str())
}

fn has_active_node(state: &ClusterState, boot_id: &str) -> bool {
    state.nodes().any(|(node, record)| {
        record.identity.boot_id == boot_id && state.is_active(record.node_incarnation(node))
    })
}

/// What the entry reports about the writes of the open, if it comes from the kernel that has them.
fn recorded_sync(step: &LogTransition<'_>, open: &Open) -> Option<SyncResult> {
    let Command::RecordSyncs { stable, lost } = step.successful_command()? else { return None };
    let cache = step.before.page_cache_of(open.id)?;
    if boot_id_of(step.before, step.submitter().node)? != cache.boot_id {
        return None;
    }
    match lost.contains(&open.open_ref()) {
        true => Some(SyncResult::Lost),
        false => stable.contains(&open.open_ref()).then_some(SyncResult::Stable),
    }
}

/// True if the staged create of the file fails.
fn is_withdrawn(step: &LogTransition<'_>, file: FileKey) -> bool {
    matches!(step.successful_command(), Some(Command::FailCreate { intent, .. }) if step.before.staged_intent(file) == Some(*intent))
}

/// True if the entry may close an open because its client is away and it is in the way of another one.
fn may_give_way(step: &LogTransition<'_>, file: FileKey, open: &Open) -> bool {
    let LogTransition { before, after, .. } = step;
    let is_away = open
        .bound_to()
        .is_none_or(|(node, session)| !after.is_active(node) || after.session(session).is_none())
        || matches!(step.command(), Command::ReleaseOpen { .. } | Command::EndTakeover { .. });
    let mut commands = before.waits().map(|(_, wait)| &wait.command).chain([step.command()]);
    let is_superseded = commands.any(|command| creates::supersedes(before, command, open));
    let is_contended = !step.is_isolated()
        || before
            .opens()
            .any(|(key, other)| key == file && other.id != open.id || key == open.location.parent)
        || before.file(file).is_some_and(|file| file.is_directory())
        || super::lookups::lookup_of(step.command()).is_some();
    let is_guaranteed = matches!(
        open.durability,
        OpenDurability::Persistent { .. } | OpenDurability::Resilient { .. }
    );
    is_away && (is_superseded || is_contended && !is_guaranteed)
}

fn full_expiry(step: &LogTransition<'_>, open: &Open) -> LogTime {
    step.after.time().plus_millis(open.timeout_millis().unwrap_or(0))
}

/// The expiry of a disconnected open after the entry. None if it is closed. Time in which its client cannot reconnect
/// does not count.
fn expected_expiry(step: &LogTransition<'_>, file: FileKey, open: &Open) -> Option<LogTime> {
    let LogTransition { before, after, .. } = step;
    let expiry = before.expiry_of(open)?;
    let is_restarted = match step.successful_command() {
        _ if is_withdrawn(step, file) => return None,
        Some(Command::CloseDisconnected { open: named }) if named.open == open.id => return None,
        Some(Command::Tick) if before.has_lost_sessions() => false,
        Some(Command::Tick) if before.is_volume_unreachable(file.volume) => {
            matches!(open.binding, OpenBinding::Disconnected { deadline } if deadline <= after.time())
        }
        Some(Command::Tick) if expiry <= after.time() => return None,
        Some(Command::Cluster(ClusterCommand::JoinNode { node, .. }))
            if before.node(*node) != after.node(*node) =>
        {
            before.node(*node).is_some_and(|record| !record.has_ended())
                || before.nodes().all(|(_, record)| record.has_ended())
        }
        Some(Command::Cluster(ClusterCommand::ReportVolumes { .. })) => {
            VOLUMES.into_iter().any(|volume| {
                before.is_volume_unreachable(volume) && !after.is_volume_unreachable(volume)
            })
        }
        _ => false,
    };
    Some(if is_restarted { full_expiry(step, open) } else { expiry })
}
