//! When a break notification is sent, and how it is protected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{ClusterCommand, Command, LeaseName};
use holdfast_cluster::effect::BreakNotification;
use holdfast_node::caching::breaks::{routes, wait_for_grant_responses};
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::Response;
use holdfast_proto::msg::create::{LeaseContext, LeaseFlags, LeaseV2};
use holdfast_proto::msg::{CreateContexts, CreateRequest};
use holdfast_proto::types::{
    AccessMask, CompletionFilter, CreateDisposition, Guid, LeaseState, OpenId, OplockLevel,
    VolumeId,
};
use holdfast_vfs::memory::MemoryVolume;

use crate::tests::helpers::SHARE_ALL;
use crate::wire_client::WireClient;

#[tokio::test]
async fn a_break_does_not_wait_for_the_response_of_a_closing_open() {
    let volume = Arc::new(MemoryVolume::new(VolumeId(1)));
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume as _)]));
    let mut client = WireClient::on_share(&node, "data").await;
    let key = Guid([7; 16]);
    let lease = LeaseContext {
        lease_key: key,
        lease_state: LeaseState::RWH,
        flags: LeaseFlags::NONE,
        v2: Some(LeaseV2::default()),
    };
    let request = CreateRequest {
        requested_oplock_level: OplockLevel::LEASE,
        desired_access: AccessMask::FILE_GENERIC_READ,
        share_access: SHARE_ALL,
        create_disposition: CreateDisposition::OPEN_IF,
        name: "f".to_owned(),
        contexts: CreateContexts { lease: Some(lease), ..CreateContexts::default() },
        ..CreateRequest::default()
    };
    let (_, response) = client.call(request).await;
    let Response::Create(created) = response else { panic!("{response:?}") };
    // Like a CLOSE whose command the log has not applied yet.
    let session = node.sessions.get(client.session).expect("a session");
    let open = session.file_opens().pop().expect("an open").open_ref;
    assert!(session.remove_open(created.file_id.volatile).is_some());

    let notification = BreakNotification {
        client_guid: session.connection().expect("a connection").client_guid(),
        key: key.into(),
        current: LeaseState::RWH,
        new: LeaseState::RH,
        epoch: 2,
        ack_required: true,
    };
    let waiting = node.clone();
    let started_at = tokio::time::Instant::now();
    let waits =
        tokio::spawn(async move { wait_for_grant_responses(&waiting, &notification).await });
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert!(!waits.is_finished(), "its answer may still be on its way");
    let changed = CompletionFilter::NONE;
    cluster.apply(Command::CloseOpen {
        open,
        abandoned: false,
        empty_at: None,
        unchanged: true,
        changed,
    });
    waits.await.expect("no panic");
    assert!(started_at.elapsed() < Duration::from_secs(1), "after {:?}", started_at.elapsed());
}

/// [MS-SMB2] 3.3.4.1.4.
#[tokio::test]
async fn an_oplock_break_is_encrypted_where_encryption_is_required() {
    const ENCRYPTED: [u8; 4] = *b"\xFDSMB";
    let volume = Arc::new(MemoryVolume::new(VolumeId(1)));
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume as _)]));
    let protected = async |share: &str, name: &str| {
        let mut client = WireClient::logged_on(&node).await;
        client.encrypt = true;
        assert_eq!(client.tree_connect(share).await, NtStatus::SUCCESS);
        let request = CreateRequest {
            requested_oplock_level: OplockLevel::BATCH,
            desired_access: AccessMask::FILE_GENERIC_READ,
            share_access: SHARE_ALL,
            create_disposition: CreateDisposition::OPEN_IF,
            name: name.to_owned(),
            ..CreateRequest::default()
        };
        let (_, response) = client.call(request).await;
        let Response::Create(created) = response else { panic!("{response:?}") };
        let notification = BreakNotification {
            client_guid: client.client_guid,
            key: LeaseName::Oplock(OpenId(created.file_id.persistent)),
            current: LeaseState::RWH,
            new: LeaseState::READ,
            epoch: 2,
            ack_required: true,
        };
        let ways = routes(&node, &notification);
        let [(_, message)] = ways.as_slice() else { panic!("{} ways", ways.len()) };
        message.starts_with(&ENCRYPTED)
    };
    assert!(protected("vault", "a").await, "the share demands it");
    assert!(!protected("data", "b").await);
    cluster.apply(Command::Cluster(ClusterCommand::SetEncryption {
        required: true,
        accept_unencrypted: false,
        marked_shares_only: false,
    }));
    assert!(protected("data", "c").await, "the session demands it");
}
