//! Previous versions of files, as Explorer requests them ([MS-SMB2] 3.3.5.9.4, 3.3.5.15.1).

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::srv_enumerate_snapshots::token;
use holdfast_proto::fsctl::{CtlCode, FsctlPayload, SrvSnapshotArray};
use holdfast_proto::info::file::FileNameInformation;
use holdfast_proto::info::{FileInformationClass as Class, Information};
use holdfast_proto::msg::create::TimewarpToken;
use holdfast_proto::msg::ioctl::{IoctlFlags, IoctlRequest};
use holdfast_proto::msg::query_info::{InfoType, QueryInfoRequest};
use holdfast_proto::msg::{
    CreateContexts, CreateRequest, FileId, ReadRequest, Response, WriteRequest,
};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, FileTime, ShareAccess, VolumeId,
};
use holdfast_proto::wire::Reader;
use holdfast_vfs::local::LocalVolume;
use holdfast_vfs::{SnapshotPattern, Vfs};
use tempfile::TempDir;

use crate::tests::helpers::{SHARE_ALL, open_file, open_request, try_open};
use crate::wire_client::WireClient;

async fn read(client: &mut WireClient, file_id: FileId) -> Vec<u8> {
    let request = ReadRequest { file_id, length: 100, ..Default::default() };
    match client.call(request).await {
        (_, Response::Read(read)) => read.data.to_vec(),
        (header, _) => panic!("{:?}", header.status),
    }
}

async fn versions(client: &mut WireClient, file_id: FileId) -> Vec<FileTime> {
    let request = IoctlRequest {
        ctl_code: CtlCode::SRV_ENUMERATE_SNAPSHOTS,
        file_id,
        max_output_response: 1000,
        flags: IoctlFlags::IS_FSCTL,
        ..Default::default()
    };
    match client.call(request).await {
        (_, Response::Ioctl(info)) => SrvSnapshotArray::decode(&info.output).unwrap().snapshots,
        (header, _) => panic!("{:?}", header.status),
    }
}

#[tokio::test]
async fn earlier_versions_are_listed_and_read() {
    let scratch = TempDir::new().unwrap();
    let snapshots = scratch.path().join(".snapshots");
    for (name, file) in [("20240228", "old"), ("20240229", "dir/file")] {
        fs::create_dir_all(snapshots.join(name).join("dir")).expect("a snapshot");
        fs::write(snapshots.join(name).join(file), name).expect("a file");
    }
    fs::create_dir(scratch.path().join("dir")).expect("a directory");
    fs::write(scratch.path().join("dir/file"), "now").expect("a file");
    let pattern = SnapshotPattern::parse(".snapshots/%Y%m%d").ok();
    let volume = LocalVolume::with_snapshots(scratch.path(), VolumeId(1), pattern);
    let volume: Arc<dyn Vfs> = Arc::new(volume.expect("a volume"));
    let (node, _) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    let mut client = WireClient::on_share(&node, "data").await;

    let now = open_file(&mut client, r"dir\file").await;
    let times = versions(&mut client, now).await;
    assert_eq!(times.iter().map(|at| token(*at)).collect::<Vec<_>>(), ["@GMT-2024.02.29-00.00.00"]);
    let directory = CreateRequest {
        create_options: CreateOptions::DIRECTORY_FILE,
        share_access: SHARE_ALL,
        ..open_request("")
    };
    let root = try_open(&mut client, directory).await.expect("the share itself");
    assert_eq!(versions(&mut client, root).await.len(), 2);

    let timewarp = TimewarpToken { timestamp: times[0] };
    let contexts = CreateContexts { timewarp: Some(timewarp), ..CreateContexts::default() };
    let by_context = CreateRequest { contexts, ..open_request(r"dir\file") };
    let by_name = open_request(&format!(r"dir\{}\FILE", token(times[0])));
    for request in [by_context, by_name] {
        // Share modes and leases of other opens do not matter for a previous version.
        let alone = CreateRequest { share_access: ShareAccess::READ, ..request.clone() };
        let was = try_open(&mut client, alone).await.expect("an earlier version");
        assert_eq!(read(&mut client, was).await, b"20240229");
        assert_eq!(read(&mut client, now).await, b"now");
        let name = QueryInfoRequest {
            info_type: InfoType::FILE,
            file_info_class: Class::NORMALIZED_NAME.0,
            output_buffer_length: 1000,
            file_id: was,
            ..Default::default()
        };
        let Response::QueryInfo(info) = client.call(name).await.1 else { panic!("no name") };
        let info = FileNameInformation::decode(&mut Reader::of(&info.output)).unwrap();
        assert_eq!(info.name, r"dir\file");
        let write = WriteRequest { file_id: was, data: "x".into(), ..Default::default() };
        assert_eq!(client.call(write).await.0.status, NtStatus::ACCESS_DENIED);
        for (desired_access, create_disposition) in [
            (AccessMask::FILE_ALL, CreateDisposition::OPEN),
            (AccessMask::READ_DATA, CreateDisposition::OVERWRITE),
        ] {
            let change = CreateRequest { desired_access, create_disposition, ..request.clone() };
            assert_eq!(try_open(&mut client, change).await, Err(NtStatus::ACCESS_DENIED));
        }
    }
    let make = CreateRequest {
        create_disposition: CreateDisposition::CREATE,
        ..open_request(&format!(r"{}\new", token(times[0])))
    };
    assert_eq!(try_open(&mut client, make).await, Err(NtStatus::ACCESS_DENIED));
    for missing in [r"@GMT-2024.02.27-00.00.00\dir", r"@GMT-2024.02.29-00.00.00\old"] {
        let missing = try_open(&mut client, open_request(missing)).await;
        assert_eq!(missing, Err(NtStatus::OBJECT_NAME_NOT_FOUND));
    }
    let around = try_open(&mut client, open_request(r".snapshots\20240229\dir\file")).await;
    assert_eq!(around, Err(NtStatus::OBJECT_PATH_NOT_FOUND));
}
