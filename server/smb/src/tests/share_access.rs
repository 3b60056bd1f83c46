//! Share access lists ([MS-SMB2] 3.3.5.7, 3.3.5.9), and listings without what the user may not
//! read (3.3.5.18).

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_auth::cluster_sid;
use holdfast_cluster::command::{ClusterCommand, Command, ShareEntry, ShareSettings, UserSettings};
use holdfast_cluster::outcome::Outcome;
use holdfast_node::Node;
use holdfast_node::access::SHARE_READ;
use holdfast_node::ports::Cluster;
use holdfast_node::testing::{self, PASSWORD, SingleNodeCluster, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::auth::ntlmv2::NtHash;
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::info::directory::{DirectoryClass, decode_listing};
use holdfast_proto::msg::create::SecurityDescriptorBuffer;
use holdfast_proto::msg::tree_connect::ShareFlags;
use holdfast_proto::msg::{
    CloseRequest, CreateContexts, CreateRequest, QueryDirectoryRequest, Response,
    TreeConnectRequest,
};
use holdfast_proto::types::security_descriptor::{Ace, Acl, AclField, SecurityDescriptor};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, SessionId, Sid, VolumeId,
};
use holdfast_vfs::Vfs;
use holdfast_vfs::local::LocalVolume;

use crate::tests::helpers::{SHARE_ALL, node, open_request};
use crate::wire_client::WireClient;

fn add_user(cluster: &SingleNodeCluster, name: &str) {
    let nt_hash = *NtHash::of_password(PASSWORD).expose();
    let settings = UserSettings { name: name.to_owned(), nt_hash, ..UserSettings::default() };
    cluster.apply(Command::Cluster(ClusterCommand::PutUser { settings, replace: false }));
}

async fn log_on(node: &Arc<Node>, name: &str) -> WireClient {
    let mut client = WireClient::connect(node);
    client.negotiate().await;
    assert_eq!(client.log_on(name, PASSWORD, SessionId(0)).await, NtStatus::SUCCESS);
    client
}

/// Changes the entry of a user or group of the cluster on the share `data`.
fn set_entry(cluster: &SingleNodeCluster, name: &str, access: AccessMask, denied: bool) {
    let state = cluster.state();
    let rid = match state.user_by_name(name) {
        Some(user) => user.rid,
        None => state.group_by_name(name).expect("a user or group").rid,
    };
    let sid = cluster_sid(state.cluster().expect("a cluster").cluster_id, rid);
    let entries = vec![ShareEntry { sid, access, denied }];
    let share = "data".to_owned();
    let removed = Vec::new();
    let change = Command::Cluster(ClusterCommand::ChangeShareAccess {
        share,
        entries,
        removed,
        allow_everyone: false,
    });
    assert_eq!(cluster.apply(change), Outcome::Done);
}

async fn open_and_close(client: &mut WireClient, request: CreateRequest) -> NtStatus {
    let share_access = SHARE_ALL;
    let (header, response) = client.call(CreateRequest { share_access, ..request }).await;
    if let Response::Create(created) = response {
        client.call(CloseRequest { file_id: created.file_id, ..Default::default() }).await;
    }
    header.status
}

fn request(name: &str, access: AccessMask, disposition: CreateDisposition) -> CreateRequest {
    CreateRequest { desired_access: access, create_disposition: disposition, ..open_request(name) }
}

#[tokio::test]
async fn rights_to_a_share_limit_connects_and_opens_also_after_a_change() {
    let (node, cluster) = node();
    add_user(&cluster, "bob");
    let mut alice = WireClient::on_share(&node, "data").await;
    let all = AccessMask::FILE_ALL;
    let create = |name| request(name, all, CreateDisposition::CREATE);
    let read = |name| request(name, AccessMask::READ_DATA, CreateDisposition::OPEN);
    assert_eq!(open_and_close(&mut alice, create("f")).await, NtStatus::SUCCESS);

    set_entry(&cluster, "bob", SHARE_READ, false);
    // Alice is connected, and has no right any more.
    let denied = NtStatus::ACCESS_DENIED;
    assert_eq!(open_and_close(&mut alice, read("f")).await, denied);
    assert_eq!(
        open_and_close(
            &mut alice,
            request("f", AccessMask::MAXIMUM_ALLOWED, CreateDisposition::OPEN)
        )
        .await,
        denied
    );
    assert_eq!(log_on(&node, USER).await.tree_connect("data").await, denied);

    let mut bob = log_on(&node, "bob").await;
    let path = r"\\holdfast\data".to_owned();
    let (_, response) = bob.call(TreeConnectRequest { path, ..Default::default() }).await;
    let Response::TreeConnect(response) = response else { panic!("{response:?}") };
    assert_eq!(response.maximal_access, SHARE_READ);
    assert_eq!(bob.tree_connect("data").await, NtStatus::SUCCESS);
    assert_eq!(open_and_close(&mut bob, read("f")).await, NtStatus::SUCCESS);
    assert_eq!(
        open_and_close(&mut bob, request("f", AccessMask::WRITE_DATA, CreateDisposition::OPEN))
            .await,
        denied
    );
    // A new file needs more than the right to read, whatever access the open requests.
    for name in ["g", "f:stream"] {
        let created = request(name, AccessMask::READ_DATA, CreateDisposition::CREATE);
        assert_eq!(open_and_close(&mut bob, created).await, denied, "{name}");
    }

    let members = |added: &str| {
        Command::Cluster(ClusterCommand::ChangeMembers {
            group: "staff".to_owned(),
            added: vec![added.to_owned()],
            removed: Vec::new(),
        })
    };
    assert_eq!(
        cluster.apply(Command::Cluster(ClusterCommand::PutGroup { name: "staff".to_owned() })),
        Outcome::Done
    );
    assert_eq!(cluster.apply(members(USER)), Outcome::Done);
    set_entry(&cluster, "staff", all, false);
    assert_eq!(
        open_and_close(&mut alice, read("f")).await,
        denied,
        "groups count from the next logon"
    );
    let mut alice = log_on(&node, USER).await;
    assert_eq!(alice.tree_connect("data").await, NtStatus::SUCCESS);
    assert_eq!(open_and_close(&mut alice, create("h")).await, NtStatus::SUCCESS);
    set_entry(&cluster, USER, all, true);
    assert_eq!(open_and_close(&mut alice, read("f")).await, denied);
}

