//! Clients that do not sign, user names in the forms that clients send, and files with the rights
//! of Unix users.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_auth::{HostUsers, NameServiceError, UnixIds};
use holdfast_cluster::command::{ClusterCommand, Command, ShareSettings, UserSettings};
use holdfast_node::Node;
use holdfast_node::ports::Cluster;
use holdfast_node::testing;
use holdfast_node::testing::{PASSWORD, SingleNodeCluster, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::auth::ntlmv2::NtHash;
use holdfast_proto::msg::{
    CreateRequest, EchoRequest, LogoffRequest, ReadRequest, TreeConnectRequest, WriteRequest,
};
use holdfast_proto::types::{AccessMask, Dialect, SessionId, VolumeId};
use holdfast_vfs::local::LocalVolume;
use holdfast_vfs::unix_rights::{UnixAccount, UnixRights};
use holdfast_vfs::{OpenAccess, Vfs, VolumePath};
use tempfile::TempDir;

use crate::tests::helpers::{SHARE_ALL, node, open_file, open_request};
use crate::wire_client::WireClient;

pub(super) fn accept_unsigned(cluster: &SingleNodeCluster, share: &str) {
    let settings = cluster.state().share_by_name(share).expect("a share").settings.clone();
    let settings = ShareSettings { accept_unsigned: true, ..settings };
    cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: true }));
}

#[tokio::test]
async fn clients_that_cannot_sign_reach_the_shares_that_accept_them() {
    let (node, cluster) = node();
    let mut refused = WireClient::logged_on_with_dialect(&node, Dialect::SMB_2_1).await;
    refused.signs = false;
    assert_eq!(refused.tree_connect("data").await, NtStatus::ACCESS_DENIED);
    refused.disconnect().await;
    accept_unsigned(&cluster, "data");
    for dialect in [Dialect::SMB_2_0_2, Dialect::SMB_2_1, Dialect::SMB_3_0] {
        let mut client = WireClient::logged_on_with_dialect(&node, dialect).await;
        client.signs = false;
        assert_eq!(client.tree_connect("vault").await, NtStatus::ACCESS_DENIED, "{dialect}");
        assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS, "{dialect}");
        let file_id = open_file(&mut client, "f").await;
        let write = WriteRequest { file_id, data: "x".into(), ..Default::default() };
        assert_eq!(client.call(write).await.0.status, NtStatus::SUCCESS);
        assert_eq!(client.call(EchoRequest).await.0.status, NtStatus::SUCCESS);
        assert_eq!(client.call(LogoffRequest).await.0.status, NtStatus::SUCCESS);
        client.disconnect().await;
    }
}

/// A client that has signed must go on signing. Otherwise an attacker in the network could add
/// requests to its session.
#[tokio::test]
async fn clients_that_have_signed_go_on_signing() {
    let (node, cluster) = node();
    accept_unsigned(&cluster, "data");
    let mut client = WireClient::logged_on_with_dialect(&node, Dialect::SMB_2_1).await;
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    let file_id = open_file(&mut client, "f").await;
    client.signs = false;
    let read = ReadRequest { file_id, length: 1, ..Default::default() };
    assert_eq!(client.call(read).await.0.status, NtStatus::ACCESS_DENIED);
    assert_eq!(client.tree_connect("data").await, NtStatus::ACCESS_DENIED);
    // 3.3.5.7: in 3.1.1 a TREE_CONNECT has to be signed.
    let mut latest = WireClient::logged_on_with_dialect(&node, Dialect::SMB_3_1_1).await;
    latest.signs = false;
    let request = TreeConnectRequest { path: r"\\h\data".to_owned(), ..Default::default() };
    assert!(latest.try_call(request).await.is_none());
}

#[tokio::test]
async fn users_can_log_on_with_a_domain_after_their_names() {
    let (node, cluster) = node();
    let settings = UserSettings {
        name: "ışık@home".to_owned(),
        nt_hash: *NtHash::of_password("other").expose(),
        ..UserSettings::default()
    };
    cluster.apply(Command::Cluster(ClusterCommand::PutUser { settings, replace: false }));
    for (name, password, expected) in [
        ("alice@files", PASSWORD, NtStatus::SUCCESS),
        ("ALICE@files.example.org", PASSWORD, NtStatus::SUCCESS),
        ("alice@files", "wrong", NtStatus::LOGON_FAILURE),
        ("bob@files", PASSWORD, NtStatus::LOGON_FAILURE),
        ("ışık@home", "other", NtStatus::SUCCESS),
    ] {
        let mut client = WireClient::connect(&node);
        client.negotiate().await;
        let status = client.log_on(name, password, SessionId(0)).await;
        assert_eq!(status, expected, "{name}");
        client.disconnect().await;
    }
}

/// A host on which the user of the tests is user 1001.
#[derive(Debug)]
struct OneUser;

#[async_trait]
impl HostUsers for OneUser {
    async fn find(&self, name: &str) -> Result<Option<UnixIds>, NameServiceError> {
        Ok((name == USER).then(|| UnixIds { user: 1001, groups: vec![100, 1001] }))
    }
}

#[derive(Debug)]
struct SilentNameService;

