//! Listings of very many names, by a client that loses its connection in between.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::sync::Arc;

use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::info::directory::{DirectoryClass, decode_listing};
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2,
};
use holdfast_proto::msg::{CreateContexts, CreateRequest, FileId, QueryDirectoryRequest, Response};
use holdfast_proto::types::{CreateDisposition, CreateOptions, Guid, VolumeId};
use holdfast_vfs::Vfs;
use holdfast_vfs::local::LocalVolume;
use tempfile::TempDir;

use crate::tests::helpers::{SHARE_ALL, open_request};
use crate::wire_client::WireClient;

const NAMES: usize = 100_000;
/// Size of a response that one credit pays for.
const RESPONSE_SIZE: u32 = 65_536;

/// The names in the next response; none at the end.
async fn next_names(client: &mut WireClient, file_id: FileId) -> Option<Vec<String>> {
    let request = QueryDirectoryRequest {
        file_information_class: FileInformationClass::NAMES.0,
        file_id,
        file_name: "*".to_owned(),
        output_buffer_length: RESPONSE_SIZE,
        ..Default::default()
    };
    match client.call(request).await {
        (_, Response::QueryDirectory(response)) => {
            let entries =
                decode_listing(DirectoryClass::Names, &response.output).expect("a listing");
            Some(entries.into_iter().map(|entry| entry.name).collect())
        }
        (header, _) => {
            assert_eq!(header.status, NtStatus::NO_MORE_FILES);
            None
        }
    }
}

#[tokio::test]
async fn a_listing_continues_after_a_reconnect() {
    let scratch = TempDir::new().unwrap();
    let directory = scratch.path().join("many");
    fs::create_dir(&directory).expect("a directory");
    for number in 0..NAMES {
        File::create(directory.join(format!("{number:06}"))).expect("a file");
    }
    let volume = Arc::new(LocalVolume::open(scratch.path(), VolumeId(1)).expect("a volume"));
    let (node, _) = testing::node(BTreeMap::from([(VolumeId(1), volume as Arc<dyn Vfs>)]));

    let mut client = WireClient::on_share(&node, "data").await;
    let flags = DurableHandleFlags::PERSISTENT;
    let create_guid = Guid([9; 16]);
    let durable = DurableHandleRequestV2 { timeout: 0, flags, create_guid };
    let request = CreateRequest {
        share_access: SHARE_ALL,
        create_options: CreateOptions::DIRECTORY_FILE,
        contexts: CreateContexts { durable_request_v2: Some(durable), ..Default::default() },
        ..open_request("many")
    };
    let (_, response) = client.call(request.clone()).await;
    let Response::Create(created) = response else { panic!("{response:?}") };
    let mut file_id = created.file_id;
    let mut seen = BTreeSet::new();
    let mut answers = 0;
    let mut longest = 0;
    let mut twice = 0;
    while let Some(names) = next_names(&mut client, file_id).await {
        answers += 1;
        longest = longest.max(names.len());
        twice += names.into_iter().filter(|name| !seen.insert(name.clone())).count();
        if answers % 10 == 0 {
            client.disconnect().await;
            while !node.sessions.is_empty() {
                tokio::task::yield_now().await;
            }
            client = WireClient::on_share(&node, "data").await;
            let again = DurableHandleReconnectV2 { file_id, create_guid, flags };
            let contexts =
                CreateContexts { durable_reconnect_v2: Some(again), ..Default::default() };
            let (_, response) = client.call(CreateRequest { contexts, ..request.clone() }).await;
            let Response::Create(found) = response else { panic!("{response:?}") };
            file_id = found.file_id;
        }
    }
    assert!(answers > 20, "{answers} answers");
    assert_eq!(seen.len(), NAMES + 2, "with . and ..");
    // The last entries before a loss may be repeated, because the client may not have received
    // them.
    assert!(twice <= answers / 10 * longest, "{twice} of them twice");
}

/// The server cannot know whether a response has arrived. If the client took the directory for
/// empty, a program that mirrors it would delete everything at its target.
#[tokio::test]
async fn a_lost_part_of_a_listing_is_sent_again() {
    let (node, _) = crate::tests::node();
    let mut client = WireClient::on_share(&node, "data").await;
    let flags = DurableHandleFlags::PERSISTENT;
    let create_guid = Guid([9; 16]);
    let durable = DurableHandleRequestV2 { timeout: 0, flags, create_guid };
    let directory = CreateRequest {
        share_access: SHARE_ALL,
        create_options: CreateOptions::DIRECTORY_FILE,
        create_disposition: CreateDisposition::OPEN_IF,
        ..open_request("d")
    };
    let request = CreateRequest {
        contexts: CreateContexts { durable_request_v2: Some(durable), ..Default::default() },
        ..directory
    };
    let (_, response) = client.call(request.clone()).await;
    let Response::Create(created) = response else { panic!("{response:?}") };
    let mut file_id = created.file_id;
    let creation =
        CreateRequest { create_disposition: CreateDisposition::CREATE, ..open_request("d\\f") };
    assert_eq!(client.call(creation).await.0.status, NtStatus::SUCCESS);
    let all = [".", "..", "f"].map(str::to_owned).to_vec();
    for round in 0..3 {
        assert_eq!(next_names(&mut client, file_id).await, Some(all.clone()), "{round}");
        client.disconnect().await;
        while !node.sessions.is_empty() {
            tokio::task::yield_now().await;
        }
        client = WireClient::on_share(&node, "data").await;
        let again = DurableHandleReconnectV2 { file_id, create_guid, flags };
        let contexts = CreateContexts { durable_reconnect_v2: Some(again), ..Default::default() };
        let (_, response) = client.call(CreateRequest { contexts, ..request.clone() }).await;
        let Response::Create(found) = response else { panic!("{response:?}") };
        file_id = found.file_id;
    }
}
