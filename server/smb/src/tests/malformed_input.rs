//! Invalid input. Whatever a client sends, before its logon or after, it gets a status, or its own
//! connection is closed. Nothing panics, and no other client notices.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_node::Node;
use holdfast_node::testing::PanicCounter;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::CtlCode;
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::info::file::{EaEntry, FileFullEaInformation, FileRenameInformation};
use holdfast_proto::msg::create::{AllocationSize, ExtAttributes, QueryMaximalAccess};
use holdfast_proto::msg::ioctl::{IoctlFlags, IoctlRequest};
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::msg::{
    CancelRequest, ChangeNotifyRequest, CloseRequest, CreateContexts, CreateRequest, EchoRequest,
    FileId, FlushRequest, QueryDirectoryRequest, QueryInfoRequest, ReadRequest, Request, Response,
    SetInfoRequest, TreeConnectRequest, WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{AccessMask, CreateDisposition, CreateOptions};

use crate::tests::helpers::{SHARE_ALL, encoded, lock_request, node, open_file, open_request};
use crate::wire_client::WireClient;

/// A response that takes longer counts as missing.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Random numbers that are the same in every run.
struct TestRng(u64);

impl TestRng {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % bound
    }

    fn byte(&mut self) -> u8 {
        match self.below(8) {
            0 => 0,
            1 => 1,
            2 => 0x7F,
            3 => 0xFF,
            _ => self.below(256) as u8,
        }
    }
}

/// Changes a few bytes of a message, and sometimes its length. Command and message id stay, so that
/// the message reaches its handler and its response can be recognised.
fn mangle(message: &mut Vec<u8>, rng: &mut TestRng) {
    const HEADER: usize = 64;
    for _ in 0..=rng.below(3) {
        let position = match rng.below(8) {
            // CreditCharge, ChannelSequence, CreditRequest, Flags, NextCommand.
            0 => [6, 7, 8, 9, 14, 15, 16, 17, 18, 19, 20][rng.below(11)],
            // TreeId and SessionId.
            1 => 36 + rng.below(12),
            _ => HEADER + rng.below(message.len() - HEADER),
        };
        message[position] = rng.byte();
    }
    match rng.below(10) {
        0 => message.truncate(HEADER + rng.below(message.len() - HEADER)),
        1 => message.extend((0..rng.below(300)).map(|n| n as u8)),
        _ => {}
    }
}

/// A client with a file and a directory open.
struct FuzzClient {
    client: WireClient,
    file: FileId,
    directory: FileId,
}

impl FuzzClient {
    async fn new(node: &Arc<Node>, encrypt: bool) -> FuzzClient {
        let mut client = WireClient::on_share(node, "data").await;
        client.encrypt = encrypt;
        let file = open_file(&mut client, "f").await;
        let root = CreateRequest {
            create_options: CreateOptions::DIRECTORY_FILE,
            share_access: SHARE_ALL,
            ..open_request("")
        };
        let (header, response) = client.call(root).await;
        let Response::Create(created) = response else { panic!("{:?}", header.status) };
        FuzzClient { client, file, directory: created.file_id }
    }

