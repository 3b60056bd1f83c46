//! The course of lease breaks, and who notifies their clients (`docs/design/handles.md`).

use anyhow::{Result, ensure};
use holdfast_cluster::command::{Command, LeaseName, OpenDurability};
use holdfast_cluster::effect::Effect;
use holdfast_cluster::outcome::CommandRefusal::{
    InvalidDeviceState, InvalidOplockProtocol, InvalidParameter, ObjectNameNotFound,
    RequestNotAccepted, StaleOpen, Unsuccessful,
};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{
    BreakTimer, ClusterState, Lease, LeaseId, Open, PendingBreak, level_of_state, state_of_level,
};
use holdfast_proto::types::{FileKey, LeaseState};

use super::obstacles::Obstacle::Wait;
use super::{LogTransition, Obstacles, lease_of, leases_of, server_of};
use crate::since;

/// True while the client may have data that it has not written back.
pub fn is_exclusive(lease: &Lease) -> bool {
    lease.state.contains(LeaseState::WRITE)
        || lease.breaking.is_some_and(|running| running.was_exclusive)
}

/// What is left of a lease after all breaks that are decided.
pub fn final_state(lease: &Lease) -> LeaseState {
    lease
        .breaking
        .map_or(lease.state, |running| running.next_target.unwrap_or(running.notification.new))
}

pub fn timer_of(lease: &Lease) -> Option<BreakTimer> {
    lease.breaking.and_then(|running| running.timer)
}

fn holders(state: &ClusterState, id: LeaseId) -> impl Iterator<Item = &Open> {
    state.opens().map(|(_, open)| open).filter(move |open| open.lease_id() == Some(id))
}

/// True if its client can acknowledge a break, now or after a reconnect. Other leases just end.
pub fn can_be_broken(state: &ClusterState, id: LeaseId) -> bool {
    state.is_lease_reachable(id) || holders(state, id).any(Open::is_persistent)
}

/// The leases that a write through `open` ends: those of others, and its own level II oplock.
pub fn ended_by_write<'a>(
    state: &'a ClusterState,
    file: FileKey,
    open: &Open,
) -> impl Iterator<Item = (LeaseId, &'a Lease)> {
    leases_of(state, file).filter(|(id, lease)| {
        Some(*id) != open.lease_id() || id.key.is_oplock() && !is_exclusive(lease)
    })
}

pub fn delays_write(state: &ClusterState, file: FileKey, open: &Open) -> bool {
    ended_by_write(state, file, open).any(|(id, lease)| {
        can_be_broken(state, id)
            && (is_exclusive(lease)
                || lease.breaking.is_some_and(|running| !running.target().is_empty()))
    })
}

/// True if a request waits for the client of `other` to stop caching its handle.
pub fn awaits_handle(state: &ClusterState, other: &Open, own: Option<LeaseId>) -> bool {
    other.lease_id().is_some_and(|id| Some(id) != own && can_be_broken(state, id))
        && super::caches(state, other, LeaseState::HANDLE)
}

/// The lease that a command is about, unless it names an earlier instance.
fn named_lease(step: &LogTransition<'_>) -> Option<LeaseId> {
    match *step.command() {
        Command::AckLeaseBreak { client_guid, key, .. } => {
            Some(LeaseId { client_guid, key: key.into() })
        }
        Command::AckOplockBreak { .. } => step.named_open()?.1.lease_id(),
        Command::BreakSent { client_guid, key, instance, .. }
        | Command::WithdrawLease { client_guid, key, instance, .. } => {
            let id = LeaseId { client_guid, key };
            (step.before.lease(id)?.1.instance == instance).then_some(id)
        }
        _ => None,
    }
}

