//! Shares whose files are also used by programs on the host: modes of new files, and directory
//! leases.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use holdfast_cluster::command::{ClusterCommand, Command, DirectoryLeases, ShareSettings};
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::{LeaseContext, LeaseFlags, LeaseV2};
use holdfast_proto::msg::oplock_break::OplockBreakResponse;
use holdfast_proto::msg::query_info::{InfoType, QueryInfoRequest};
use holdfast_proto::msg::{CloseRequest, CreateContexts, CreateRequest, Response, WriteRequest};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, Guid, LeaseState, OplockLevel, VolumeId,
};
use holdfast_vfs::Vfs;
use holdfast_vfs::local::LocalVolume;
use tempfile::TempDir;
use tokio::time::timeout;

use crate::tests::helpers::{SHARE_ALL, open_request, replace_request};
use crate::wire_client::WireClient;

const DIRECTORY_LEASE: Guid = Guid([1; 16]);
/// Ends a test whose break never comes.
const BREAK_TIMEOUT: Duration = Duration::from_secs(60);

/// A client of a share with the file `above/inbox/old`.
async fn connect(settings: ShareSettings) -> (WireClient, TempDir) {
    let scratch = TempDir::new().unwrap();
    fs::create_dir_all(scratch.path().join("above/inbox")).unwrap();
    fs::write(scratch.path().join("above/inbox/old"), "").unwrap();
    let volume: Arc<dyn Vfs> = Arc::new(LocalVolume::open(scratch.path(), VolumeId(1)).unwrap());
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    let settings = ShareSettings { name: "host".to_owned(), volume: VolumeId(1), ..settings };
    cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
    (WireClient::on_share(&node, "host").await, scratch)
}

fn leased(name: &str, lease_key: Guid, parent: Option<Guid>) -> CreateRequest {
    let flags = if parent.is_some() { LeaseFlags::PARENT_LEASE_KEY_SET } else { LeaseFlags::NONE };
    let v2 = Some(LeaseV2 { parent_lease_key: parent.unwrap_or_default(), epoch: 0 });
    let lease = LeaseContext { lease_key, lease_state: LeaseState::RH, flags, v2 };
    CreateRequest {
        requested_oplock_level: OplockLevel::LEASE,
        share_access: SHARE_ALL,
        create_disposition: CreateDisposition::OPEN_IF,
        contexts: CreateContexts { lease: Some(lease), ..CreateContexts::default() },
        ..open_request(name)
    }
}

/// Opens or creates a directory, and returns the state of its lease.
async fn lease_directory(client: &mut WireClient, name: &str, key: Guid) -> LeaseState {
    let create_options = CreateOptions::DIRECTORY_FILE;
    let (header, response) =
        client.call(CreateRequest { create_options, ..leased(name, key, None) }).await;
    let Response::Create(created) = response else { panic!("{:?}", header.status) };
    created.contexts.lease.unwrap().lease_state
}

async fn with_leased_inbox() -> (WireClient, TempDir) {
    let (mut client, scratch) = connect(ShareSettings::default()).await;
    assert_eq!(lease_directory(&mut client, r"above\inbox", DIRECTORY_LEASE).await, LeaseState::RH);
    (client, scratch)
}

/// Saves `above/inbox/saved` as an editor does, in the name of the directory's lease.
async fn save(client: &mut WireClient) {
    let request = leased(r"above\inbox\temporary", Guid([2; 16]), Some(DIRECTORY_LEASE));
    let (header, response) =
        client.call(CreateRequest { desired_access: AccessMask::FILE_ALL, ..request }).await;
    let Response::Create(created) = response else { panic!("{:?}", header.status) };
    let file_id = created.file_id;
    let write = WriteRequest { file_id, data: b"text".to_vec().into(), ..Default::default() };
    assert_eq!(client.call(write).await.0.status, NtStatus::SUCCESS);
    let renamed = client.call(replace_request(file_id, r"above\inbox\saved")).await;
    assert_eq!(renamed.0.status, NtStatus::SUCCESS);
    let closed = client.call(CloseRequest { file_id, ..Default::default() }).await;
    assert_eq!(closed.0.status, NtStatus::SUCCESS);
}

/// Waits for the next break, and returns the key of its lease.
async fn next_break(client: &mut WireClient) -> Guid {
    let (_, response) = timeout(BREAK_TIMEOUT, client.receive()).await.expect("a break").unwrap();
    let Response::OplockBreak(OplockBreakResponse::LeaseNotification(notification)) = response
    else {
        panic!("{response:?}")
    };
    assert_eq!(notification.new_lease_state, LeaseState::NONE);
    notification.lease_key
}

