//! Requests and steps that tests of several subjects share.

use crate::wire_client::WireClient;
use bytes::Bytes;
use holdfast_cluster::command::{Command, NodeIncarnation};
use holdfast_cluster::outcome::Outcome;
use holdfast_node::Node;
use holdfast_node::ports::Cluster;
use holdfast_node::ports::Vfs;
use holdfast_node::testing;
use holdfast_node::testing::{PASSWORD, SingleNodeCluster, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::CtlCode;
use holdfast_proto::header::Header;
use holdfast_proto::info::file::FileRenameInformation;
use holdfast_proto::info::{FileInformationClass as Class, Information};
use holdfast_proto::msg::create::ImpersonationLevel;
use holdfast_proto::msg::ioctl::IoctlFlags;
use holdfast_proto::msg::lock::{LockElement, LockFlags};
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::msg::{
    CloseRequest, CreateRequest, CreateResponse, FileId, IoctlRequest, LockRequest,
    QueryInfoRequest, ReadRequest, Request, Response, SetInfoRequest, WriteRequest,
};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, FileAttributes, Guid, NodeId, OplockLevel,
    SessionId, ShareAccess, VolumeId,
};
use holdfast_proto::wire::{Reader, Writer};
use holdfast_vfs::memory::MemoryVolume;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Lets other opens read, write and delete.
pub(super) const SHARE_ALL: ShareAccess =
    ShareAccess::READ.union(ShareAccess::WRITE).union(ShareAccess::DELETE);

pub(super) fn node() -> (Arc<Node>, Arc<SingleNodeCluster>) {
    let volume: Arc<dyn Vfs> = Arc::new(MemoryVolume::new(VolumeId(1)));
    testing::node(BTreeMap::from([(VolumeId(1), volume)]))
}

/// Logs on with a ClientGuid of 16 times this byte, and connects to the share `data`.
pub(super) async fn client_with_guid(node: &Arc<Node>, guid: u8) -> WireClient {
    let mut client = WireClient::connect(node);
    client.client_guid = Guid([guid; 16]);
    client.negotiate().await;
    assert_eq!(client.log_on(USER, PASSWORD, SessionId(0)).await, NtStatus::SUCCESS);
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    client
}

/// Lets another node join, and logs a client on there. That node never replies.
pub(super) fn log_on_at_new_node(
    cluster: &SingleNodeCluster,
    node: NodeId,
    client_guid: Guid,
) -> (NodeIncarnation, SessionId) {
    cluster.join(node);
    let state = cluster.state();
    let record = state.node(node).expect("it has joined");
    let incarnation = record.node_incarnation(node);
    let session = SessionId::new(record.session_prefix, 1);
    let user = USER.to_owned();
    let log_on = Command::LogOn {
        incarnation,
        session,
        user,
        client_guid,
        dialect: 0x311,
        path: None,
        domain_sid: None,
    };
    assert_eq!(cluster.apply_as(node, log_on), Outcome::Done);
    (incarnation, session)
}

/// A CREATE that opens an existing file for reading, and shares nothing.
pub(super) fn open_request(name: &str) -> CreateRequest {
    CreateRequest {
        security_flags: 0,
        requested_oplock_level: OplockLevel::NONE,
        impersonation_level: ImpersonationLevel::IMPERSONATION,
        desired_access: AccessMask::FILE_GENERIC_READ,
        file_attributes: FileAttributes::NONE,
        share_access: ShareAccess::NONE,
        create_disposition: CreateDisposition::OPEN,
        create_options: CreateOptions::NONE,
        name: name.to_owned(),
        contexts: Default::default(),
    }
}

/// A CREATE that opens or creates a file with full access, and shares everything.
pub(super) fn shared_request(name: &str) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        share_access: SHARE_ALL,
        create_disposition: CreateDisposition::OPEN_IF,
        ..open_request(name)
    }
}

/// A LOCK of the first ten bytes.
pub(super) fn lock_request(file_id: FileId, flags: LockFlags) -> LockRequest {
    let locks = vec![LockElement { offset: 0, length: 10, flags }];
    LockRequest { lock_sequence_number: 0, lock_sequence_index: 0, file_id, locks }
}

pub(super) fn set_info_request(
    file_id: FileId,
    class: Class,
    buffer: impl Into<Bytes>,
) -> SetInfoRequest {
    SetInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: class.0,
        file_id,
        buffer: buffer.into(),
        ..Default::default()
    }
}

pub(super) fn encoded(information: &impl Information) -> Vec<u8> {
    let mut w = Writer::new();
    information.encode(&mut w);
    w.into_bytes().to_vec()
}

/// A rename that fails if the new name exists.
pub(super) fn rename_request(file_id: FileId, name: &str) -> SetInfoRequest {
    let information = FileRenameInformation {
        replace_if_exists: false,
        root_directory: 0,
        name: name.to_owned(),
    };
    set_info_request(file_id, Class::RENAME, encoded(&information))
}

/// A rename that replaces a file with the new name.
pub(super) fn replace_request(file_id: FileId, name: &str) -> SetInfoRequest {
    let information =
        FileRenameInformation { replace_if_exists: true, root_directory: 0, name: name.to_owned() };
    set_info_request(file_id, Class::RENAME, encoded(&information))
}