async fn listed(client: &mut WireClient, pattern: &str) -> Vec<String> {
    let options = CreateOptions::DIRECTORY_FILE;
    let request = CreateRequest { create_options: options, ..open_request("") };
    let (_, Response::Create(created)) = client.call(request).await else { panic!("no directory") };
    let mut names = Vec::new();
    loop {
        let request = QueryDirectoryRequest {
            file_information_class: FileInformationClass::ID_BOTH_DIRECTORY.0,
            file_id: created.file_id,
            file_name: pattern.to_owned(),
            output_buffer_length: 512,
            ..Default::default()
        };
        let (_, Response::QueryDirectory(response)) = client.call(request).await else { break };
        let entries = decode_listing(DirectoryClass::IdBoth, &response.output).expect("a listing");
        names.extend(entries.into_iter().map(|entry| entry.name));
    }
    client.call(CloseRequest { file_id: created.file_id, ..Default::default() }).await;
    names.retain(|name| !matches!(&**name, "." | ".."));
    names
}

/// Lists a directory in which every second file is closed to others.
async fn check_hidden_entries(node: &Arc<Node>, cluster: &SingleNodeCluster) {
    add_user(cluster, "bob");
    for (name, hide_unreadable) in [("open", false), ("hiding", true)] {
        let settings = ShareSettings {
            name: name.to_owned(),
            volume: VolumeId(1),
            continuously_available: true,
            hide_unreadable,
            ..ShareSettings::default()
        };
        assert_eq!(
            cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false })),
            Outcome::Done
        );
    }
    let mut alice = log_on(node, USER).await;
    assert_eq!(alice.tree_connect("hiding").await, NtStatus::SUCCESS);
    for number in 0..20 {
        let closed = SecurityDescriptor {
            dacl: AclField::List(Acl::new(match number % 2 {
                0 => Vec::new(),
                _ => vec![Ace::allow(Sid::everyone(), AccessMask::FILE_GENERIC_READ)],
            })),
            ..SecurityDescriptor::default()
        };
        let buffer = SecurityDescriptorBuffer { data: closed.to_bytes() };
        let contexts =
            CreateContexts { security_descriptor: Some(buffer), ..CreateContexts::default() };
        let name = format!("file{number:02}");
        let create = request(&name, AccessMask::FILE_ALL, CreateDisposition::CREATE);
        let created = open_and_close(&mut alice, CreateRequest { contexts, ..create }).await;
        assert_eq!(created, NtStatus::SUCCESS);
    }
    let mut bob = log_on(node, "bob").await;
    assert_eq!(bob.tree_connect("open").await, NtStatus::SUCCESS);
    assert_eq!(listed(&mut bob, "*").await.len(), 20);
    let path = r"\\holdfast\hiding".to_owned();
    let (header, response) = bob.call(TreeConnectRequest { path, ..Default::default() }).await;
    let Response::TreeConnect(response) = response else { panic!("{response:?}") };
    assert!(response.share_flags.contains(ShareFlags::ACCESS_BASED_DIRECTORY_ENUM));
    bob.tree = header.tree_id().expect("a tree connect");
    let odd: Vec<String> =
        (0..20).filter(|n| n % 2 == 1).map(|number| format!("file{number:02}")).collect();
    assert_eq!(listed(&mut bob, "*").await, odd);
    assert_eq!(listed(&mut bob, "file02").await, [""; 0]);
    assert_eq!(listed(&mut bob, "file03").await, ["file03"]);
}

#[tokio::test]
async fn a_share_can_hide_what_the_user_may_not_read() {
    let (node, cluster) = node();
    check_hidden_entries(&node, &cluster).await;
}

#[tokio::test]
async fn entries_are_hidden_on_a_volume_of_this_host() {
    let scratch = tempfile::TempDir::new().unwrap();
    let volume = LocalVolume::open(scratch.path(), VolumeId(1)).expect("a volume");
    let volume: Arc<dyn Vfs> = Arc::new(volume);
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    check_hidden_entries(&node, &cluster).await;
}