#[tokio::test]
async fn every_change_on_the_host_breaks_the_directory_lease() {
    let changes: [fn(&Path); 6] = [
        |inbox| fs::write(inbox.join("new"), "").unwrap(),
        |inbox| fs::write(inbox.join("old"), "longer").unwrap(),
        |inbox| fs::remove_file(inbox.join("old")).unwrap(),
        |inbox| {
            let time = SystemTime::UNIX_EPOCH;
            let times = fs::FileTimes::new().set_accessed(time).set_modified(time);
            File::open(inbox.join("old")).unwrap().set_times(times).unwrap();
        },
        |inbox| fs::rename(inbox, inbox.with_file_name("done")).unwrap(),
        |inbox| {
            let above = inbox.parent().unwrap();
            fs::rename(above, above.with_file_name("moved")).unwrap();
        },
    ];
    let cases = changes.map(|change| async move {
        let (mut client, scratch) = with_leased_inbox().await;
        // A client that only reads the file must not hide a change to it.
        assert_eq!(client.call(open_request(r"above\inbox\old")).await.0.status, NtStatus::SUCCESS);
        change(&scratch.path().join("above/inbox"));
        assert_eq!(next_break(&mut client).await, DIRECTORY_LEASE);
    });
    futures::future::join_all(cases).await;
}

#[tokio::test]
async fn a_program_that_takes_a_saved_file_away_at_once_breaks_the_lease() {
    let (mut client, scratch) = with_leased_inbox().await;
    save(&mut client).await;
    fs::remove_file(scratch.path().join("above/inbox/saved")).unwrap();
    assert_eq!(next_break(&mut client).await, DIRECTORY_LEASE);
}

#[tokio::test]
async fn the_changes_of_the_lease_holder_do_not_break_its_lease() {
    let (mut client, scratch) = with_leased_inbox().await;
    let root_lease = Guid([3; 16]);
    lease_directory(&mut client, "", root_lease).await;
    save(&mut client).await;
    save(&mut client).await;
    // Changes are examined in order: this break shows that those before it were.
    fs::write(scratch.path().join("later"), "").unwrap();
    assert_eq!(next_break(&mut client).await, root_lease);
    let request = leased(r"above\inbox", DIRECTORY_LEASE, None);
    let Response::Create(created) = client.call(request).await.1 else { panic!("no open") };
    let lease = created.contexts.lease.unwrap();
    assert_eq!(lease.lease_state, LeaseState::RH);
    assert!(!lease.flags.contains(LeaseFlags::BREAK_IN_PROGRESS));
}

#[tokio::test]
async fn the_share_decides_whether_directories_are_leased() {
    for (directory_leases, expected) in
        [(DirectoryLeases::Never, LeaseState::NONE), (DirectoryLeases::Always, LeaseState::RH)]
    {
        let settings = ShareSettings { directory_leases, ..ShareSettings::default() };
        let (mut client, _scratch) = connect(settings).await;
        assert_eq!(lease_directory(&mut client, "above", Guid([3; 16])).await, expected);
        assert_eq!(lease_directory(&mut client, "new", Guid([4; 16])).await, expected);
    }
}

#[tokio::test]
async fn the_modes_of_a_share_apply_on_the_host_and_leave_the_acl_alone() {
    let mut descriptors = Vec::new();
    for (file_mode, directory_mode) in [(None, None), (Some(0o666), Some(0o777))] {
        let settings = ShareSettings { file_mode, directory_mode, ..ShareSettings::default() };
        let (mut client, scratch) = connect(settings).await;
        save(&mut client).await;
        lease_directory(&mut client, "new", Guid([3; 16])).await;
        let mode = |name| fs::metadata(scratch.path().join(name)).unwrap().permissions().mode();
        assert_eq!(mode("above/inbox/saved") & 0o7777, file_mode.unwrap_or(0o600));
        assert_eq!(mode("new") & 0o7777, directory_mode.unwrap_or(0o700));
        descriptors.push(descriptor(&mut client, r"above\inbox\saved").await);
    }
    assert_eq!(descriptors[0], descriptors[1]);
}

/// Owner, group and DACL of a file.
async fn descriptor(client: &mut WireClient, name: &str) -> Vec<u8> {
    let Response::Create(created) = client.call(open_request(name)).await.1 else {
        panic!("no open")
    };
    let request = QueryInfoRequest {
        info_type: InfoType::SECURITY,
        additional_information: 7,
        output_buffer_length: 4096,
        file_id: created.file_id,
        ..Default::default()
    };
    let Response::QueryInfo(response) = client.call(request).await.1 else { panic!("no ACL") };
    response.output.to_vec()
}
