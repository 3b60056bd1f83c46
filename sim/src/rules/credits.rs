//! Each credit that a message grants can be used, also all of them at once ([MS-SMB2] 3.3.1.2, 3.3.5.2.3).

use futures::future::try_join;
use holdfast_log_sim::RandomChoice;
use holdfast_proto::msg::{CloseRequest, CreateRequest};
use holdfast_proto::types::{AccessMask, FileId, LeaseState, OplockLevel};
use tokio::time::sleep;

use super::client::{RuleClient, SETTLE_TIME};
use super::{RuleResult, RuleRun, expect, requests};

/// The messages that a client gets before it spends its credits.
#[derive(Clone, Copy, Debug)]
enum Messages {
    LeaseBreak,
    OplockBreak,
    InterimResponse,
    Compound,
    Error,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    use Messages::{Compound, Error, InterimResponse, LeaseBreak, OplockBreak};
    let share = RuleRun::share_name(run.percent(50));
    let client = run.new_client(&share).await?;
    let other = run.new_client(&share).await?;
    for messages in [LeaseBreak, OplockBreak, InterimResponse, Compound, Error] {
        run.begin_case(&messages);
        let mut create = requests::create(&run.new_name(), requests::READ_WRITE);
        match messages {
            LeaseBreak => {
                create.requested_oplock_level = OplockLevel::LEASE;
                create.contexts.lease =
                    Some(requests::lease(run.new_guid(), LeaseState::READ, true));
                receive_break(&client, &other, create).await?;
            }
            OplockBreak => {
                create.requested_oplock_level = OplockLevel::LEVEL_II;
                receive_break(&client, &other, create).await?;
            }
            InterimResponse => wait_for_break(&client, &other, create).await?,
            Compound => {
                let close = CloseRequest { file_id: FileId::ANY, ..CloseRequest::default() };
                let compound = [create.into(), requests::query_all(FileId::ANY), close.into()];
                client.perform_compound(&compound).await?;
            }
            Error => expect("that a new name exists", client.exists(&create.name).await?, false)?,
        }
        expect("that credits are granted again", client.spend_all_credits().await? > 0, true)?;
    }
    Ok(())
}

/// Lets a write of `writer` break what `holder` caches after `create`.
async fn receive_break(
    holder: &RuleClient,
    writer: &RuleClient,
    create: CreateRequest,
) -> RuleResult {
    let open = requests::open(&create.name, AccessMask::WRITE_DATA);
    let cached = holder.open(create).await?.file_id;
    let written = writer.open(open).await?.file_id;
    writer.perform(requests::write(written, 0, 1)).await?;
    expect("that a break arrives", holder.next_break().await?.is_some(), true)?;
    writer.close(written).await?;
    holder.close(cached).await
}

/// Lets an open of `waiter` wait for the batch oplock of `holder`.
async fn wait_for_break(
    waiter: &RuleClient,
    holder: &RuleClient,
    create: CreateRequest,
) -> RuleResult {
    let open = requests::open(&create.name, AccessMask::READ_DATA);
    let batch = CreateRequest { requested_oplock_level: OplockLevel::BATCH, ..create };
    let cached = holder.open(batch).await?.file_id;
    let close_later = async {
        sleep(SETTLE_TIME).await;
        holder.close(cached).await
    };
    try_join(waiter.open_briefly(open), close_later).await.map(drop)
}
