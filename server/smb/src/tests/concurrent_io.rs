//! READ, WRITE, LOCK and QUERY_DIRECTORY at the same time as other requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::{
    CloseRequest, CreateRequest, CreateResponse, QueryDirectoryRequest, ReadRequest, Request,
    Response, WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{AccessMask, CreateDisposition, CreateOptions, FileTime, VolumeId};
use holdfast_vfs::Vfs;
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageEnvironment, SubmittedOperation,
};

use crate::tests::helpers::{SHARE_ALL, lock_request, node, open_file, open_request};
use crate::wire_client::WireClient;

#[tokio::test]
async fn a_lock_conflict_is_reported_only_by_an_up_to_date_replica() {
    for writes in [false, true] {
        let (node, cluster) = node();
        let mut holder = WireClient::on_share(&node, "data").await;
        let mut other = WireClient::on_share(&node, "data").await;
        let held = open_file(&mut holder, "f").await;
        let file_id = open_file(&mut other, "f").await;
        let data = Bytes::from_static(b"hello");
        let write = WriteRequest { file_id: held, data, ..Default::default() };
        holder.call(write.clone()).await;
        holder.call(lock_request(held, LockFlags::EXCLUSIVE_LOCK)).await;
        let request: Request = match writes {
            true => WriteRequest { file_id, ..write }.into(),
            false => ReadRequest { file_id, length: 5, ..Default::default() }.into(),
        };
        let (header, _) = other.call(request.clone()).await;
        assert_eq!(header.status, NtStatus::FILE_LOCK_CONFLICT);
        // The lock may have been released meanwhile. Without a leader that cannot be found out.
        cluster.set_leaderless(true);
        assert!(other.try_call(request).await.is_none(), "the connection is closed");
    }
}

/// A storage in which every operation lets other tasks run first.
#[derive(Default)]
struct YieldingStorage(ImmediateEnvironment);

impl StorageEnvironment for YieldingStorage {
    fn now(&self) -> FileTime {
        self.0.now()
    }

    fn submit(&self, _operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        Box::pin(async {
            tokio::task::yield_now().await;
            apply();
        })
    }
}

#[tokio::test]
async fn appends_at_the_same_time_follow_each_other() {
    let volume: Arc<dyn Vfs> = Arc::new(MemoryVolume::with_environment(
        VolumeId(1),
        1 << 30,
        Arc::new(YieldingStorage::default()),
    ));
    let (node, _) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    let mut client = WireClient::on_share(&node, "data").await;
    let opens = [open_file(&mut client, "f").await, open_file(&mut client, "f").await];
    let count = 8;
    for n in 0..count {
        let data = Bytes::from(vec![b'a' + n; 3]);
        let file_id = opens[usize::from(n % 2)];
        let header = client.header(Opcode::WRITE);
        let write = WriteRequest { file_id, offset: u64::MAX, data, ..Default::default() };
        client.send(vec![(header, write.into())]).await;
    }
    for _ in 0..count {
        let (header, _) = client.receive().await.expect("a response");
        assert_eq!(header.status, NtStatus::SUCCESS);
    }
    let read = ReadRequest { file_id: opens[0], length: 100, ..Default::default() };
    let (_, response) = client.call(read).await;
    let Response::Read(read) = response else { panic!("{response:?}") };
    let mut pieces: Vec<&[u8]> = read.data.chunks(3).collect();
    pieces.sort();
    let expected: Vec<Vec<u8>> = (0..count).map(|n| vec![b'a' + n; 3]).collect();
    assert_eq!(pieces, expected);
}

/// [MS-SMB2] 3.3.5.13.
#[tokio::test]
async fn append_access_cannot_overwrite() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "log").await;
    let write = |file_id, offset, data: &'static str| WriteRequest {
        file_id,
        offset,
        data: data.into(),
        ..Default::default()
    };
    client.call(write(file_id, 0, "first ")).await;
    let appending = CreateRequest {
        desired_access: AccessMask::APPEND_DATA,
        share_access: SHARE_ALL,
        ..open_request("log")
    };
    let (_, response) = client.call(appending).await;
    let Response::Create(appending) = response else { panic!("{response:?}") };
    for (offset, data, expected) in [
        (0, "FORGED", NtStatus::ACCESS_DENIED),
        (5, "FORGED", NtStatus::ACCESS_DENIED),
        (6, "second ", NtStatus::SUCCESS),
        // Sent again, as after the loss of a node.
        (6, "second ", NtStatus::SUCCESS),
        (6, "SECOND ", NtStatus::ACCESS_DENIED),
        // The later of two appends arrives first.
        (19, "fourth ", NtStatus::SUCCESS),
        (13, "third ", NtStatus::SUCCESS),
        (u64::MAX, "fifth", NtStatus::SUCCESS),
    ] {
        let status = client.call(write(appending.file_id, offset, data)).await.0.status;
        assert_eq!(status, expected, "at {offset}");
    }
    let read = ReadRequest { file_id, length: 100, ..Default::default() };
    let (_, response) = client.call(read).await;
    let Response::Read(read) = response else { panic!("{response:?}") };
    assert_eq!(read.data, "first second third fourth fifth");
}

/// Linux clients open files in this way for O_DIRECT, and lose the data if a request is refused.
#[tokio::test]
async fn unbuffered_io_needs_no_alignment() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let unbuffered = CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        create_disposition: CreateDisposition::OPEN_IF,
        create_options: CreateOptions::NO_INTERMEDIATE_BUFFERING,
        ..open_request("disk")
    };
    let (_, response) = client.call(unbuffered).await;
    let Response::Create(CreateResponse { file_id, .. }) = response else { panic!("{response:?}") };
    let text: Vec<u8> = (0..1025).map(|index| (index % 251) as u8).collect();
    for (offset, range) in [(0, 0..512), (512, 512..700), (700, 700..701), (u64::MAX, 701..1025)] {
        let data = Bytes::copy_from_slice(&text[range]);
        let write = WriteRequest { file_id, offset, data, ..Default::default() };
        assert_eq!(client.call(write).await.0.status, NtStatus::SUCCESS, "at {offset}");
    }
    for (offset, length) in [(0, 2048), (512, 513), (3, 512), (1024, 1)] {
        let read = ReadRequest { file_id, offset, length, ..Default::default() };
        let (_, response) = client.call(read).await;
        let Response::Read(read) = response else { panic!("{response:?}") };
        let from = offset as usize;
        let length = length as usize;
        assert_eq!(read.data, text[from..(from + length).min(text.len())], "at {offset}");
    }
}

/// Clients send the CLOSE after a search without waiting for the search's response.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_is_answered_although_its_close_follows_at_once() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    for _ in 0..300 {
        let directory = CreateRequest {
            create_options: CreateOptions::DIRECTORY_FILE,
            share_access: SHARE_ALL,
            ..open_request("")
        };
        let (_, response) = client.call(directory).await;
        let Response::Create(created) = response else { panic!("{response:?}") };
        let file_id = created.file_id;
        let search = QueryDirectoryRequest {
            file_information_class: Class::NAMES.0,
            file_id,
            file_name: "*".to_owned(),
            output_buffer_length: 1000,
            ..Default::default()
        };
        let header = client.header(Opcode::QUERY_DIRECTORY);
        client.send(vec![(header, search.into())]).await;
        let header = client.header(Opcode::CLOSE);
        client.send(vec![(header, CloseRequest { file_id, ..Default::default() }.into())]).await;
        for _ in 0..2 {
            let (header, _) = client.receive().await.expect("a response");
            assert_eq!(header.status, NtStatus::SUCCESS, "{:?}", header.command);
        }
    }
}
