//! Sparse files over the wire ([MS-FSA] 2.1.5.10.4, .6, .22, .38, .39).

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{
    AllocatedRanges, CtlCode, FileLevelTrim, FileLevelTrimOutput, FileRange, FsctlPayload,
    QueryAllocatedRanges, SetSparse, SetZeroData,
};
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::info::file::FileStandardInformation;
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::msg::{CreateRequest, FileId, Response};
use holdfast_proto::types::{AccessMask, CreateOptions, VolumeId};
use holdfast_vfs::Vfs;
use holdfast_vfs::local::LocalVolume;
use tempfile::TempDir;

use crate::tests::helpers::{
    SHARE_ALL, ioctl, lock_request, node, open_file, open_request, query_info, read,
    set_info_request, write,
};
use crate::wire_client::WireClient;

async fn open_for(client: &mut WireClient, name: &str, desired_access: AccessMask) -> FileId {
    let request = CreateRequest { desired_access, share_access: SHARE_ALL, ..open_request(name) };
    let (header, response) = client.call(request).await;
    let Response::Create(created) = response else { panic!("{:?}", header.status) };
    created.file_id
}

async fn zero(client: &mut WireClient, file: FileId, offset: u64, end: u64) -> NtStatus {
    let requested = SetZeroData { offset, beyond_final_zero: end };
    ioctl(client, file, CtlCode::SET_ZERO_DATA, requested.to_bytes()).await.0
}

async fn allocated(
    client: &mut WireClient,
    file: FileId,
    offset: u64,
    length: u64,
) -> (NtStatus, Vec<FileRange>) {
    let requested = QueryAllocatedRanges { range: FileRange { offset, length } };
    let (status, output) =
        ioctl(client, file, CtlCode::QUERY_ALLOCATED_RANGES, requested.to_bytes()).await;
    (status, AllocatedRanges::decode(&output).unwrap().ranges)
}

#[tokio::test]
async fn zeroing_a_range_frees_its_space() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file = open_file(&mut client, "f").await;
    write(&mut client, file, 0, b"0123456789").await;
    assert_eq!(allocated(&mut client, file, 2, 100).await.1, [FileRange::from(2..10)]);
    assert_eq!(allocated(&mut client, file, 0, 0).await, (NtStatus::SUCCESS, vec![]));
    assert_eq!(allocated(&mut client, file, 5, u64::MAX).await.0, NtStatus::INVALID_PARAMETER);
    assert_eq!(zero(&mut client, file, 4, 6).await, NtStatus::SUCCESS);
    assert_eq!(zero(&mut client, file, 8, 1 << 40).await, NtStatus::SUCCESS);
    assert_eq!(read(&mut client, file).await, &b"0123\0\x0067\0\0"[..]);
    assert_eq!(zero(&mut client, file, 4, 3).await, NtStatus::INVALID_PARAMETER);
    assert_eq!(zero(&mut client, file, 0, 1 << 63).await, NtStatus::INVALID_PARAMETER);

    let mut other = WireClient::on_share(&node, "data").await;
    let held = open_file(&mut other, "f").await;
    other.call(lock_request(held, LockFlags::EXCLUSIVE_LOCK)).await;
    assert_eq!(zero(&mut client, file, 4, 6).await, NtStatus::FILE_LOCK_CONFLICT);
    assert_eq!(zero(&mut client, file, 10, 20).await, NtStatus::SUCCESS, "nothing is there");
}

#[tokio::test]
async fn sparse_file_controls_check_access_and_object_type() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    open_file(&mut client, "f").await;
    let set = Bytes::new();
    let unset = SetSparse { sparse: false }.to_bytes();
    for (access, marks, zeros, asks) in [
        (AccessMask::WRITE_DATA, true, true, false),
        (AccessMask::APPEND_DATA, true, false, false),
        (AccessMask::WRITE_ATTRIBUTES, true, false, false),
        (AccessMask::WRITE_EA, false, false, false),
        (AccessMask::READ_DATA, false, false, true),
    ] {
        let file = open_for(&mut client, "f", access).await;
        let expected = |may: bool| if may { NtStatus::SUCCESS } else { NtStatus::ACCESS_DENIED };
        for input in [set.clone(), unset.clone()] {
            let (status, _) = ioctl(&mut client, file, CtlCode::SET_SPARSE, input).await;
            assert_eq!(status, expected(marks), "{access:?}");
        }
        assert_eq!(zero(&mut client, file, 0, 1).await, expected(zeros), "{access:?}");
        assert_eq!(allocated(&mut client, file, 0, 1).await.0, expected(asks), "{access:?}");
    }
    let request =
        CreateRequest { create_options: CreateOptions::DIRECTORY_FILE, ..open_request("") };
    let (_, Response::Create(root)) = client.call(request).await else { panic!("no root") };
    let (status, _) = ioctl(&mut client, root.file_id, CtlCode::SET_SPARSE, set).await;
    assert_eq!(status, NtStatus::INVALID_PARAMETER);
}

