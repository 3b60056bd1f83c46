//! Reconnects of an open that has lost its connection: wrong ones, late ones and the right one.

use std::time::Duration;

use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{CtlCode, ResiliencyRequest};
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::info::file::FilePositionInformation;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::msg::create::{DurableHandleReconnect, DurableHandleReconnectV2};
use holdfast_proto::types::{FileId, OpenId};
use tokio::time::sleep;

use super::{KeptOpen, OpenKind, ReclaimDefect, SHORT_TIMEOUT};
use crate::rules::client::{RuleClient, SETTLE_TIME, TIMER_SLACK, refusal_of};
use crate::rules::{RuleResult, RuleRun, expect, requests};

const POSITION: i64 = 77;

impl KeptOpen {
    fn uses_reconnect_v2(&self) -> bool {
        matches!(self.requested, OpenKind::Durable | OpenKind::Persistent)
    }

    fn reconnect(
        &self,
        run: &mut RuleRun,
        mut file_id: FileId,
        defect: ReclaimDefect,
    ) -> CreateRequest {
        let mut request = self.defective_request(run, defect);
        let contexts = &mut request.contexts;
        contexts.durable_request = None;
        contexts.durable_request_v2 = (defect == ReclaimDefect::BothContexts)
            .then(|| requests::durable(self.create_guid, false, 0));
        if defect == ReclaimDefect::OtherFileId {
            file_id.persistent ^= 1 << 50;
        }
        if self.uses_reconnect_v2() {
            let create_guid = if defect == ReclaimDefect::OtherCreateGuid {
                run.new_guid()
            } else {
                self.create_guid
            };
            let flags = requests::durable_flags(
                self.is_persistent() != (defect == ReclaimDefect::OtherPersistence),
            );
            contexts.durable_reconnect_v2 =
                Some(DurableHandleReconnectV2 { file_id, create_guid, flags });
        } else {
            contexts.durable_reconnect = Some(DurableHandleReconnect { file_id });
        }
        request
    }

    /// Why the reconnect of an open that waits for its client is refused.
    fn reconnect_refusal(&self, defect: ReclaimDefect) -> Option<NtStatus> {
        use ReclaimDefect::*;
        let not_found = NtStatus::OBJECT_NAME_NOT_FOUND;
        match defect {
            BothContexts => Some(NtStatus::INVALID_PARAMETER),
            _ if self.granted().is_none() => Some(not_found),
            OtherUser => Some(NtStatus::ACCESS_DENIED),
            OtherShare | LeaseMismatch => Some(not_found),
            OtherClient | OtherLeaseKey => self.has_lease().then_some(not_found),
            OtherName => self.has_lease().then_some(NtStatus::INVALID_PARAMETER),
            OtherCreateGuid => self.uses_reconnect_v2().then_some(not_found),
            OtherPersistence => self.is_persistent().then_some(not_found),
            // A persistent open is also found by its CreateGuid.
            OtherFileId => (!self.is_persistent()).then_some(not_found),
            Nothing | OtherLeaseVersion | OtherAccess | OtherSharing | OtherOptions => None,
        }
    }

    /// Opens the file, and gives the open a position and a lock.
    async fn open_and_use(&self, run: &RuleRun, client: &RuleClient) -> RuleResult<FileId> {
        let open = client.open(self.request.clone()).await?;
        self.check_grant(run, &open)?;
        let file_id = open.file_id;
        if self.requested == OpenKind::Resilient {
            let resiliency = ResiliencyRequest { timeout: self.timeout };
            client
                .perform(requests::fsctl(file_id, CtlCode::LMR_REQUEST_RESILIENCY, &resiliency))
                .await?;
        }
        let position = FilePositionInformation { current_byte_offset: POSITION };
        client
            .perform(requests::set_info(file_id, FileInformationClass::POSITION, &position))
            .await?;
        client.perform(requests::lock(file_id, 0)).await?;
        Ok(file_id)
    }

