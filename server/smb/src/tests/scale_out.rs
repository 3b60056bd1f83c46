//! Scale-out shares ([MS-SMB2] 3.3.5.7, 3.3.5.9).

use holdfast_proto::msg::create::{DurableHandleFlags, DurableHandleRequestV2};
use holdfast_proto::msg::tree_connect::ShareCapabilities;
use holdfast_proto::msg::{CreateRequest, Response, TreeConnectRequest};
use holdfast_proto::types::{Dialect, Guid, LeaseState, OplockLevel};

use crate::tests::breaks::leased;
use crate::tests::dfs::change_policy;
use crate::tests::helpers::{close, expect_created, node, shared_request};
use crate::wire_client::WireClient;

#[tokio::test]
async fn clients_of_smb_3_cache_only_reads_on_a_scale_out_share() {
    for (dialect, lease, oplock) in [
        (Dialect::SMB_3_0, LeaseState::READ, OplockLevel::LEVEL_II),
        (Dialect::SMB_2_1, LeaseState::RWH, OplockLevel::BATCH),
    ] {
        let (node, cluster) = node();
        change_policy(&cluster, |policy| policy.scale_out = true);
        let mut client = WireClient::logged_on_with_dialect(&node, dialect).await;
        let connect = TreeConnectRequest { path: r"\\h\data".to_owned(), ..Default::default() };
        let (header, response) = client.call(connect).await;
        let Response::TreeConnect(tree) = response else { panic!("{header:?}") };
        let announced = ShareCapabilities::SCALEOUT | ShareCapabilities::CLUSTER;
        assert_eq!(tree.capabilities.contains(announced), dialect == Dialect::SMB_3_0);
        client.tree_connect("data").await;
        let created = expect_created(&mut client, leased("f", LeaseState::RWH, false)).await;
        assert_eq!(created.contexts.lease.unwrap().lease_state, lease);
        let batch =
            CreateRequest { requested_oplock_level: OplockLevel::BATCH, ..shared_request("g") };
        assert_eq!(expect_created(&mut client, batch).await.oplock_level, oplock);
    }
}

#[tokio::test]
async fn opens_on_a_scale_out_share_are_persistent_but_not_durable() {
    let (node, cluster) = node();
    change_policy(&cluster, |policy| policy.scale_out = true);
    let mut client = WireClient::on_share(&node, "data").await;
    for (flags, guid, expected) in [
        (DurableHandleFlags::NONE, 1, None),
        (DurableHandleFlags::PERSISTENT, 2, Some(DurableHandleFlags::PERSISTENT)),
    ] {
        let mut request = leased("f", LeaseState::RWH, true);
        request.contexts.durable_request_v2 =
            Some(DurableHandleRequestV2 { timeout: 0, flags, create_guid: Guid([guid; 16]) });
        let created = expect_created(&mut client, request).await;
        assert_eq!(created.contexts.durable_v2.map(|durable| durable.flags), expected);
        close(&mut client, created.file_id).await;
    }
}
