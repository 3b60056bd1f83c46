//! The queries by which nodes read their replica, compared with scans of the tables.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use holdfast_cluster::command::{NodeIncarnation, OpenDurability, VolumeTroubleKind};
use holdfast_cluster::effect::Effect;
use holdfast_cluster::outcome::{BrokenLease, DutyKind};
use holdfast_cluster::state::{
    ClusterState, FileState, Lease, LeaseId, NodeRecord, NodeStatus, Open,
};
use holdfast_proto::types::{FileKey, Incarnation, LeaseState};

use super::breaks::{ended_by_write, final_state, is_exclusive, timer_of};
use super::delegations::lies_beneath;
use super::{lease_of, leases_of, server_of};
use crate::commands::VOLUMES;
use crate::since;
use crate::tree::hidden_location;

pub fn check(state: &ClusterState) -> Result<()> {
    for (node, record) in state.nodes() {
        check_node(state, record.node_incarnation(node), record)?;
        check_pending_effects(state, record.node_incarnation(node))?;
    }
    for volume in VOLUMES {
        let has_outage = |record: &NodeRecord| {
            record.volume_troubles.iter().any(|trouble| {
                trouble.volume == volume && trouble.kind != VolumeTroubleKind::Withheld
            })
        };
        let is_served = state
            .nodes()
            .any(|(_, record)| record.status == NodeStatus::Live && !has_outage(record));
        ensure!(
            state.is_volume_unreachable(volume)
                == (!is_served && state.nodes().any(|(_, record)| has_outage(record)))
        );
    }
    for (id, _) in state.sessions() {
        let served = state
            .opens()
            .filter(|(_, open)| open.bound_to().is_some_and(|(_, session)| session == id));
        ensure!(state.session_open_count(id) == served.count());
    }
    ensure!(state.open_count() == state.opens().count());
    ensure!(state.next_deadline() == state.deadlines().map(|(at, _)| at).min());
    for (key, file) in state.files() {
        check_file(state, key, file)?;
        // The other opens of a crowded file add little.
        file.opens().take(4).try_for_each(|open| check_open(state, key, open))?;
        file.leases()
            .take(4)
            .try_for_each(|(id, lease)| check_lease(state, key, file, id, lease))?;
    }
    Ok(())
}

fn check_node(state: &ClusterState, node: NodeIncarnation, record: &NodeRecord) -> Result<()> {
    let has_ended = matches!(record.status, NodeStatus::Ended(_));
    let is_cut_off = !record.unfenced_volumes.is_empty();
    for number in node.number.0 - 1..=node.number.0 + 1 {
        let asked = NodeIncarnation { number: Incarnation(number), ..node };
        let is_current = asked == node && !has_ended;
        ensure!(state.is_current(asked) == is_current);
        ensure!(state.has_ended(asked) == (asked <= node && !is_current));
        ensure!(state.is_active(asked) == (is_current && !is_cut_off));
        ensure!(state.is_partially_fenced(asked) == (is_current && is_cut_off));
        ensure!(state.is_being_fenced(asked) == (is_current && !record.fencers.is_empty()));
    }
    for volume in VOLUMES {
        ensure!(
            state.is_fenced_on(node, volume)
                == (has_ended || is_cut_off && !record.unfenced_volumes.contains(&volume))
        );
    }
    let served = state.opens().filter(|(_, open)| server_of(open) == Some(node));
    let served: Vec<_> = served.map(|(_, open)| open.id).collect();
    ensure!(state.node_open_count(node) == served.len() && state.node_opens(node).eq(served));
    Ok(())
}

/// A node that has installed a snapshot has missed the effects, and must find all its work in the state.
fn check_pending_effects(state: &ClusterState, node: NodeIncarnation) -> Result<()> {
    let leases = state.files().flat_map(|(_, file)| file.leases());
    let breaks = leases
        .filter_map(|(id, lease)| {
            Some((id, *lease.pending_notification().filter(|_| timer_of(lease).is_none())?))
        })
        .filter(|(id, _)| state.break_notifier(*id) == Some(node))
        .map(|(_, notification)| Effect::SendBreak { to: node, notification });
    let intents = state.intents().filter(|(_, intent)| intent.owner == node && intent.orphaned);
    let duties = state.duties().filter(|record| record.owner == node);
    let suspects = state
        .nodes()
        .filter(|(_, record)| record.status == NodeStatus::Suspected { fencer: node.node });
    let expected: Vec<_> = breaks
        .chain(intents.map(|(intent, _)| Effect::ResolveIntent { to: node.node, intent }))
        .chain(duties.map(|record| Effect::RunDuty { to: node.node, duty: record.duty.clone() }))
        .chain(suspects.map(|(id, record)| Effect::Fence {
            fencer: node.node,
            incarnation: record.node_incarnation(id),
        }))
        .collect();
    let found = state.pending_effects(node);
    ensure!(
        found.len() == expected.len() && expected.iter().all(|effect| found.contains(effect)),
        "{node:?} has not {expected:?}"
    );
    Ok(())
}

