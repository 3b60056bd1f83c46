//! CREATEs that are sent again, on their own connection and on a new one.

use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::DurableHandleFlags;
use holdfast_proto::msg::{CreateRequest, CreateResponse};
use holdfast_proto::types::{AccessMask, CreateDisposition, FileId, OplockLevel};
use tokio::time::sleep;

use super::{KeptOpen, ReclaimDefect};
use crate::rules::client::{RuleClient, SETTLE_TIME, refusal_of};
use crate::rules::{RuleResult, RuleRun, RuleViolation, expect, requests};

/// [MS-SMB2] 3.3.5.9.10: an open that is not persistent is found again only if it has access to data or deletion.
pub(super) async fn check_replay_eligibility(run: &mut RuleRun, client: &RuleClient) -> RuleResult {
    use AccessMask as Access;
    for access in [
        Access::READ_DATA,
        Access::EXECUTE,
        Access::WRITE_DATA,
        Access::APPEND_DATA,
        Access::DELETE,
        Access::READ_EA,
    ] {
        run.begin_case(&("a replay", access));
        let mut request = requests::open(&run.new_name(), access);
        request.create_disposition = CreateDisposition::OPEN_IF;
        request.contexts.durable_request_v2 = Some(requests::durable(run.new_guid(), false, 0));
        let first = client.open(request.clone()).await?.file_id;
        let second = client.replay(request).await?.map(|open| open.file_id);
        expect(
            "that the replay gets the same open",
            second.map(|id| id == first),
            Ok(access != Access::READ_EA),
        )?;
        for file_id in second.into_iter().filter(|id| *id != first).chain([first]) {
            client.close(file_id).await?;
        }
    }
    Ok(())
}

/// The CreateGuid of a CREATE that waits for a break is in use, but only for its own client.
pub(super) async fn check_replay_during_wait(run: &mut RuleRun, client: &RuleClient) -> RuleResult {
    run.begin_case(&"a CREATE is sent again while it waits");
    let holder = run.new_client(&client.logon.share).await?;
    let name = run.new_name();
    let cached = CreateRequest {
        requested_oplock_level: OplockLevel::BATCH,
        ..requests::create(&name, requests::READ_WRITE)
    };
    let cached = holder.open(cached).await?.file_id;
    let mut request = requests::open(&name, AccessMask::READ_DATA);
    request.contexts.durable_request_v2 = Some(requests::durable(run.new_guid(), false, 0));
    let other_file = CreateRequest {
        name: run.new_name(),
        create_disposition: CreateDisposition::CREATE,
        ..request.clone()
    };
    let meanwhile = async {
        sleep(SETTLE_TIME).await;
        let replayed = client.replay(request.clone()).await?;
        expect(
            "the refusal of a replay",
            refusal_of(&replayed),
            Some(NtStatus::FILE_NOT_AVAILABLE),
        )?;
        let refusal = client.refusal(other_file.clone()).await?;
        expect("the refusal of the same CreateGuid", refusal, Some(NtStatus::DUPLICATE_OBJECTID))?;
        holder.open_briefly(other_file).await?;
        holder.close(cached).await
    };
    futures::try_join!(client.open_briefly(request.clone()), meanwhile).map(drop)
}

