//! Acknowledgements that are wrong, early or missing, and leases of version 1 ([MS-SMB2] 3.3.2.1, 3.3.2.5, 3.3.5.22).

use std::time::Duration;

use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::LeaseContext;
use holdfast_proto::msg::oplock_break::{LeaseBreak, OplockBreak};
use holdfast_proto::msg::{CreateRequest, OplockBreakAcknowledgment, OplockBreakResponse};
use holdfast_proto::types::{AccessMask, CreateDisposition, FileId, Guid, LeaseState, OplockLevel};
use tokio::time::Instant;

use super::client::{RuleClient, SETTLE_TIME, TIMER_SLACK};
use super::{RuleResult, RuleRun, RuleViolation, expect, expect_one_of, requests};

const CASES: usize = 12;

/// What the holder of a file caches. All of these include WRITE, so that a contender waits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HeldCaching {
    Oplock(OplockLevel),
    Lease { key: Guid, state: LeaseState, is_v2: bool },
}

#[derive(Debug)]
struct BreakCase {
    caching: HeldCaching,
    is_persistent: bool,
    /// The contender overwrites the file. Otherwise it only opens it.
    overwrites: bool,
    /// The oplock level or lease state in the holder's acknowledgement. None if it sends none.
    acknowledged: Option<u8>,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    let share = RuleRun::share_name(true);
    let holder = run.new_client(&share).await?;
    let contender = run.new_client(&share).await?;
    for _ in 0..CASES {
        let case = BreakCase::draw(run);
        run.begin_case(&case);
        case.check(run, &holder, &contender).await?;
    }
    Ok(())
}

impl BreakCase {
    fn draw(run: &mut RuleRun) -> BreakCase {
        let (caching, acknowledged) = if run.percent(50) {
            let levels = [
                OplockLevel::NONE,
                OplockLevel::LEVEL_II,
                OplockLevel::EXCLUSIVE,
                OplockLevel::BATCH,
                OplockLevel::LEASE,
            ];
            (HeldCaching::Oplock(run.pick(&levels[2..4])), run.pick(&levels).0)
        } else {
            let states = [
                LeaseState::NONE,
                LeaseState::READ,
                LeaseState::RH,
                LeaseState::RW,
                LeaseState::RWH,
            ];
            let state = run.pick(&states[3..]);
            let lease = HeldCaching::Lease { key: run.new_guid(), state, is_v2: run.percent(50) };
            (lease, run.pick(&states).0 as u8)
        };
        BreakCase {
            caching,
            // An open with an oplock does not become persistent.
            is_persistent: matches!(caching, HeldCaching::Lease { .. }) && run.percent(40),
            overwrites: run.percent(30),
            acknowledged: run.percent(88).then_some(acknowledged),
        }
    }

    /// What the break leaves, as the state of a lease.
    fn remaining(&self) -> LeaseState {
        match self.caching {
            _ if self.overwrites => LeaseState::NONE,
            HeldCaching::Oplock(_) => LeaseState::READ,
            HeldCaching::Lease { state, .. } => state.without(LeaseState::WRITE),
        }
    }

    fn acknowledgement(&self, file_id: FileId, value: u8) -> OplockBreakAcknowledgment {
        match self.caching {
            HeldCaching::Oplock(_) => OplockBreakAcknowledgment::Oplock(OplockBreak {
                oplock_level: OplockLevel(value),
                file_id,
            }),
            HeldCaching::Lease { key, .. } => {
                let lease_state = LeaseState(value.into());
                OplockBreakAcknowledgment::Lease(LeaseBreak {
                    flags: 0,
                    lease_key: key,
                    lease_state,
                })
            }
        }
    }

    /// The refusal of an acknowledgement, and what the holder caches afterwards. None if the break goes on.
    fn result_of(&self, value: u8) -> (Option<NtStatus>, Option<LeaseState>) {
        let HeldCaching::Oplock(held) = self.caching else {
            return match self.remaining().contains(LeaseState(value.into())) {
                true => (None, Some(LeaseState(value.into()))),
                false => (Some(NtStatus::REQUEST_NOT_ACCEPTED), None),
            };
        };
        let refusal = match OplockLevel(value) {
            OplockLevel::LEVEL_II => return (None, Some(self.remaining())),
            OplockLevel::NONE => None,
            OplockLevel::EXCLUSIVE if held == OplockLevel::BATCH => None,
            OplockLevel::LEASE => Some(NtStatus::INVALID_PARAMETER),
            _ => Some(NtStatus::INVALID_OPLOCK_PROTOCOL),
        };
        (refusal, Some(LeaseState::NONE))
    }