fn check_file(state: &ClusterState, key: FileKey, file: &FileState) -> Result<()> {
    let duty = state
        .duties()
        .find(|record| record.file() == key || record.replaced_open_file() == Some(key));
    ensure!(file.duty() == duty.map(|record| record.duty.id));
    ensure!(file.open_count() == file.opens().count());
    ensure!(
        file.is_being_overwritten()
            == state.intents().any(|(_, intent)| intent.target == Some(key))
    );
    ensure!(
        state.nodes_with_opens(key)
            == Vec::from_iter(BTreeSet::from_iter(file.opens().filter_map(server_of)))
    );
    ensure!(state.directory_version(key).is_some());
    let staged =
        state.intents().find(|(_, intent)| intent.staged.map(|staged| staged.file) == Some(key));
    ensure!(state.staged_intent(key) == staged.map(|(id, _)| id));
    let streams =
        state.opens().filter(|(_, open)| open.location.parent == key && open.location.is_stream());
    ensure!(state.open_streams(key) == BTreeSet::from_iter(streams.map(|(stream, _)| stream)));
    let unsent =
        file.leases().filter(|(_, lease)| lease.breaking.is_some() && timer_of(lease).is_none());
    ensure!(
        epochs(state.unsent_handle_breaks(key))
            == unsent.map(|(id, lease)| (id, lease.epoch)).collect()
    );
    let ending = file.leases().filter_map(|(id, lease)| match epoch_that_takes_read(lease) {
        None if lease.breaking.is_some() && final_state(lease).is_empty() => {
            Some((id, lease.epoch.wrapping_add(1)))
        }
        epoch => Some((id, epoch?)),
    });
    ensure!(epochs(state.pending_listing_breaks(key)) == ending.collect());
    Ok(())
}

fn epochs(leases: Vec<BrokenLease>) -> BTreeSet<(LeaseId, u16)> {
    leases
        .into_iter()
        .map(|BrokenLease { client_guid, key, epoch, .. }| (LeaseId { client_guid, key }, epoch))
        .collect()
}

fn epoch_that_takes_read(lease: &Lease) -> Option<u16> {
    lease
        .pending_notification()
        .filter(|notification| notification.new.is_empty())
        .map(|notification| notification.epoch)
}

fn check_open(state: &ClusterState, file: FileKey, open: &Open) -> Result<()> {
    let others = || ended_by_write(state, file, open);
    let will_cache =
        |lease: &Lease| !lease.breaking.map_or(lease.state, |running| running.target()).is_empty();
    let needs_break =
        others().any(|(_, lease)| will_cache(lease) || lease.state.contains(LeaseState::WRITE));
    ensure!(state.has_read_leases_to_break(file, open.id) == needs_break);
    let ending = others().filter_map(|(id, lease)| Some((id, epoch_that_takes_read(lease)?)));
    ensure!(epochs(state.pending_break_notifications(file, open.id)) == ending.collect());
    let is_unsent = others().any(|(id, lease)| {
        epoch_that_takes_read(lease).is_some()
            && timer_of(lease).is_none()
            && state.is_lease_reachable(id)
    });
    ensure!(state.has_unsent_read_breaks(file, open.id) == is_unsent);
    ensure!(
        state.has_handle_leases_to_break(file, open.id)
            == others().any(|(_, lease)| lease.state.contains(LeaseState::HANDLE))
    );
    let own_key = lease_of(state, open).and_then(|lease| lease.parent_key);
    let is_own =
        |id: LeaseId| id.client_guid == open.client_guid && Some(id.key) == own_key.map(Into::into);
    let is_cached = leases_of(state, open.location.listing_directory())
        .any(|(id, lease)| !is_own(id) && !lease.state.is_empty());
    ensure!(state.is_listing_cached(open.id) == is_cached);
    let is_moving = state.duties().any(|record| {
        matches!(record.duty.kind, DutyKind::Rename { file, directory: true, .. } if lies_beneath(&open.location, file))
    });
    ensure!(
        state.moving_directory_above(&open.location).is_some()
            == (is_moving && state.version() >= since::MOVED_OPENS)
    );
    let is_replaced = open.location.parent == hidden_location(file.volume).parent;
    let shown = open.former_path.as_ref().filter(|_| is_replaced).unwrap_or(&open.location.path);
    let share = state.share(open.share).map(|share| share.settings.name.as_str());
    ensure!(state.share_path(open) == (share, shown.as_str()));
    ensure!(open.is_resilient() == matches!(open.durability, OpenDurability::Resilient { .. }));
    ensure!(
        open.is_recoverable_without_response()
            == (open.generation > 1 || open.is_persistent() || !open.used)
    );
    Ok(())
}

fn check_lease(
    state: &ClusterState,
    key: FileKey,
    file: &FileState,
    id: LeaseId,
    lease: &Lease,
) -> Result<()> {
    let holders = || file.opens().filter(|open| open.lease_id() == Some(id));
    ensure!(holders().eq(file.lease_opens(id)), "{id:?} has other opens");
    ensure!(lease.is_exclusive() == is_exclusive(lease));
    let mut senders: BTreeSet<_> = holders().filter_map(server_of).collect();
    let sessions = state
        .sessions()
        .filter(|(_, session)| session.client_guid == id.client_guid && !id.key.is_oplock());
    let has_served_oplock = id.key.is_oplock() && !senders.is_empty();
    senders.extend(sessions.map(|(_, session)| session.incarnation));
    senders.retain(|node| !state.is_fenced_on(*node, key.volume));
    ensure!(state.is_lease_reachable(id) == (has_served_oplock || !senders.is_empty()));
    ensure!(state.break_notifier(id).map_or(senders.is_empty(), |node| senders.contains(&node)));
    for node in state.nodes().map(|(node, record)| record.node_incarnation(node)) {
        ensure!(state.can_send_break(id, node) == senders.contains(&node));
    }
    let (epoch, expected) = match lease.pending_notification() {
        Some(pending) => (pending.epoch, [true, true, timer_of(lease).is_some(), false]),
        None => (lease.epoch, [true; 4]),
    };
    ensure!(
        [-2, -1, 0, 1].map(|offset| lease.is_notification_sent(epoch.wrapping_add_signed(offset)))
            == expected
    );
    Ok(())
}
