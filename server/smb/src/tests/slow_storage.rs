//! Responses that come late because each storage call takes 0.7 s ([MS-SMB2] 3.3.4.2).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use holdfast_node::Node;
use holdfast_node::limits::INTERIM_AFTER;
use holdfast_node::ports::Vfs;
use holdfast_node::testing::{self, PASSWORD, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::CtlCode;
use holdfast_proto::header::{Header, HeaderFlags};
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::info::file::FileStandardInformation;
use holdfast_proto::msg::change_notify::ChangeNotifyRequest;
use holdfast_proto::msg::close::CloseFlags;
use holdfast_proto::msg::ioctl::IoctlFlags;
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::oplock_break::{OplockBreak, OplockBreakAcknowledgment};
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::msg::{
    CloseRequest, CreateRequest, EchoRequest, FileId, FlushRequest, IoctlRequest, LogoffRequest,
    QueryDirectoryRequest, QueryInfoRequest, ReadRequest, Request, Response, TreeConnectRequest,
    TreeDisconnectRequest, WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{CompletionFilter, CreateOptions, FileTime, OplockLevel, VolumeId};
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageEnvironment, SubmittedOperation,
};
use tokio::time::sleep;

use crate::tests::helpers::{
    SHARE_ALL, close, lock_request, open_file, open_request, query_file_info, rename_request,
    set_info_request, shared_request, status_of, write,
};
use crate::wire_client::WireClient;

/// Storage without latency until a test has prepared its files.
#[derive(Default)]
struct SlowStorage {
    clock: ImmediateEnvironment,
    is_slow: AtomicBool,
}

impl StorageEnvironment for SlowStorage {
    fn now(&self) -> FileTime {
        self.clock.now()
    }

    fn submit(&self, _operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        apply();
        let is_slow = self.is_slow.load(Ordering::Relaxed);
        Box::pin(async move {
            if is_slow {
                // The second timer starts after that of the interim response, so it expires later
                // however busy the machine is.
                sleep(Duration::from_millis(150)).await;
                sleep(INTERIM_AFTER + Duration::from_millis(50)).await;
            }
        })
    }
}

struct SlowStorageFixture {
    node: Arc<Node>,
    storage: Arc<SlowStorage>,
    client: WireClient,
    other: WireClient,
    /// The file `f`, opened by `client`, with some data.
    file_id: FileId,
}

impl SlowStorageFixture {
    async fn new(encrypt: bool) -> SlowStorageFixture {
        let storage = Arc::new(SlowStorage::default());
        let volume: Arc<dyn Vfs> =
            Arc::new(MemoryVolume::with_environment(VolumeId(1), 1 << 30, storage.clone()));
        let (node, _) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
        let mut client = WireClient::on_share(&node, "data").await;
        client.encrypt = encrypt;
        let other = WireClient::on_share(&node, "data").await;
        let file_id = open_file(&mut client, "f").await;
        assert_eq!(write(&mut client, file_id, 0, b"data").await, NtStatus::SUCCESS);
        SlowStorageFixture { node, storage, client, other, file_id }
    }

    async fn open(&mut self, request: CreateRequest) -> FileId {
        let (header, response) = self.client.call(request).await;
        let Response::Create(created) = response else { panic!("{:?}", header.status) };
        created.file_id
    }

    /// Opens a file whose deletion makes the end of the tree connect or session wait for the
    /// storage.
    async fn open_temporary_file(&mut self) {
        let create_options = CreateOptions::DELETE_ON_CLOSE;
        self.open(CreateRequest { create_options, ..shared_request("temporary") }).await;
    }

    /// A request that depends on the storage, if the opcode has one.
    async fn request(&mut self, opcode: Opcode) -> Request {
        let file_id = self.file_id;
        match opcode {
            Opcode::TREE_CONNECT => {
                let path = r"\\holdfast\data".to_owned();
                TreeConnectRequest { path, ..Default::default() }.into()
            }
            Opcode::TREE_DISCONNECT => {
                self.open_temporary_file().await;
                TreeDisconnectRequest.into()
            }
            Opcode::LOGOFF => {
                self.open_temporary_file().await;
                LogoffRequest.into()
            }
            Opcode::CREATE => shared_request("new").into(),
            Opcode::CLOSE => close_and_query(file_id),
            Opcode::FLUSH => FlushRequest { file_id, reserved1: 0 }.into(),
            Opcode::READ => ReadRequest { file_id, length: 4, ..Default::default() }.into(),
            Opcode::WRITE => {
                WriteRequest { file_id, data: "x".into(), ..Default::default() }.into()
            }
            Opcode::LOCK => lock_request(file_id, LockFlags::EXCLUSIVE_LOCK).into(),
            Opcode::IOCTL => {
                let ctl_code = CtlCode::SET_SPARSE;
                let flags = IoctlFlags::IS_FSCTL;
                IoctlRequest { ctl_code, file_id, flags, ..Default::default() }.into()
            }
            Opcode::ECHO => EchoRequest.into(),
            Opcode::QUERY_DIRECTORY => Request::from(QueryDirectoryRequest {
                file_information_class: Class::ID_BOTH_DIRECTORY.0,
                file_id: self.open(root_request()).await,
                file_name: "*".to_owned(),
                output_buffer_length: 4096,
                ..Default::default()
            }),
            Opcode::CHANGE_NOTIFY => Request::from(ChangeNotifyRequest {
                file_id: self.open(root_request()).await,
                output_buffer_length: 4096,
                completion_filter: CompletionFilter::NAMES,
                ..Default::default()
            }),
            Opcode::QUERY_INFO => query_request(file_id),
            Opcode::SET_INFO => rename_request(file_id, "g").into(),
            Opcode::OPLOCK_BREAK => {
                let requested_oplock_level = OplockLevel::BATCH;
                let cached = CreateRequest { requested_oplock_level, ..shared_request("cached") };
                let file_id = self.open(cached).await;
                send_request(&mut self.other, shared_request("cached").into()).await;
                let (notification, _) = self.client.receive().await.expect("a break");
                assert_eq!(notification.command, Opcode::OPLOCK_BREAK);
                let acknowledgment = OplockBreak { oplock_level: OplockLevel::NONE, file_id };
                OplockBreakAcknowledgment::Oplock(acknowledgment).into()
            }
            other => panic!("{other} needs a request here"),
        }
    }

    /// The request of another client whose end a LOCK or CHANGE_NOTIFY waits for.
    async fn awaited_request(&mut self, opcode: Opcode) -> Option<Request> {
        match opcode {
            Opcode::LOCK => {
                let held = open_file(&mut self.other, "f").await;
                let (header, _) =
                    self.other.call(lock_request(held, LockFlags::EXCLUSIVE_LOCK)).await;
                assert_eq!(header.status, NtStatus::SUCCESS);
                Some(close_and_query(held))
            }
            Opcode::CHANGE_NOTIFY => Some(shared_request("new").into()),
            _ => None,
        }
    }

    fn slow_down(&self) {
        self.storage.is_slow.store(true, Ordering::Relaxed);
    }
}

fn root_request() -> CreateRequest {
    CreateRequest { share_access: SHARE_ALL, ..open_request("") }
}

pub(super) fn query_request(file_id: FileId) -> Request {
    Request::from(QueryInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: Class::ALL_INFORMATION.0,
        output_buffer_length: 1024,
        file_id,
        ..Default::default()
    })
}