#[tokio::test]
async fn whole_pages_are_trimmed() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file = open_file(&mut client, "f").await;
    write(&mut client, file, 0, &[7; 3 * 4096]).await;
    let mut trim = async |key, ranges: &[(u64, u64)]| {
        let range = |&(offset, length)| FileRange { offset, length };
        let requested = FileLevelTrim { key, ranges: ranges.iter().map(range).collect() };
        let input = requested.to_bytes();
        let (status, output) = ioctl(&mut client, file, CtlCode::FILE_LEVEL_TRIM, input).await;
        (status, FileLevelTrimOutput::decode(&output).map_or(0, |output| output.ranges_processed))
    };
    assert_eq!(trim(1, &[(0, 8192)]).await, (NtStatus::INVALID_PARAMETER, 0), "a key");
    assert_eq!(trim(0, &[(1, 8191), (0, 4095)]).await, (NtStatus::SUCCESS, 1));
    assert_eq!(trim(0, &[(1, 4096)]).await, (NtStatus::NO_RANGES_PROCESSED, 0));
    assert_eq!(trim(0, &[]).await, (NtStatus::INVALID_PARAMETER, 0));
    assert_eq!(trim(0, &[(u64::MAX, 4096)]).await, (NtStatus::INTEGER_OVERFLOW, 0));
    let remaining = read(&mut client, file).await;
    let count =
        |range: std::ops::Range<usize>| remaining[range].iter().filter(|b| **b == 7).count();
    assert_eq!([count(0..4096), count(4096..8192), count(8192..12288)], [4096, 0, 4096]);
}

async fn client_of_local_volume(scratch: &TempDir) -> WireClient {
    let volume = LocalVolume::open(scratch.path(), VolumeId(1)).expect("a volume");
    let volume: Arc<dyn Vfs> = Arc::new(volume);
    let (node, _) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    WireClient::on_share(&node, "data").await
}

async fn set_size(client: &mut WireClient, file: FileId, class: Class, size: u64) -> NtStatus {
    client.call(set_info_request(file, class, size.to_le_bytes().to_vec())).await.0.status
}

#[tokio::test]
async fn extending_a_file_reserves_space_unless_it_is_sparse() {
    const SIZE: u64 = 8 << 20;
    let scratch = TempDir::new().unwrap();
    let mut client = client_of_local_volume(&scratch).await;
    for (name, sparse) in [("a", false), ("b", true), ("c:stream", false), ("d:stream", true)] {
        let file = open_file(&mut client, name).await;
        let mark = SetSparse { sparse }.to_bytes();
        assert_eq!(ioctl(&mut client, file, CtlCode::SET_SPARSE, mark).await.0, NtStatus::SUCCESS);
        assert_eq!(write(&mut client, file, 0, b"kept").await, NtStatus::SUCCESS);
        assert_eq!(set_size(&mut client, file, Class::END_OF_FILE, SIZE).await, NtStatus::SUCCESS);
        let sizes: FileStandardInformation =
            query_info(&mut client, file, InfoType::FILE, Class::STANDARD.0).await;
        assert_eq!(sizes.end_of_file, SIZE, "{name}");
        assert_eq!(sizes.allocation_size >= SIZE, !sparse, "{name}: {sizes:?}");
        assert_eq!(read(&mut client, file).await[..6], *b"kept\0\0", "{name}");
    }
}

#[tokio::test]
async fn a_size_beyond_the_free_space_is_refused_without_filling_the_disk() {
    let scratch = TempDir::new().unwrap();
    let mut client = client_of_local_volume(&scratch).await;
    let file = open_file(&mut client, "f").await;
    let space = rustix::fs::statvfs(scratch.path()).unwrap();
    let too_much = space.f_blocks * space.f_frsize + (1 << 30);
    for class in [Class::END_OF_FILE, Class::ALLOCATION] {
        assert_eq!(set_size(&mut client, file, class, too_much).await, NtStatus::DISK_FULL);
        let metadata = std::fs::metadata(scratch.path().join("f")).unwrap();
        assert_eq!(metadata.len(), 0);
        assert!(metadata.blocks() < 1024, "{class:?}: {} blocks", metadata.blocks());
    }
}