    /// A valid request.
    #[expect(clippy::too_many_lines, reason = "one match with a request each")]
    fn request(&self, rng: &mut TestRng) -> Request {
        let file_id = self.file;
        let directory = self.directory;
        let eas = FileFullEaInformation(vec![
            EaEntry { flags: 0, name: b"ONE".to_vec(), value: b"1".to_vec() },
            EaEntry { flags: 0, name: b"TWO".to_vec(), value: b"22".to_vec() },
        ]);
        match rng.below(12) {
            0 => CreateRequest {
                desired_access: AccessMask::FILE_ALL,
                share_access: SHARE_ALL,
                create_disposition: CreateDisposition::OPEN_IF,
                contexts: CreateContexts {
                    max_access: Some(QueryMaximalAccess::default()),
                    allocation_size: Some(AllocationSize { allocation_size: 4096 }),
                    ext_attributes: Some(ExtAttributes { data: Bytes::from(encoded(&eas)) }),
                    ..CreateContexts::default()
                },
                ..open_request(["new", "f", "a\\b"][rng.below(3)])
            }
            .into(),
            1 => CloseRequest { file_id, ..Default::default() }.into(),
            2 => FlushRequest { file_id, ..Default::default() }.into(),
            3 => ReadRequest { file_id, length: 1000, ..Default::default() }.into(),
            4 => WriteRequest { file_id, data: "data".into(), ..Default::default() }.into(),
            5 => {
                let now = LockFlags::EXCLUSIVE_LOCK | LockFlags::FAIL_IMMEDIATELY;
                lock_request(file_id, [now, LockFlags::UNLOCK][rng.below(2)]).into()
            }
            6 => IoctlRequest {
                ctl_code: CtlCode::DFS_GET_REFERRALS,
                file_id: [file_id, FileId::ANY][rng.below(2)],
                input: "input".into(),
                max_output_response: 1000,
                flags: IoctlFlags::IS_FSCTL,
                ..Default::default()
            }
            .into(),
            7 => QueryDirectoryRequest {
                file_information_class: Class::ID_BOTH_DIRECTORY.0,
                file_id: directory,
                file_name: "*".to_owned(),
                output_buffer_length: 1000,
                ..Default::default()
            }
            .into(),
            8 => ChangeNotifyRequest {
                file_id: directory,
                output_buffer_length: 1000,
                ..Default::default()
            }
            .into(),
            9 => QueryInfoRequest {
                info_type: [InfoType::FILE, InfoType::FILESYSTEM][rng.below(2)],
                file_info_class: rng.below(60) as u8,
                output_buffer_length: 1000,
                file_id,
                ..Default::default()
            }
            .into(),
            10 => {
                let name = FileRenameInformation { name: "g".to_owned(), ..Default::default() };
                let (class, buffer) = match rng.below(3) {
                    0 => (Class::RENAME.0, Bytes::from(encoded(&name))),
                    1 => (Class::FULL_EA.0, Bytes::from(encoded(&eas))),
                    _ => (rng.below(60) as u8, Bytes::from_static(&[0; 40])),
                };
                SetInfoRequest {
                    info_type: InfoType::FILE,
                    file_info_class: class,
                    file_id,
                    buffer,
                    ..Default::default()
                }
                .into()
            }
            _ => TreeConnectRequest { path: r"\\h\data".to_owned(), ..Default::default() }.into(),
        }
    }

    /// Sends a message as it is, but signed or encrypted. Returns the status of its response, which
    /// may be an interim one. None if the connection is closed.
    async fn exchange(&mut self, id: u64, message: Vec<u8>) -> Option<NtStatus> {
        self.client.send_protected(message).await;
        loop {
            let answer = tokio::time::timeout(RESPONSE_TIMEOUT, self.client.receive()).await;
            let (header, _) = answer.expect("a status or a closed connection")?;
            if header.message_id == id {
                return Some(header.status);
            }
        }
    }
}

/// True if only a handler can have returned this status.
fn is_from_a_handler(status: NtStatus) -> bool {
    ![
        NtStatus::INVALID_PARAMETER,
        NtStatus::FILE_CLOSED,
        NtStatus::USER_SESSION_DELETED,
        NtStatus::NETWORK_NAME_DELETED,
        NtStatus::FILE_NOT_AVAILABLE,
    ]
    .contains(&status)
}