fn close_and_query(file_id: FileId) -> Request {
    CloseRequest { file_id, flags: CloseFlags::POSTQUERY_ATTRIB }.into()
}

async fn send_request(client: &mut WireClient, request: Request) -> Header {
    let header = client.header(request.opcode());
    client.send(vec![(header, request)]).await;
    header
}

/// Receives the responses to a request, checks their headers, and returns that of the final one.
async fn receive_success(client: &mut WireClient, request: &Header) -> Header {
    let opcode = request.command;
    let (first, _) = client.receive().await.expect("a response");
    assert!(first.credits > 0, "{opcode}");
    let mut last = first;
    if first.status == NtStatus::PENDING {
        (last, _) = client.receive().await.expect("a final response");
        assert!(first.async_id().is_some_and(|id| id != 0), "{opcode}");
        assert_eq!(last.credits, 0, "{opcode}");
    }
    assert_eq!(last.status, NtStatus::SUCCESS, "{opcode}");
    assert_eq!(last.async_id(), first.async_id(), "{opcode}");
    assert_eq!((last.command, last.message_id), (opcode, request.message_id));
    assert_eq!(last.session_id, client.session, "{opcode}");
    // The client verifies signatures, and refuses clear responses if it encrypts.
    assert!(client.encrypt || last.flags.contains(HeaderFlags::SIGNED), "{opcode}");
    last
}