    async fn open_cached(
        &self,
        run: &mut RuleRun,
        holder: &RuleClient,
        name: &str,
    ) -> RuleResult<FileId> {
        let mut request = requests::create(name, requests::READ_WRITE);
        request.contexts.durable_request_v2 =
            self.is_persistent.then(|| requests::durable(run.new_guid(), true, 0));
        request.requested_oplock_level = match self.caching {
            HeldCaching::Oplock(level) => level,
            HeldCaching::Lease { key, state, is_v2 } => {
                request.contexts.lease = Some(requests::lease(key, state, is_v2));
                OplockLevel::LEASE
            }
        };
        let open = holder.open(request.clone()).await?;
        expect("the oplock level", open.oplock_level, request.requested_oplock_level)?;
        let describe = |lease: LeaseContext| (lease.lease_state, lease.v2.is_some());
        expect(
            "the lease",
            open.contexts.lease.map(describe),
            request.contexts.lease.map(describe),
        )?;
        Ok(open.file_id)
    }

    async fn check(
        &self,
        run: &mut RuleRun,
        holder: &RuleClient,
        contender: &RuleClient,
    ) -> RuleResult {
        let name = run.new_name();
        let file_id = self.open_cached(run, holder, &name).await?;
        self.check_early_acknowledgement(holder, file_id).await?;
        let create_disposition =
            if self.overwrites { CreateDisposition::OVERWRITE } else { CreateDisposition::OPEN };
        let request =
            CreateRequest { create_disposition, ..requests::open(&name, AccessMask::WRITE_DATA) };
        let started_at = Instant::now();
        let timed_open = async { (contender.open(request).await, started_at.elapsed()) };
        let (kept, (opened, waited)) = futures::join!(self.react(holder, file_id), timed_open);
        let kept = kept?;
        let opened = opened?;
        let timers = run.world.plan.timers;
        let timeout = Duration::from_millis(match self.is_persistent {
            true => timers.break_ack_persistent_millis,
            false => timers.break_ack_millis,
        });
        let expected_wait = match kept {
            Some(_) => Duration::ZERO..SETTLE_TIME,
            None => timeout - SETTLE_TIME..timeout + TIMER_SLACK,
        };
        if !expected_wait.contains(&waited) {
            return Err(RuleViolation(format!(
                "the contender waits {waited:?}, not {expected_wait:?}"
            )));
        }
        // A write shows whether the server still counts on the holder's cache.
        contender.perform(requests::write(opened.file_id, 0, 1)).await?;
        let is_broken_again = holder.next_break().await?.is_some();
        expect("a second break", is_broken_again, kept.is_some_and(|state| !state.is_empty()))?;
        holder.close(file_id).await?;
        contender.close(opened.file_id).await
    }

    async fn check_early_acknowledgement(
        &self,
        holder: &RuleClient,
        file_id: FileId,
    ) -> RuleResult {
        let refusal = holder.refusal(self.acknowledgement(file_id, 0)).await?;
        let HeldCaching::Oplock(_) = self.caching else {
            return expect(
                "the refusal of an early acknowledgement",
                refusal,
                Some(NtStatus::UNSUCCESSFUL),
            );
        };
        expect(
            "the refusal of an early acknowledgement",
            refusal,
            Some(NtStatus::INVALID_DEVICE_STATE),
        )?;
        let other_id = FileId { persistent: file_id.persistent + 1, ..file_id };
        let refusal = holder.refusal(self.acknowledgement(other_id, 0)).await?;
        expect(
            "the refusal of an acknowledgement for another open",
            refusal,
            Some(NtStatus::FILE_CLOSED),
        )
    }

    /// Receives the break and acknowledges it. Returns what the holder keeps; None if the break has to time out.
    async fn react(&self, holder: &RuleClient, file_id: FileId) -> RuleResult<Option<LeaseState>> {
        match (holder.next_break().await?, self.caching) {
            (Some(OplockBreakResponse::Oplock(notification)), HeldCaching::Oplock(_)) => {
                let level = if self.overwrites { OplockLevel::NONE } else { OplockLevel::LEVEL_II };
                expect("the break", notification, OplockBreak { oplock_level: level, file_id })?;
            }
            (
                Some(OplockBreakResponse::LeaseNotification(notification)),
                HeldCaching::Lease { state, is_v2, .. },
            ) => {
                expect(
                    "the break",
                    (
                        notification.current_lease_state,
                        notification.new_lease_state,
                        notification.new_epoch,
                    ),
                    (state, self.remaining(), if is_v2 { 2 } else { 0 }),
                )?;
            }
            (other, _) => return Err(RuleViolation(format!("the holder gets {other:?}"))),
        }
        let Some(value) = self.acknowledged else { return Ok(None) };
        let (refusal, kept) = self.result_of(value);
        let acknowledgement = self.acknowledgement(file_id, value);
        expect(
            "the refusal of the acknowledgement",
            holder.refusal(acknowledgement).await?,
            refusal,
        )?;
        if kept.is_some() {
            let statuses = [
                NtStatus::UNSUCCESSFUL,
                NtStatus::INVALID_DEVICE_STATE,
                NtStatus::INVALID_OPLOCK_PROTOCOL,
            ];
            let refusal = holder.refusal(self.acknowledgement(file_id, 0)).await?;
            expect_one_of("the refusal of a second acknowledgement", refusal, &statuses.map(Some))?;
        }
        Ok(kept)
    }
}