pub fn add_obstacles(step: &LogTransition<'_>, obstacles: &mut Obstacles) {
    let state = step.before;
    let id = named_lease(step);
    let lease = id.and_then(|id| state.lease(id)).map(|(_, lease)| lease);
    let running = lease.and_then(|lease| *lease.breaking);
    match (step.command(), step.named_open()) {
        (Command::BreakSent { incarnation, .. }, _) => {
            obstacles.add_if(*incarnation != step.submitter(), InvalidParameter)
        }
        (Command::WithdrawLease { .. }, _) => {
            let is_served =
                |id| holders(state, id).any(|open| server_of(open) == Some(step.submitter()));
            obstacles.add_if(id.is_some_and(|id| !is_served(id)), StaleOpen);
        }
        (Command::AckLeaseBreak { state: kept, .. }, _) => match running {
            Some(running) => {
                obstacles.add_if(!running.target().contains(*kept), RequestNotAccepted)
            }
            None => obstacles
                .add_if(true, if lease.is_some() { Unsuccessful } else { ObjectNameNotFound }),
        },
        (Command::AckOplockBreak { level, .. }, _) => match lease {
            Some(oplock) if running.is_some() => obstacles
                .add_if(state_of_level(*level).contains(oplock.state), InvalidOplockProtocol),
            Some(oplock) if oplock.state.is_empty() => {
                obstacles.add_if(true, InvalidOplockProtocol)
            }
            _ => obstacles.add_if(true, InvalidDeviceState),
        },
        (Command::BreakForIo { .. }, Some((file, open))) => {
            obstacles.add_if(delays_write(state, file, open), Wait)
        }
        (Command::BreakHandles { .. }, Some((file, open))) => obstacles.add_if(
            super::opens_of(state, file).any(|other| awaits_handle(state, other, open.lease_id())),
            Wait,
        ),
        _ => {}
    }
}

pub fn check(step: &LogTransition<'_>) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    for (id, lease) in after.files().flat_map(|(_, file)| file.leases()) {
        let Some((_, earlier)) = before.lease(id) else { continue };
        check_notification(step, id, earlier, lease)?;
        let is_same_lease = holders(before, id).any(|open| after.open(open.id).is_some());
        if step.is_isolated() && is_same_lease {
            check_running_break(step, id, earlier, lease)?;
        }
    }
    let Some((file, open)) = step.named_open().filter(|_| step.is_isolated()) else {
        return Ok(());
    };
    match (step.command(), step.outcome()) {
        (_, Outcome::LeasesBroken { .. } | Outcome::Locked { replayed: false, .. }) => {
            ensure!(
                ended_by_write(after, file, open).all(|(_, lease)| final_state(lease).is_empty()),
                "a lease outlives a write"
            )
        }
        (
            Command::AckOplockBreak { .. },
            Outcome::Done | Outcome::Refused(InvalidOplockProtocol),
        ) => {
            let is_breaking_again =
                lease_of(after, open).is_some_and(|oplock| oplock.pending_notification().is_some());
            let level = lease_of(after, open).map_or(0, |oplock| level_of_state(oplock.state).0);
            ensure!(
                is_breaking_again || after.open(open.id).is_some_and(|open| open.oplock == level),
                "the open has another oplock"
            );
        }
        _ => {}
    }
    Ok(())
}

/// A notification that has not been sent always has a node that was asked to send it.
fn check_notification(
    step: &LogTransition<'_>,
    id: LeaseId,
    earlier: &Lease,
    lease: &Lease,
) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    if let Some(timer) = timer_of(lease) {
        let can_acknowledge = after.can_send_break(id, timer.sent_by) || after.has_lost_sessions();
        // An oplock ends with its open, so the timeout takes nothing from a client that has closed it.
        let is_given_up = matches!(id.key, LeaseName::Oplock(open) if after.open(open).is_some_and(|open| open.is_closing()));
        ensure!(
            can_acknowledge || is_given_up,
            "the timer of {id:?} runs, but its client may have missed the break"
        );
        return Ok(());
    }
    let Some(notification) =
        lease.pending_notification().filter(|_| after.break_notifier(id).is_some())
    else {
        return Ok(());
    };
    let had_sender = earlier.pending_notification() == Some(notification)
        && timer_of(earlier).is_none()
        && before.break_notifier(id).is_some_and(|node| after.can_send_break(id, node));
    let gets_sender = step.result.effects.iter().any(|effect| {
        matches!(effect, Effect::SendBreak { to, notification: sent } if sent == notification && after.can_send_break(id, *to))
    });
    ensure!(had_sender || gets_sender, "nobody sends {notification:?}");
    Ok(())
}