async fn check_late_response(opcode: Opcode, encrypt: bool) {
    let mut fixture = SlowStorageFixture::new(encrypt).await;
    let request = fixture.request(opcode).await;
    let awaited = fixture.awaited_request(opcode).await;
    fixture.slow_down();
    let header = send_request(&mut fixture.client, request).await;
    if let Some(awaited) = awaited {
        send_request(&mut fixture.other, awaited).await;
    }
    let response = receive_success(&mut fixture.client, &header).await;
    match opcode {
        Opcode::TREE_CONNECT => {
            fixture.client.tree = response.tree_id().expect("a TreeId");
            open_file(&mut fixture.client, "f").await;
        }
        // These make no storage call. A continuously available share has nothing to flush.
        Opcode::ECHO | Opcode::OPLOCK_BREAK | Opcode::FLUSH => {}
        _ => assert!(response.async_id().is_some(), "{opcode} had no interim response"),
    }
}

#[tokio::test]
async fn every_opcode_gets_its_response_from_slow_storage() {
    // CANCEL has no response. The other two have a test of their own.
    let untested = [Opcode::CANCEL, Opcode::NEGOTIATE, Opcode::SESSION_SETUP];
    let opcodes = Opcode::ALL.iter().copied().filter(|opcode| !untested.contains(opcode));
    let checks = opcodes
        .flat_map(|opcode| [false, true].map(|encrypt| check_late_response(opcode, encrypt)));
    join_all(checks).await;
}

#[tokio::test]
async fn a_logon_that_waits_for_slow_storage_derives_the_right_keys() {
    let mut fixture = SlowStorageFixture::new(false).await;
    fixture.open_temporary_file().await;
    fixture.slow_down();
    let mut returning = WireClient::connect(&fixture.node);
    returning.negotiate().await;
    assert_eq!(returning.log_on(USER, PASSWORD, fixture.client.session).await, NtStatus::SUCCESS);
    assert_eq!(returning.tree_connect("data").await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_compound_passes_its_open_on_across_interim_responses() {
    let mut fixture = SlowStorageFixture::new(false).await;
    fixture.slow_down();
    let requests =
        [shared_request("f").into(), query_request(FileId::ANY), close_and_query(FileId::ANY)];
    let mut members: Vec<(Header, Request)> = Vec::new();
    for request in requests {
        let mut header = fixture.client.header(request.opcode());
        if !members.is_empty() {
            header.flags |= HeaderFlags::RELATED_OPERATIONS;
        }
        members.push((header, request));
    }
    let headers: Vec<Header> = members.iter().map(|(header, _)| *header).collect();
    fixture.client.send(members).await;
    for header in &headers {
        receive_success(&mut fixture.client, header).await;
    }
    assert_eq!(fixture.node.cluster.state().open_count(), 1);
}

#[tokio::test]
async fn the_close_of_a_deleted_stream_waits_for_the_deletion_of_its_file() {
    let mut fixture = SlowStorageFixture::new(false).await;
    let create_options = CreateOptions::DELETE_ON_CLOSE;
    let file = fixture.open(CreateRequest { create_options, ..shared_request("g") }).await;
    let stream = fixture.open(CreateRequest { create_options, ..shared_request("g:s") }).await;
    close(&mut fixture.client, file).await;
    fixture.slow_down();
    let header = fixture.client.header(Opcode::CLOSE);
    let request = CloseRequest { file_id: stream, ..Default::default() };
    fixture.client.send(vec![(header, request.into())]).await;
    receive_success(&mut fixture.client, &header).await;
    assert_eq!(fixture.node.cluster.state().duties().count(), 0);
}

#[tokio::test]
async fn a_query_does_not_report_a_size_together_with_a_later_deletion() {
    let SlowStorageFixture { node: _node, storage, mut client, mut other, file_id } =
        SlowStorageFixture::new(false).await;
    let other_id = open_file(&mut other, "f").await;
    storage.is_slow.store(true, Ordering::Relaxed);
    let query = query_file_info::<FileStandardInformation>(&mut client, file_id, Class::STANDARD);
    let changes = async {
        sleep(Duration::from_millis(100)).await;
        storage.is_slow.store(false, Ordering::Relaxed);
        assert_eq!(write(&mut other, other_id, 4, b"more").await, NtStatus::SUCCESS);
        let delete = set_info_request(other_id, Class::DISPOSITION, vec![1]);
        assert_eq!(status_of(&mut other, delete).await, NtStatus::SUCCESS);
    };
    let (standard, ()) = tokio::join!(query, changes);
    assert!(!standard.delete_pending || standard.end_of_file == 8, "{standard:?}");
}