#[tokio::test]
async fn damaged_requests_after_a_logon_harm_no_other_client() {
    let panics = PanicCounter::start();
    let (node, _) = node();
    let mut bystander = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut bystander, "bystander").await;
    let data = Bytes::from_static(b"untouched");
    bystander.call(WriteRequest { file_id, data: data.clone(), ..Default::default() }).await;

    let mut rng = TestRng(1);
    let mut reached: BTreeMap<Opcode, u32> = BTreeMap::new();
    let mut closed = 0;
    for encrypt in [false, true] {
        let mut victim = FuzzClient::new(&node, encrypt).await;
        for _ in 0..600 {
            let request = victim.request(&mut rng);
            let header = victim.client.header(request.opcode());
            let mut message = request.to_message(&header).to_bytes().to_vec();
            mangle(&mut message, &mut rng);
            let status = victim.exchange(header.message_id, message).await;
            closed += u32::from(status.is_none());
            if status.is_some_and(is_from_a_handler) {
                *reached.entry(request.opcode()).or_default() += 1;
            }
            // The client's opens may be gone, or a request may be waiting.
            let goes_on = status.is_some_and(|status| status != NtStatus::PENDING);
            if !goes_on || request.opcode() == Opcode::CLOSE {
                victim = FuzzClient::new(&node, encrypt).await;
            }
        }
    }
    assert_eq!(panics.count(), 0);
    assert!(reached.len() == 12 && reached.values().all(|times| *times >= 5), "{reached:?}");
    assert!(closed > 0);

    let read = ReadRequest { file_id, length: 100, ..Default::default() };
    let (header, response) = bystander.call(read).await;
    assert!(matches!(&response, Response::Read(read) if read.data == data), "{header:?}");
    let mut other = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut other, "other").await;
    let write = WriteRequest { file_id, data, ..Default::default() };
    assert_eq!(other.call(write).await.0.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn damaged_frames_before_a_logon_harm_no_other_client() {
    let panics = PanicCounter::start();
    let (node, _) = node();
    let file_id = FileId { persistent: 1, volatile: 1 };
    let requests: [Request; 6] = [
        WireClient::negotiate_request().into(),
        open_request("f").into(),
        ReadRequest { file_id, length: 100, ..Default::default() }.into(),
        lock_request(file_id, LockFlags::UNLOCK).into(),
        TreeConnectRequest { path: r"\\h\data".to_owned(), ..Default::default() }.into(),
        CancelRequest.into(),
    ];
    let mut rng = TestRng(1);
    for round in 0..300 {
        let mut client = WireClient::connect(&node);
        if round % 2 == 0 {
            client.negotiate().await;
        }
        let request = &requests[rng.below(requests.len())];
        let header = client.header(request.opcode());
        let mut frame = request.to_message(&header).to_bytes().to_vec();
        for _ in 0..=rng.below(4) {
            let position = rng.below(frame.len());
            frame[position] = rng.byte();
        }
        frame.truncate(frame.len() - rng.below(2) * rng.below(frame.len()));
        client.send_raw(&frame).await;
        // If the node does not close the connection, the client does.
        let hung_up = tokio::time::timeout(RESPONSE_TIMEOUT, client.disconnect());
        hung_up.await.expect("an end of the connection");
    }
    assert_eq!(panics.count(), 0);
    let mut client = WireClient::logged_on(&node).await;
    assert_eq!(client.call(EchoRequest).await.0.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn unknown_commands_end_the_connection() {
    let (node, _) = node();
    for command in [0x13u16, 0xFF, 0x100, 0xFFFF] {
        for encrypt in [false, true] {
            let mut client = WireClient::on_share(&node, "data").await;
            client.encrypt = encrypt;
            let header = client.header(Opcode(command));
            let mut message = Request::from(EchoRequest).to_message(&header).to_bytes().to_vec();
            message[12..14].copy_from_slice(&command.to_le_bytes());
            client.send_protected(message).await;
            assert!(client.receive().await.is_none(), "{command:#x}");
        }
    }
}

#[tokio::test]
async fn unknown_information_classes_are_refused() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    let unknown_class = NtStatus::INVALID_INFO_CLASS;
    for (info_type, class, expected) in [
        (InfoType::FILE, 0, unknown_class),
        (InfoType::FILE, 200, unknown_class),
        (InfoType::FILE, 255, unknown_class),
        (InfoType(0), Class::BASIC.0, NtStatus::INVALID_PARAMETER),
        (InfoType(5), Class::BASIC.0, NtStatus::INVALID_PARAMETER),
    ] {
        let query = QueryInfoRequest {
            info_type,
            file_info_class: class,
            output_buffer_length: 1000,
            file_id,
            ..Default::default()
        };
        assert_eq!(client.call(query).await.0.status, expected, "{info_type}, {class}");
        let set = SetInfoRequest {
            info_type,
            file_info_class: class,
            file_id,
            buffer: Bytes::from_static(&[0; 40]),
            ..Default::default()
        };
        assert_eq!(client.call(set).await.0.status, expected, "{info_type}, {class}");
    }
    let query = QueryInfoRequest {
        info_type: InfoType::FILESYSTEM,
        file_info_class: 99,
        output_buffer_length: 1000,
        file_id,
        ..Default::default()
    };
    assert_eq!(client.call(query).await.0.status, unknown_class);
    let root = CreateRequest { create_options: CreateOptions::DIRECTORY_FILE, ..open_request("") };
    let (_, response) = client.call(root).await;
    let Response::Create(created) = response else { panic!("{response:?}") };
    let list = QueryDirectoryRequest {
        file_information_class: 200,
        file_id: created.file_id,
        output_buffer_length: 1000,
        ..Default::default()
    };
    assert_eq!(client.call(list).await.0.status, unknown_class);
}

#[tokio::test]
async fn a_panic_in_a_task_is_detected() {
    let panics = PanicCounter::start();
    let task = tokio::spawn(async { panic!("meant to") });
    assert!(task.await.is_err());
    assert_eq!(panics.count(), 1);
}
