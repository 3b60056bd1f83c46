//! A persistent open continues its listing through another node. It repeats the last response, which may have been lost.

use holdfast_proto::info::directory::{DirectoryClass, decode_listing};
use holdfast_proto::msg::create::DurableHandleReconnectV2;
use holdfast_proto::msg::query_directory::QueryDirectoryFlags;
use holdfast_proto::types::{AccessMask, FileId};
use tokio::time::sleep;

use crate::rules::client::{LogonRequest, RuleClient, SETTLE_TIME};
use crate::rules::{RuleResult, RuleRun, RuleViolation, expect, requests};

const FILES: usize = 4;

pub(super) async fn check_listing_position(run: &mut RuleRun) -> RuleResult {
    // "." and ".." come first.
    let responses = 2 + run.random.usize(2..=FILES);
    run.begin_case(&("a listing is continued", responses));
    let client = run.new_client(&RuleRun::share_name(true)).await?;
    let directory = run.new_name();
    client.open_briefly(requests::create_directory(&directory)).await?;
    for number in 0..FILES {
        client
            .open_briefly(requests::create(&format!("{directory}\\{number}"), requests::READ_WRITE))
            .await?;
    }
    let create_guid = run.new_guid();
    let mut request = requests::open(&directory, AccessMask::READ_DATA);
    request.contexts.durable_request_v2 = Some(requests::durable(create_guid, true, 0));
    let file_id = client.open(request.clone()).await?.file_id;
    let mut last = Vec::new();
    for _ in 0..responses {
        last = next_names(&client, file_id).await?;
        // Positions are recorded in the background.
        sleep(SETTLE_TIME / 4).await;
    }
    let logon = LogonRequest {
        node: run.any_node(),
        previous_session: client.session.session,
        ..client.logon.clone()
    };
    drop(client);
    let client = run.log_on(logon).await?;
    let flags = requests::durable_flags(true);
    request.contexts.durable_request_v2 = None;
    request.contexts.durable_reconnect_v2 =
        Some(DurableHandleReconnectV2 { file_id, create_guid, flags });
    let file_id = client.open(request).await?.file_id;
    expect("the next names", next_names(&client, file_id).await?, last)?;
    client.close(file_id).await
}

async fn next_names(client: &RuleClient, file_id: FileId) -> RuleResult<Vec<String>> {
    let output =
        client.output_of(requests::list(file_id, QueryDirectoryFlags::RETURN_SINGLE_ENTRY)).await?;
    let entries = decode_listing(DirectoryClass::Plain, &output)
        .map_err(|error| RuleViolation(format!("a listing is invalid: {error}")))?;
    Ok(entries.into_iter().map(|entry| entry.name).collect())
}
