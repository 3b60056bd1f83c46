//! The requests that Linux repeats on a new connection, before it has reclaimed its opens (`docs/design/handles.md`).

use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::{DurableHandleFlags, DurableHandleReconnectV2};
use holdfast_proto::msg::{CloseRequest, CreateRequest};
use holdfast_proto::types::{CreateAction, FileId, LeaseState, OplockLevel, ShareAccess};

use super::client::{LogonRequest, RuleClient, refusal_of};
use super::{RuleResult, RuleRun, expect, requests};

const CASES: usize = 6;
const HANDLE_TIMEOUT: u32 = 60_000;

/// How a repetition differs from what the client of the open would send.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Difference {
    None,
    OtherClient,
    OtherShare,
    AlreadyReclaimed,
    // The remaining ones matter only for a CREATE.
    OtherLeaseKey,
    OtherShareMode,
    NotLinux,
}

/// A persistent open whose client has lost its connection.
struct LostOpen {
    request: CreateRequest,
    file_id: FileId,
    /// The client's next session.
    owner: RuleClient,
    /// The session of another client or on another share, if the case has one.
    stranger: Option<RuleClient>,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    use Difference::*;
    for difference in [None, OtherClient, OtherShare, AlreadyReclaimed] {
        check_old_file_id(run, difference).await?;
    }
    for _ in 0..CASES {
        let difference = run.pick(&[
            None,
            None,
            OtherClient,
            AlreadyReclaimed,
            OtherLeaseKey,
            OtherShareMode,
            NotLinux,
        ]);
        check_repeated_create(run, difference).await?;
    }
    Ok(())
}

async fn check_old_file_id(run: &mut RuleRun, difference: Difference) -> RuleResult {
    run.begin_case(&("an old FileId", difference));
    let lost = LostOpen::create(run, difference).await?;
    let (sender, file_id) = (lost.stranger.as_ref().unwrap_or(&lost.owner), lost.file_id);
    let expected = (difference != Difference::None).then_some(NtStatus::FILE_CLOSED);
    let reclaimed = match difference {
        Difference::AlreadyReclaimed => Some(lost.reclaim().await?),
        _ => None,
    };
    if reclaimed == Some(file_id) {
        // Each node counts its volatile ids by itself.
        return lost.close(reclaimed).await;
    }
    expect(
        "the refusal of a query",
        sender.refusal(requests::query_all(file_id)).await?,
        expected,
    )?;
    expect(
        "the refusal of a close",
        sender.refusal(CloseRequest { file_id, ..CloseRequest::default() }).await?,
        expected,
    )?;
    if expected.is_some() {
        lost.close(reclaimed).await?;
    }
    let exclusive = CreateRequest {
        share_access: ShareAccess::NONE,
        ..requests::open(&lost.request.name, requests::READ_WRITE)
    };
    run.new_client(&RuleRun::share_name(true)).await?.open_briefly(exclusive).await.map(drop)
}

async fn check_repeated_create(run: &mut RuleRun, difference: Difference) -> RuleResult {
    run.begin_case(&("a repeated CREATE", difference));
    let mut lost = LostOpen::create(run, difference).await?;
    let mut repeated = lost.request.clone();
    repeated.contexts.durable_request_v2 =
        Some(requests::durable(run.new_guid(), true, HANDLE_TIMEOUT));
    let mut reclaimed = None;
    match difference {
        Difference::AlreadyReclaimed => reclaimed = Some(lost.reclaim().await?),
        Difference::OtherLeaseKey => {
            repeated.contexts.lease = Some(requests::lease(run.new_guid(), LeaseState::RWH, true))
        }
        Difference::OtherShareMode => repeated.share_access = ShareAccess::READ,
        _ => {}
    }
    let response = lost.stranger.as_ref().unwrap_or(&lost.owner).try_open(repeated.clone()).await?;
    let expected = (difference != Difference::None).then_some(NtStatus::OBJECT_NAME_COLLISION);
    expect("the refusal of the repetition", refusal_of(&response), expected)?;
    if let Ok(response) = response {
        let open = (response.create_action, response.file_id.persistent);
        expect("the action and the open", open, (CreateAction::Created, lost.file_id.persistent))?;
        // The client knows only the new CreateGuid.
        (lost.request, lost.owner) = (repeated, log_on_again(run, &lost.owner).await?);
    }
    lost.close(reclaimed).await
}

async fn log_on_again(run: &mut RuleRun, client: &RuleClient) -> RuleResult<RuleClient> {
    let logon = LogonRequest {
        node: run.any_node(),
        previous_session: client.session.session,
        ..client.logon.clone()
    };
    run.log_on(logon).await
}

impl LostOpen {
    /// Half of the clients have a second open, whose reclaim binds the first one provisionally to the new session.
    async fn create(run: &mut RuleRun, difference: Difference) -> RuleResult<LostOpen> {
        let mut logon = run.logon_request(&RuleRun::share_name(true));
        logon.offer.offers_posix_extensions = difference != Difference::NotLinux;
        let first = run.log_on(logon).await?;
        let (request, file_id) = create_persistent(run, &first).await?;
        let other_open =
            if run.percent(50) { Some(create_persistent(run, &first).await?) } else { None };
        let owner = log_on_again(run, &first).await?;
        if let Some((request, file_id)) = other_open {
            owner.close(owner.open(reconnect(&request, file_id)).await?.file_id).await?;
        }
        let stranger = match difference {
            Difference::OtherClient => {
                Some(LogonRequest { client_guid: run.new_guid(), ..first.logon.clone() })
            }
            Difference::OtherShare => {
                Some(LogonRequest { share: RuleRun::share_name(false), ..first.logon.clone() })
            }
            _ => None,
        };
        let stranger = match stranger {
            Some(logon) => Some(run.log_on(logon).await?),
            None => None,
        };
        Ok(LostOpen { request, file_id, owner, stranger })
    }

    async fn reclaim(&self) -> RuleResult<FileId> {
        Ok(self.owner.open(reconnect(&self.request, self.file_id)).await?.file_id)
    }

    async fn close(&self, reclaimed: Option<FileId>) -> RuleResult {
        match reclaimed {
            Some(file_id) => self.owner.close(file_id).await,
            None => self.owner.close(self.reclaim().await?).await,
        }
    }
}

async fn create_persistent(
    run: &mut RuleRun,
    client: &RuleClient,
) -> RuleResult<(CreateRequest, FileId)> {
    let mut request = requests::create(&run.new_name(), requests::READ_WRITE);
    request.requested_oplock_level = OplockLevel::LEASE;
    request.contexts.lease = Some(requests::lease(run.new_guid(), LeaseState::RWH, true));
    request.contexts.durable_request_v2 =
        Some(requests::durable(run.new_guid(), true, HANDLE_TIMEOUT));
    let file_id = client.open(request.clone()).await?.file_id;
    Ok((request, file_id))
}

fn reconnect(create: &CreateRequest, file_id: FileId) -> CreateRequest {
    let mut request = create.clone();
    let durable = request.contexts.durable_request_v2.take();
    request.contexts.durable_reconnect_v2 = durable.map(|it| DurableHandleReconnectV2 {
        file_id,
        create_guid: it.create_guid,
        flags: DurableHandleFlags::PERSISTENT,
    });
    request
}