    pub(super) async fn check_reconnect(&self, run: &mut RuleRun) -> RuleResult {
        use ReclaimDefect::*;
        let defects = [
            OtherUser,
            OtherClient,
            OtherShare,
            OtherName,
            OtherLeaseKey,
            OtherLeaseVersion,
            LeaseMismatch,
            OtherCreateGuid,
            OtherPersistence,
            OtherFileId,
            BothContexts,
        ];
        run.begin_case(self);
        let first = run.new_client(&RuleRun::share_name(self.is_available)).await?;
        let file_id = self.open_and_use(run, &first).await?;
        let logon = first.logon.clone();
        drop(first);
        sleep(SETTLE_TIME).await;
        let mut is_kept = self.granted().is_some();
        self.check_listed(run, file_id, is_kept).await?;
        for _ in 0..2 {
            let defect = run.pick(&defects);
            run.record_step(&defect);
            let logon = self.next_logon(run, &logon, defect);
            let client = run.log_on(logon).await?;
            let opened = client.try_open(self.reconnect(run, file_id, defect)).await?;
            expect(
                "the refusal of the reconnect",
                refusal_of(&opened),
                self.reconnect_refusal(defect),
            )?;
            if let Ok(open) = opened {
                return client.close(open.file_id).await;
            }
        }
        is_kept &= self.maybe_end_wait(run, file_id).await?;
        let logon = self.next_logon(run, &logon, Nothing);
        let client = run.log_on(logon).await?;
        let opened = client.try_open(self.reconnect(run, file_id, Nothing)).await?;
        expect(
            "the refusal of the reconnect",
            refusal_of(&opened),
            (!is_kept).then_some(NtStatus::OBJECT_NAME_NOT_FOUND),
        )?;
        let Ok(open) = opened else {
            return client
                .open_briefly(requests::open(&self.request.name, requests::READ_WRITE))
                .await
                .map(drop);
        };
        let position = client.query_all(open.file_id).await?.position.current_byte_offset;
        expect("the position", position, POSITION)?;
        let refusal = client.refusal(requests::lock(open.file_id, 0)).await?;
        expect("the refusal to lock the locked byte", refusal, Some(NtStatus::LOCK_NOT_GRANTED))?;
        let refusal = client.refusal(self.reconnect(run, file_id, Nothing)).await?;
        expect(
            "the refusal of a second reconnect",
            refusal,
            Some(NtStatus::OBJECT_NAME_NOT_FOUND),
        )?;
        client.close(open.file_id).await
    }

    /// Checks what administrators are shown of an open whose connection is lost.
    async fn check_listed(&self, run: &mut RuleRun, file_id: FileId, is_kept: bool) -> RuleResult {
        let state = run.any_state().await?;
        let id = OpenId(file_id.persistent);
        let listed = state.opens().find(|(_, open)| open.id == id).map(|(file, open)| {
            (state.share_path(open), state.lock_count(file, id), state.expiry_of(open).is_some())
        });
        let share = RuleRun::share_name(self.is_available);
        let expected = ((Some(share.as_str()), self.request.name.as_str()), 1, true);
        expect("the listed open", listed, is_kept.then_some(expected))?;
        expect("the number of opens", state.open_count(), state.opens().count())
    }

    /// Perhaps lets the timeout run out, or has an administrator close the open. True if the open must still be there.
    async fn maybe_end_wait(&self, run: &mut RuleRun, file_id: FileId) -> RuleResult<bool> {
        let timeout = Duration::from_millis(SHORT_TIMEOUT.into());
        let is_short = self.timeout == SHORT_TIMEOUT && self.requested != OpenKind::DurableV1;
        let state = run.any_state().await?;
        match (run.random.u8(..8), state.open(OpenId(file_id.persistent))) {
            (0..2, _) => {
                run.record_step(&"the short timeout passes");
                sleep(timeout + TIMER_SLACK).await;
                Ok(!is_short)
            }
            (2, Some(open)) => {
                let command = Command::CloseDisconnected { open: open.open_ref() };
                run.administer(command.clone()).await?;
                let stale = Outcome::Refused(CommandRefusal::StaleOpen);
                expect("the outcome of a second close", run.submit(command).await?, stale)?;
                Ok(false)
            }
            (3, _) => {
                run.record_step(&"half of the short timeout passes");
                sleep(timeout / 2).await;
                Ok(true)
            }
            _ => Ok(true),
        }
    }
}