impl KeptOpen {
    pub(super) async fn check_replay(&self, run: &mut RuleRun) -> RuleResult {
        run.begin_case(self);
        let first = run.new_client(&RuleRun::share_name(self.is_available)).await?;
        let open = first.open(self.request.clone()).await?;
        let replayed = first.replay(self.request.clone()).await?;
        let replayed =
            replayed.map_err(|status| RuleViolation(format!("a replay gets {status:?}")))?;
        self.check_grant(run, &replayed)?;
        let describe = |open: &CreateResponse| {
            (open.file_id, open.create_action, open.oplock_level, open.contexts.lease)
        };
        expect("the response to a replay", describe(&replayed), describe(&open))?;
        let again = CreateRequest {
            create_disposition: CreateDisposition::OPEN_IF,
            ..self.request.clone()
        };
        expect(
            "the refusal of the same CreateGuid",
            first.refusal(again).await?,
            Some(NtStatus::DUPLICATE_OBJECTID),
        )?;
        if self.granted().is_none() || run.percent(30) {
            return self.check_replay_after_use(run, &first, open.file_id).await;
        }
        let logon = first.logon.clone();
        drop(first);
        sleep(SETTLE_TIME).await;
        for defect in [self.draw_replay_defect(run), ReclaimDefect::Nothing] {
            run.record_step(&defect);
            let logon = self.next_logon(run, &logon, defect);
            let client = run.log_on(logon).await?;
            let mut request = self.defective_request(run, defect);
            if let Some(durable) = &mut request.contexts.durable_request_v2
                && defect == ReclaimDefect::OtherPersistence
            {
                durable.flags = DurableHandleFlags::NONE;
            }
            let replayed = client.replay(request).await?;
            expect(
                "the refusal of the replay",
                refusal_of(&replayed),
                self.replay_refusal(defect),
            )?;
            if let Ok(replayed) = replayed {
                expect(
                    "the open of the replay",
                    replayed.file_id.persistent,
                    open.file_id.persistent,
                )?;
                return client.close(replayed.file_id).await;
            }
        }
        Ok(())
    }

    fn draw_replay_defect(&self, run: &mut RuleRun) -> ReclaimDefect {
        use ReclaimDefect::*;
        // Another client finds only a persistent open.
        let other_client = if self.is_persistent() { OtherClient } else { OtherUser };
        run.pick(&[
            OtherUser,
            other_client,
            OtherShare,
            OtherLeaseKey,
            OtherPersistence,
            OtherAccess,
            OtherSharing,
            OtherOptions,
        ])
    }

    /// [MS-SMB2] 3.3.5.9, "Open Execution".
    fn replay_refusal(&self, defect: ReclaimDefect) -> Option<NtStatus> {
        use ReclaimDefect::*;
        match defect {
            OtherUser => Some(NtStatus::ACCESS_DENIED),
            OtherClient | OtherLeaseKey => self.has_lease().then_some(NtStatus::ACCESS_DENIED),
            OtherShare => Some(NtStatus::OBJECT_NAME_NOT_FOUND),
            OtherPersistence => self.is_persistent().then_some(NtStatus::INVALID_PARAMETER),
            OtherAccess | OtherSharing | OtherOptions => {
                self.is_persistent().then_some(NtStatus::CONTEXT_MISMATCH)
            }
            _ => None,
        }
    }

    /// An open that was used is not eligible any more. A replay for another name is then a new CREATE, unless both
    /// opens would be persistent.
    async fn check_replay_after_use(
        &self,
        run: &mut RuleRun,
        client: &RuleClient,
        file_id: FileId,
    ) -> RuleResult {
        client.perform(requests::write(file_id, 0, 1)).await?;
        let mut request = CreateRequest { name: run.new_name(), ..self.request.clone() };
        if let Some(lease) = request.contexts.lease.as_mut().filter(|_| !self.is_persistent()) {
            lease.lease_key = run.new_guid();
        }
        let is_replay = run.percent(50);
        run.record_step(&("after a write", is_replay));
        let opened = if is_replay {
            client.replay(request).await?
        } else {
            client.try_open(request).await?
        };
        let refusal =
            if is_replay { NtStatus::FILE_NOT_AVAILABLE } else { NtStatus::DUPLICATE_OBJECTID };
        expect(
            "the refusal of the CREATE",
            refusal_of(&opened),
            self.is_persistent().then_some(refusal),
        )?;
        if let Ok(second) = opened {
            expect("that the open is the first one", second.file_id == file_id, false)?;
            client.close(second.file_id).await?;
        }
        client.close(file_id).await
    }
}
