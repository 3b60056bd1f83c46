//! Which opens outlive their session or node, and for how long (`docs/guarantees.md`).

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use holdfast_cluster::change::DirectoryChange;
use holdfast_cluster::command::{
    ClusterCommand, Command, FenceProof, NodeIncarnation, OpenDurability, SessionEndReason,
};
use holdfast_cluster::log_time::LogTime;
use holdfast_cluster::state::{Open, OpenBinding};
use holdfast_proto::types::{AccessMask, CreateOptions, FileKey, LeaseState};

use super::{LogTransition, caches, creates, lease_of};
use crate::commands::VOLUMES;

/// What happens to an open that a session serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum OpenFate {
    StaysBound,
    Disconnects,
    Ends,
}

/// The incarnations whose last fence may have cost their host its unwritten data.
#[derive(Default)]
pub struct LostPageCaches(BTreeSet<NodeIncarnation>);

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

    pub fn record_fence(&mut self, step: &LogTransition<'_>) {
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
        match is_same_kernel {
            true => self.0.remove(&record.node_incarnation(node)),
            false => self.0.insert(record.node_incarnation(node)),
        };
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
        let may_have_lost_writes = self.0.contains(&node)
            && open.access.contains(AccessMask::WRITE_DATA)
            && !open.create_options.contains(CreateOptions::WRITE_THROUGH);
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