#[async_trait]
impl HostUsers for SilentNameService {
    async fn find(&self, _name: &str) -> Result<Option<UnixIds>, NameServiceError> {
        Err(NameServiceError::NoAnswer)
    }
}

#[tokio::test]
async fn no_session_begins_while_the_unix_ids_are_unknown() {
    let (node, _) = node();
    node.set_host_users(Arc::new(SilentNameService));
    let mut client = WireClient::connect(&node);
    client.negotiate().await;
    let status = client.log_on(USER, PASSWORD, SessionId(0)).await;
    assert_eq!(status, NtStatus::NO_LOGON_SERVERS);
    assert!(node.sessions.is_empty());
}

/// Creates a file with the descriptor that follows from this owner and mode.
async fn create_unix_file(node: &Arc<Node>, name: &str, user: u32, group: u32, mode: u32) {
    let mut client = WireClient::on_share(node, "data").await;
    open_file(&mut client, name).await;
    client.disconnect().await;
    let volume = node.volumes.all().remove(0);
    let volume = volume.enter(&node.gate).await.unwrap();
    let issuer = node.issuer();
    let root = volume.share_root(issuer, &VolumePath::root()).await.unwrap();
    let entry = volume.lookup(issuer, &root, name).await.unwrap().expect("the file");
    let location = root.child(name, entry.stat.key);
    let file = volume.open(issuer, &location, OpenAccess::METADATA).await.unwrap();
    let rights = UnixRights {
        owner: UnixAccount { user, group },
        mode: 0o100_000 | mode,
        is_directory: false,
        access_acl: UnixRights::acl_from_mode(mode),
        default_acl: Vec::new(),
    };
    let own = UnixAccount { user: 0, group: 0 };
    file.set_security_descriptor(rights.descriptor(own)).await.unwrap();
}

#[tokio::test]
async fn owner_and_mode_are_judged_by_the_users_unix_ids() {
    let (node, _) = node();
    node.set_host_users(Arc::new(OneUser));
    let read = AccessMask::READ_DATA;
    let write = AccessMask::WRITE_DATA;
    for (name, user, group, mode, may_read, may_write) in [
        ("own", 1001, 5, 0o600, true, true),
        ("read-only", 1001, 5, 0o400, true, false),
        ("of-a-group", 7, 100, 0o640, true, false),
        ("of-another", 7, 7, 0o600, false, false),
        ("for-all", 7, 7, 0o644, true, false),
        ("roots", 0, 0, 0o644, true, true),
        ("closed", 0, 0, 0o600, false, false),
    ] {
        create_unix_file(&node, name, user, group, mode).await;
        let mut client = WireClient::on_share(&node, "data").await;
        for (access, may) in [(read, may_read), (write, may_write)] {
            let expected = if may { NtStatus::SUCCESS } else { NtStatus::ACCESS_DENIED };
            assert_eq!(open_status(&mut client, name, access).await, expected, "{name} {access:?}");
        }
        client.disconnect().await;
    }
}

/// Files as Samba leaves them when it checks rights by mode.
#[tokio::test]
async fn files_of_other_unix_users_are_closed() {
    let scratch = TempDir::new().unwrap();
    let path = |name: &str| scratch.path().join(name);
    fs::create_dir(path("private")).unwrap();
    for (name, mode) in [("private/notes", 0o644), ("secret", 0o600), ("public", 0o644)] {
        fs::write(path(name), name).unwrap();
        fs::set_permissions(path(name), Permissions::from_mode(mode)).unwrap();
    }
    fs::set_permissions(path("private"), Permissions::from_mode(0o700)).unwrap();
    for name in ["private", "private/notes", "secret"] {
        if chown(path(name), Some(1001), Some(1001)).is_err() {
            // Only root may change the owner of files.
            return;
        }
    }
    let volume: Arc<dyn Vfs> = Arc::new(LocalVolume::open(scratch.path(), VolumeId(1)).unwrap());
    for is_owner in [false, true] {
        let (node, _) = testing::node(BTreeMap::from([(VolumeId(1), Arc::clone(&volume))]));
        if is_owner {
            node.set_host_users(Arc::new(OneUser));
        }
        let mut client = WireClient::on_share(&node, "data").await;
        let expected = if is_owner { NtStatus::SUCCESS } else { NtStatus::ACCESS_DENIED };
        for name in ["private", r"private\notes", "secret"] {
            for access in [AccessMask::READ_DATA, AccessMask::DELETE] {
                let status = open_status(&mut client, name, access).await;
                assert_eq!(status, expected, "{name} {access:?}");
            }
        }
        for access in [AccessMask::READ_DATA, AccessMask::WRITE_DATA, AccessMask::DELETE] {
            assert_eq!(open_status(&mut client, "public", access).await, NtStatus::SUCCESS);
        }
        open_file(&mut client, if is_owner { "new" } else { "another" }).await;
        client.disconnect().await;
    }
}

async fn open_status(client: &mut WireClient, name: &str, desired_access: AccessMask) -> NtStatus {
    let request = CreateRequest { desired_access, share_access: SHARE_ALL, ..open_request(name) };
    client.call(request).await.0.status
}