pub(super) async fn status_of(client: &mut WireClient, request: impl Into<Request>) -> NtStatus {
    client.call(request).await.0.status
}

/// Asserts that a request succeeds, but only after `release`.
pub(super) async fn assert_waits_for(client: WireClient, request: Request, release: impl FnOnce()) {
    assert_status_after(client, request, NtStatus::SUCCESS, release).await;
}

/// Asserts that a request gets the status `expected`, but only after `release`.
pub(super) async fn assert_status_after(
    mut client: WireClient,
    request: Request,
    expected: NtStatus,
    release: impl FnOnce(),
) {
    let opcode = request.opcode();
    let status = tokio::spawn(async move { status_of(&mut client, request).await });
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(!status.is_finished(), "{opcode:?} does not wait");
    release();
    assert_eq!(status.await.expect("no panic"), expected, "{opcode:?}");
}

/// Sends a CREATE that has to succeed, and returns its FileId.
pub(super) async fn expect_open(client: &mut WireClient, request: CreateRequest) -> FileId {
    expect_created(client, request).await.file_id
}

/// Opens or creates a file that all others may open, too.
pub(super) async fn open_file(client: &mut WireClient, name: &str) -> FileId {
    expect_open(client, shared_request(name)).await
}

pub(super) async fn query_file_info<T: Information>(
    client: &mut WireClient,
    file_id: FileId,
    class: Class,
) -> T {
    query_info(client, file_id, InfoType::FILE, class.0).await
}

/// Queries one class of information about a file or its file system.
pub(super) async fn query_info<T: Information>(
    client: &mut WireClient,
    file_id: FileId,
    info_type: InfoType,
    file_info_class: u8,
) -> T {
    let request = QueryInfoRequest {
        info_type,
        file_info_class,
        output_buffer_length: 1000,
        file_id,
        ..Default::default()
    };
    let (header, response) = client.call(request).await;
    let Response::QueryInfo(response) = response else { panic!("{:?}", header.status) };
    T::decode(&mut Reader::of(&response.output)).expect("information")
}

/// Opens or creates a file or directory that all others may open, too.
pub(super) async fn open_with(
    client: &mut WireClient,
    name: &str,
    desired_access: AccessMask,
    create_options: CreateOptions,
) -> FileId {
    let request = CreateRequest {
        desired_access,
        create_options,
        share_access: SHARE_ALL,
        create_disposition: CreateDisposition::OPEN_IF,
        ..open_request(name)
    };
    let (header, response) = client.call(request).await;
    let Response::Create(created) = response else { panic!("{name}: {:?}", header.status) };
    created.file_id
}

/// Sends a CREATE that has to succeed, and returns its response.
pub(super) async fn expect_created(
    client: &mut WireClient,
    request: CreateRequest,
) -> CreateResponse {
    match client.call(request).await {
        (_, Response::Create(created)) => created,
        (header, _) => panic!("{:?}", header.status),
    }
}

/// Waits for the final response to a request that was sent before.
pub(super) async fn final_response(client: &mut WireClient) -> (Header, Response) {
    loop {
        let (header, response) = client.receive().await.expect("a response");
        if header.status != NtStatus::PENDING {
            return (header, response);
        }
    }
}

pub(super) async fn try_open(
    client: &mut WireClient,
    request: CreateRequest,
) -> Result<FileId, NtStatus> {
    match client.call(request).await {
        (_, Response::Create(created)) => Ok(created.file_id),
        (header, _) => Err(header.status),
    }
}

pub(super) async fn close(client: &mut WireClient, file_id: FileId) {
    let (header, _) = client.call(CloseRequest { file_id, ..Default::default() }).await;
    assert_eq!(header.status, NtStatus::SUCCESS);
}

pub(super) async fn write(
    client: &mut WireClient,
    file_id: FileId,
    offset: u64,
    data: &[u8],
) -> NtStatus {
    let data = Bytes::copy_from_slice(data);
    client.call(WriteRequest { file_id, offset, data, ..Default::default() }).await.0.status
}

pub(super) async fn read(client: &mut WireClient, file_id: FileId) -> Bytes {
    let request = ReadRequest { file_id, length: 60_000, ..Default::default() };
    match client.call(request).await {
        (_, Response::Read(read)) => read.data,
        (header, _) if header.status == NtStatus::END_OF_FILE => Bytes::new(),
        (header, _) => panic!("{:?}", header.status),
    }
}

pub(super) async fn ioctl(
    client: &mut WireClient,
    file_id: FileId,
    ctl_code: CtlCode,
    input: Bytes,
) -> (NtStatus, Bytes) {
    let request = IoctlRequest {
        ctl_code,
        file_id,
        input,
        max_output_response: 64,
        flags: IoctlFlags::IS_FSCTL,
        ..Default::default()
    };
    match client.call(request).await {
        (header, Response::Ioctl(response)) => (header.status, response.output),
        (header, _) => (header.status, Bytes::new()),
    }
}

/// Waits until a condition holds, while the tasks of the node continue.
pub(super) async fn wait_until(condition: impl Fn() -> bool) {
    let waited = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), waited).await.expect("it is so");
}