fn check_running_break(
    step: &LogTransition<'_>,
    id: LeaseId,
    earlier: &Lease,
    lease: &Lease,
) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    if let Some(running) = *lease.breaking {
        ensure!(running.was_exclusive == is_exclusive(earlier));
        ensure!(
            running.notification.epoch == lease.epoch
                && running.next_target != Some(running.target())
        );
    }
    let is_named = named_lease(step) == Some(id);
    let is_persistent = holders(before, id).any(Open::is_persistent);
    match (step.successful_command().filter(|_| is_named), *earlier.breaking) {
        (Some(Command::WithdrawLease { state, .. }), _) => {
            check_withdrawal(step, id, *state, earlier, lease)?
        }
        (Some(&Command::BreakSent { incarnation, epoch, .. }), _) => {
            let mut expected = earlier.clone();
            if earlier.pending_notification().is_some_and(|sent| sent.epoch == epoch)
                && before.can_send_break(id, incarnation)
            {
                let timers = before.timers();
                let millis = if is_persistent {
                    timers.break_ack_persistent_millis
                } else {
                    timers.break_ack_millis
                };
                let timer = timer_of(earlier).or(Some(BreakTimer {
                    sent_by: incarnation,
                    deadline: after.time().plus_millis(millis),
                }));
                *expected.breaking =
                    earlier.breaking.map(|running| PendingBreak { timer, ..running });
                *expected.unsent_notification = None;
            }
            ensure!(*lease == expected, "the lease is not {expected:?}");
        }
        (Some(Command::AckLeaseBreak { state, .. }), _) => {
            ensure!(final_state(lease) == final_state(earlier) & *state);
            let may_stay_unused =
                |open: &Open| open.is_persistent() && step.has_version(since::SINGLE_NAMES);
            let used = holders(before, id).map(|open| open.used || !may_stay_unused(open));
            ensure!(used.eq(holders(after, id).map(|open| open.used)), "other opens count as used");
        }
        (None, Some(running)) => check_unanswered_break(step, id, running, earlier, lease)?,
        _ => {}
    }
    Ok(())
}

/// Without an acknowledgement, a break ends only at its deadline or when nobody can get it any more.
fn check_unanswered_break(
    step: &LogTransition<'_>,
    id: LeaseId,
    running: PendingBreak,
    earlier: &Lease,
    lease: &Lease,
) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    let is_due = *step.command() == Command::Tick
        && !before.has_lost_sessions()
        && running.timer.is_some_and(|timer| timer.deadline <= after.time());
    let awaits_session = step.has_version(since::BREAK_AWAITS_LOST_SESSION)
        && holders(after, id).any(|open| !open.is_disconnected());
    let is_left = before.is_lease_reachable(id)
        && !can_be_broken(after, id)
        && !awaits_session
        && matches!(id.key, LeaseName::Key(_));
    if is_due || is_left {
        ensure!(lease.state.is_empty() && lease.breaking.is_none(), "the break of {id:?} goes on");
    } else if can_be_broken(after, id) || before.is_lease_reachable(id) && awaits_session {
        ensure!(
            lease.epoch == earlier.epoch && lease.breaking.is_some(),
            "the break of {id:?} ends early"
        );
        ensure!(
            final_state(earlier).contains(final_state(lease)),
            "a further break of {id:?} is forgotten"
        );
    }
    Ok(())
}

/// A client loses flags silently only if no response can have granted them.
fn check_withdrawal(
    step: &LogTransition<'_>,
    id: LeaseId,
    flags: LeaseState,
    earlier: &Lease,
    lease: &Lease,
) -> Result<()> {
    if holders(step.before, id).count() > 1 {
        let is_notified = earlier.state.is_empty() || lease.pending_notification().is_some();
        ensure!(
            final_state(lease).is_empty() && is_notified,
            "a shared lease is withdrawn without a break"
        );
        return Ok(());
    }
    let left = if flags.contains(LeaseState::READ) {
        LeaseState::NONE
    } else {
        final_state(earlier).without(flags)
    };
    ensure!(lease.state == left && lease.breaking.is_none(), "the lease is not {left:?}");
    if let Some(running) = *earlier.breaking {
        let correction =
            lease.pending_notification().map(|it| (it.current, it.new, it.epoch, it.ack_required));
        let expected = (running.target(), left, earlier.epoch.wrapping_add(1), false);
        ensure!(correction == (running.target() != left).then_some(expected));
    }
    let is_durable = |state| {
        holders(state, id).any(|open| matches!(open.durability, OpenDurability::Durable { .. }))
    };
    let ends_durability =
        flags.contains(LeaseState::HANDLE) && step.has_version(since::WITHDRAWAL_ENDS_DURABILITY);
    ensure!(is_durable(step.after) == (is_durable(step.before) && !ends_durability));
    Ok(())
}
