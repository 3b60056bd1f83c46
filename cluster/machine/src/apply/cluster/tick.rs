//! Carries out the deadlines that are due. Each is first checked against the present state.

use holdfast_proto::types::OpenId;

use crate::apply::*;
use crate::state::{DeadlineAction, OpenBinding, ShareMode, WaitNumber, WaitTarget};

/// Most deadlines that one tick carries out. The opens of a failed node are due all at once. The next tick carries out
/// the rest, because a deadline is a lower bound.
const DEADLINES_PER_TICK_MAX: usize = 8_192;

impl StateTransition<'_> {
    pub(in crate::apply) fn tick(&mut self) -> CommandResult {
        if self.state.has_lost_sessions() {
            // Their clients still count as connected, so their lease breaks would time out.
            return Ok(Outcome::Done);
        }
        let mut expired = Vec::new();
        for _ in 0..DEADLINES_PER_TICK_MAX {
            let Some(&(at, action)) = self.state.indexes.deadlines.get_min() else { break };
            if at > self.state.time {
                break;
            }
            self.state.indexes.deadlines.remove(&(at, action));
            if let DeadlineAction::Open { open, generation } = action {
                let due = self.state.open(open).is_some_and(|open_record| {
                    open_record.is_disconnected() && open_record.generation == generation
                });
                if due && self.extend_for_outage(open) {
                    continue;
                }
                sometimes!("open_expires", due);
                if due {
                    expired.push(open);
                }
                continue;
            }
            self.expire_opens(std::mem::take(&mut expired));
            match action {
                DeadlineAction::Open { .. } => {}
                DeadlineAction::Break { file, lease, epoch } => {
                    let due = self.state.lease(lease).is_some_and(|(lease_file, current)| {
                        lease_file == file && current.epoch == epoch && current.breaking.is_some()
                    });
                    if due {
                        sometimes!("break_is_not_acknowledged_in_time");
                        self.expire_break(file, lease);
                    }
                }
                DeadlineAction::Wait(number) => self.time_out_wait(number),
                DeadlineAction::Address(address) => self.make_address_assignable(address),
            }
        }
        self.expire_opens(expired);
        Ok(Outcome::Done)
    }

    /// Moves the deadline of a disconnected open whose client could not reconnect for its whole timeout, because of an
    /// outage that has ended, or because no node reaches its volume now. False if the open expires.
    fn extend_for_outage(&mut self, id: OpenId) -> bool {
        let Some((file, open)) = self.state.file_of_open(id).zip(self.state.open(id)) else {
            return false;
        };
        let deadline = match self.state.is_volume_unreachable(file.volume) {
            true => Some(self.reconnect_deadline(open.durability)),
            false => self.state.expiry_of(open),
        };
        let Some(deadline) = deadline.filter(|deadline| *deadline > self.state.time) else {
            return false;
        };
        self.bind_open(id, OpenBinding::Disconnected { deadline });
        true
    }

    /// Closes opens whose clients did not reconnect.
    pub(in crate::apply) fn expire_opens(&mut self, opens: Vec<OpenId>) {
        for duty in self.force_close(opens) {
            self.dispatch_duty(duty);
        }
    }

    /// Refuses a request that has waited long enough. The break that it waited for goes on.
    fn time_out_wait(&mut self, number: WaitNumber) {
        // Those before it in the queue have timed out first, and it may have waited only for them.
        if self
            .state
            .waits
            .get(&number)
            .is_some_and(|wait| matches!(wait.target, WaitTarget::Guards(_)))
        {
            self.resolve_waits();
        }
        let Some(wait) = self.state.waits.get(&number).cloned() else { return };
        let (terms, file, overwrites) = match &wait.command {
            Command::OpenFile { terms, file, .. } => (Some(terms), Some(*file), false),
            Command::BeginCreate { terms, target, .. } => (Some(terms), *target, true),
            _ => (None, None, false),
        };
        // A request that has not passed its guards knows nothing about the file. FILE_NOT_AVAILABLE claims nothing.
        let conflict = terms
            .filter(|_| !matches!(wait.target, WaitTarget::Guards(_)))
            .zip(file)
            .and_then(|(terms, file)| {
                let mode = ShareMode::of_contender(terms.access, terms.share_access, overwrites);
                Some(self.state.file(file)?.share_modes_conflict(mode))
            })
            .unwrap_or(false);
        sometimes!("contender_waited_long_enough");
        let refusal = if conflict {
            CommandRefusal::SharingViolation
        } else {
            CommandRefusal::FileNotAvailable
        };
        self.resolve_wait(number, Outcome::Refused(refusal));
    }
}
