//! QUERY_INFO, SET_INFO, QUERY_DIRECTORY and CLOSE: which information clients get, and which they
//! may set.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_cluster::command::Command;
use holdfast_node::ports::Cluster;
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{CtlCode, FsctlPayload, SetSparse};
use holdfast_proto::info::file::{
    FileBasicInformation, FileInternalInformation, FileNameInformation, FileRenameInformation,
    FileStandardInformation,
};
use holdfast_proto::info::filesystem::{
    FileFsAttributeInformation, FileFsSectorSizeInformation, FileSystemAttributes,
};
use holdfast_proto::info::{
    FileInformationClass as Class, FileSystemInformationClass, Information,
};
use holdfast_proto::msg::close::CloseFlags;
use holdfast_proto::msg::query_directory::QueryDirectoryRequest;
use holdfast_proto::msg::query_info::{InfoType, QueryInfoRequest};
use holdfast_proto::msg::set_info::SetInfoRequest;
use holdfast_proto::msg::{CloseRequest, CreateRequest, Response};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, FileAttributes, FileTime, Sid, VolumeId,
};
use holdfast_proto::wire::Reader;
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageEnvironment, StorageOperation,
    SubmittedOperation,
};
use holdfast_vfs::{Vfs, VfsError};

use crate::tests::helpers::{
    SHARE_ALL, encoded, ioctl, node, open_file, open_request, open_with, query_file_info,
    query_info, rename_request, replace_request, set_info_request, write,
};
use crate::tests::security_descriptors::add_and_connect_user;
use crate::wire_client::WireClient;

#[tokio::test]
async fn read_only_files_and_directories_are_not_replaced_by_a_rename() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    let kept = |name: &str, create_options| CreateRequest {
        create_disposition: CreateDisposition::CREATE,
        file_attributes: FileAttributes::READONLY,
        create_options,
        ..open_request(name)
    };
    for (name, options) in
        [("kept", CreateOptions::NONE), ("directory", CreateOptions::DIRECTORY_FILE)]
    {
        let (_, response) = client.call(kept(name, options)).await;
        let Response::Create(created) = response else { panic!("{name}") };
        client.call(CloseRequest { file_id: created.file_id, ..Default::default() }).await;
        let status = client.call(replace_request(file_id, name)).await.0.status;
        assert_eq!(status, NtStatus::ACCESS_DENIED, "{name}");
        let status = client.call(rename_request(file_id, name)).await.0.status;
        assert_eq!(status, NtStatus::OBJECT_NAME_COLLISION, "{name}");
    }
    assert_eq!(client.call(replace_request(file_id, "g")).await.0.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_name_query_returns_the_name_after_a_rename() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let renamer = open_file(&mut client, "before").await;
    let file_id = open_file(&mut client, "before").await;
    assert_eq!(client.call(rename_request(renamer, "after")).await.0.status, NtStatus::SUCCESS);
    let request = QueryInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: Class::NORMALIZED_NAME.0,
        output_buffer_length: 1000,
        file_id,
        ..Default::default()
    };
    let (header, response) = client.call(request).await;
    let Response::QueryInfo(info) = response else { panic!("{:?}", header.status) };
    let info = FileNameInformation::decode(&mut Reader::of(&info.output)).unwrap();
    assert_eq!(info.name, "after");
}

#[tokio::test]
async fn meaningless_values_are_invalid_parameters() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    for (time, expected) in [
        (-1i64, NtStatus::SUCCESS),
        (-2, NtStatus::SUCCESS),
        (-3, NtStatus::INVALID_PARAMETER),
        (i64::MIN, NtStatus::INVALID_PARAMETER),
    ] {
        let times = FileBasicInformation {
            last_write_time: FileTime(time as u64),
            ..FileBasicInformation::default()
        };
        let status =
            client.call(set_info_request(file_id, Class::BASIC, encoded(&times))).await.0.status;
        assert_eq!(status, expected, "{time}");
    }
    let information = FileRenameInformation { name: "other".to_owned(), ..Default::default() };
    let whole = encoded(&information);
    for length in [9u8, 200] {
        let mut buffer = whole.clone();
        buffer[16] = length;
        let status = client.call(set_info_request(file_id, Class::RENAME, buffer)).await.0.status;
        assert_eq!(status, NtStatus::INVALID_PARAMETER, "a name of {length} bytes");
    }
    let short = whole[..10].to_vec();
    let status = client.call(set_info_request(file_id, Class::RENAME, short)).await.0.status;
    assert_eq!(status, NtStatus::INFO_LENGTH_MISMATCH);
}

#[tokio::test]
async fn the_listing_classes_of_windows_11_have_their_fields_at_the_specified_offsets() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file = open_file(&mut client, "f").await;
    let id: FileInternalInformation = query_file_info(&mut client, file, Class::INTERNAL).await;
    // [MS-FSCC] 2.4.18 to 2.4.21: the class, the offsets of its file ids, and that of its name.
    for (class, id_offsets, name_offset) in
        [(78, &[72][..], 80), (79, &[72], 106), (80, &[72, 80], 96), (81, &[72, 80], 122)]
    {
        let request = QueryDirectoryRequest {
            file_information_class: class,
            file_id: open_file(&mut client, "").await,
            file_name: "f".to_owned(),
            output_buffer_length: 1000,
            ..Default::default()
        };
        let (header, response) = client.call(request).await;
        let Response::QueryDirectory(listing) = response else {
            panic!("class {class}: {:?}", header.status)
        };
        assert_eq!(&listing.output[name_offset..], b"f\0", "class {class}");
        for offset in id_offsets {
            assert_eq!(listing.output[*offset..][..8], encoded(&id), "class {class}");
        }
    }
}

#[tokio::test]
async fn the_file_system_announces_hard_links() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file = open_file(&mut client, "f").await;
    let class = FileSystemInformationClass::ATTRIBUTE.0;
    let found: FileFsAttributeInformation =
        query_info(&mut client, file, InfoType::FILESYSTEM, class).await;
    assert!(found.attributes.contains(FileSystemAttributes::SUPPORTS_HARD_LINKS));
}

#[tokio::test]
async fn directory_queries_refuse_other_information_classes() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let directory = CreateRequest {
        create_options: CreateOptions::DIRECTORY_FILE,
        share_access: SHARE_ALL,
        ..open_request("")
    };
    let (_, response) = client.call(directory).await;
    let Response::Create(created) = response else { panic!("{response:?}") };
    for (class, expected) in [
        (Class::BASIC.0, NtStatus::INVALID_INFO_CLASS),
        (77, NtStatus::INVALID_INFO_CLASS),
        (82, NtStatus::INVALID_INFO_CLASS),
    ] {
        let request = QueryDirectoryRequest {
            file_information_class: class,
            file_id: created.file_id,
            file_name: "*".to_owned(),
            output_buffer_length: 60_000,
            ..Default::default()
        };
        assert_eq!(client.call(request).await.0.status, expected, "{class}");
    }
}

#[tokio::test]
async fn setting_information_with_an_empty_buffer_is_refused() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    for class in [Class::BASIC, Class::END_OF_FILE, Class::FULL_EA, Class(200)] {
        let status = client.call(set_info_request(file_id, class, Vec::new())).await.0.status;
        assert_eq!(status, NtStatus::INVALID_PARAMETER, "{class:?}");
    }
    for info_type in [InfoType::SECURITY, InfoType::FILESYSTEM, InfoType::QUOTA] {
        let request =
            SetInfoRequest { info_type, ..set_info_request(file_id, Class(0), Vec::new()) };
        let status = client.call(request).await.0.status;
        assert_eq!(status, NtStatus::INVALID_PARAMETER, "{info_type:?}");
    }
}

#[tokio::test]
async fn a_pattern_is_no_longer_than_a_name() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let directory = CreateRequest {
        create_options: CreateOptions::DIRECTORY_FILE,
        share_access: SHARE_ALL,
        ..open_request("")
    };
    let (_, response) = client.call(directory).await;
    let Response::Create(created) = response else { panic!("{response:?}") };
    let list = |pattern: String| QueryDirectoryRequest {
        file_information_class: Class::ID_BOTH_DIRECTORY.0,
        file_id: created.file_id,
        file_name: pattern,
        output_buffer_length: 60_000,
        ..Default::default()
    };
    let status = client.call(list("*a".repeat(128))).await.0.status;
    assert_eq!(status, NtStatus::OBJECT_NAME_INVALID);
    let status = client.call(list("*".repeat(255))).await.0.status;
    assert_eq!(status, NtStatus::SUCCESS);
}

/// A storage on which reading metadata fails once `fails_stat` is set.
#[derive(Default)]
struct StatFailingStorage {
    world: ImmediateEnvironment,
    fails_stat: AtomicBool,
}

impl StorageEnvironment for StatFailingStorage {
    fn now(&self) -> FileTime {
        self.world.now()
    }

    fn submit(&self, operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        self.world.submit(operation, apply)
    }

    fn fault(&self, operation: &SubmittedOperation) -> Option<VfsError> {
        let blind = self.fails_stat.load(Ordering::Relaxed)
            && operation.operation == StorageOperation::Lookup;
        blind.then_some(VfsError::NoSpace)
    }
}

#[tokio::test]
async fn a_close_succeeds_although_the_attributes_cannot_be_read() {
    let world = Arc::new(StatFailingStorage::default());
    let volume: Arc<dyn Vfs> =
        Arc::new(MemoryVolume::with_environment(VolumeId(1), 1 << 30, world.clone()));
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    let mut client = WireClient::on_share(&node, "data").await;
    let request = CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        create_disposition: CreateDisposition::CREATE,
        ..open_request("f")
    };
    let (_, response) = client.call(request).await;
    let Response::Create(created) = response else { panic!("{response:?}") };
    assert_ne!(created.creation_time, FileTime(0));
    world.fails_stat.store(true, Ordering::Relaxed);
    let flags = CloseFlags::POSTQUERY_ATTRIB;
    let (header, response) = client.call(CloseRequest { flags, file_id: created.file_id }).await;
    let Response::Close(closed) = response else { panic!("{:?}", header.status) };
    assert_eq!((closed.flags, closed.creation_time), (CloseFlags::NONE, FileTime(0)));
    assert_eq!(cluster.state().open_count(), 0);
}

#[tokio::test]
async fn a_create_keeps_or_ignores_every_defined_attribute() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let indexed = FileAttributes::NOT_CONTENT_INDEXED;
    // INTEGRITY_STREAM, NO_SCRUB_DATA, RECALL_ON_OPEN, PINNED, UNPINNED, RECALL_ON_DATA_ACCESS.
    let ignored = [0x8000, 0x2_0000, 0x4_0000, 0x8_0000, 0x10_0000, 0x40_0000]
        .map(|bit| (FileAttributes(bit), FileAttributes::NONE));
    for (file_attributes, kept) in ignored.into_iter().chain([(indexed, indexed)]) {
        let request = CreateRequest {
            create_disposition: CreateDisposition::CREATE,
            file_attributes,
            ..open_request(&file_attributes.bits().to_string())
        };
        let (header, response) = client.call(request).await;
        let Response::Create(created) = response else {
            panic!("{file_attributes:?}: {:?}", header.status)
        };
        assert_eq!(created.file_attributes, kept | FileAttributes::ARCHIVE);
    }
    let undefined = CreateRequest { file_attributes: FileAttributes(0x40), ..open_request("f") };
    assert_eq!(client.call(undefined).await.0.status, NtStatus::INVALID_PARAMETER);
}

#[tokio::test]
async fn physical_sectors_have_4096_bytes_and_logical_ones_512() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    let class = FileSystemInformationClass::SECTOR_SIZE;
    let sizes: FileFsSectorSizeInformation =
        query_info(&mut client, file_id, InfoType::FILESYSTEM, class.0).await;
    assert_eq!(sizes.logical_bytes_per_sector, 512);
    assert_eq!(sizes.physical_bytes_per_sector_for_atomicity, 4096);
    assert_eq!(sizes.physical_bytes_per_sector_for_performance, 4096);
    assert_eq!(sizes.effective_physical_bytes_per_sector_for_atomicity, 4096);
}

#[tokio::test]
async fn administrators_can_set_the_valid_data_length_within_a_plain_file() {
    let (node, cluster) = node();
    let request = |file_id, length: i64| {
        set_info_request(file_id, Class::VALID_DATA_LENGTH, length.to_le_bytes().to_vec())
    };
    let mut admin =
        add_and_connect_user(&node, &cluster, "admin", vec![Sid::administrators()]).await;
    let file = open_file(&mut admin, "f").await;
    write(&mut admin, file, 0, b"data").await;
    let reading = open_with(&mut admin, "f", AccessMask::READ_DATA, CreateOptions::NONE).await;
    let dir = open_with(&mut admin, "d", AccessMask::FILE_ALL, CreateOptions::DIRECTORY_FILE).await;
    let stream = open_file(&mut admin, "d:stream").await;
    let sparse = open_file(&mut admin, "sparse").await;
    ioctl(&mut admin, sparse, CtlCode::SET_SPARSE, SetSparse { sparse: true }.to_bytes()).await;
    for (request, expected) in [
        (request(file, 4), NtStatus::SUCCESS),
        (request(stream, 0), NtStatus::SUCCESS),
        (request(file, 5), NtStatus::INVALID_PARAMETER),
        (request(file, -1), NtStatus::INVALID_PARAMETER),
        (request(dir, 0), NtStatus::INVALID_PARAMETER),
        (request(sparse, 0), NtStatus::INVALID_PARAMETER),
        (request(reading, 4), NtStatus::ACCESS_DENIED),
        (
            set_info_request(file, Class::VALID_DATA_LENGTH, vec![0; 7]),
            NtStatus::INFO_LENGTH_MISMATCH,
        ),
    ] {
        assert_eq!(admin.call(request.clone()).await.0.status, expected, "{request:?}");
    }
    let mut client = WireClient::on_share(&node, "data").await;
    let own = open_file(&mut client, "own").await;
    assert_eq!(client.call(request(own, 0)).await.0.status, NtStatus::PRIVILEGE_NOT_HELD);
}

#[tokio::test]
async fn setting_file_system_information_is_refused_by_class() {
    use FileSystemInformationClass as FsClass;
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file = open_file(&mut client, "f").await;
    let reading = open_with(&mut client, "f", AccessMask::READ_DATA, CreateOptions::NONE).await;
    for (file_id, class, length, expected) in [
        (file, FsClass::SECTOR_SIZE, 64, NtStatus::INVALID_INFO_CLASS),
        (file, FsClass::VOLUME, 64, NtStatus::INVALID_INFO_CLASS),
        (file, FsClass(99), 64, NtStatus::INVALID_INFO_CLASS),
        (file, FsClass::LABEL, 64, NtStatus::NOT_SUPPORTED),
        (file, FsClass::CONTROL, 48, NtStatus::INVALID_PARAMETER),
        (file, FsClass::CONTROL, 47, NtStatus::INFO_LENGTH_MISMATCH),
        (file, FsClass::OBJECT_ID, 64, NtStatus::INVALID_PARAMETER),
        (file, FsClass::OBJECT_ID, 63, NtStatus::INVALID_INFO_CLASS),
        (reading, FsClass::CONTROL, 48, NtStatus::ACCESS_DENIED),
    ] {
        let request = SetInfoRequest {
            info_type: InfoType::FILESYSTEM,
            ..set_info_request(file_id, Class(class.0), vec![0; length])
        };
        assert_eq!(client.call(request).await.0.status, expected, "{class:?} {length}");
    }
}

#[tokio::test]
async fn setting_a_short_name_is_refused_with_the_reason() {
    let (node, cluster) = node();
    let request = |file_id, name: &str| {
        set_info_request(
            file_id,
            Class::SHORT_NAME,
            encoded(&FileNameInformation { name: name.to_owned() }),
        )
    };
    let mut admin =
        add_and_connect_user(&node, &cluster, "admin", vec![Sid::administrators()]).await;
    let file = open_file(&mut admin, "f").await;
    let stream = open_file(&mut admin, "f:stream").await;
    let reading = open_with(&mut admin, "f", AccessMask::READ_DATA, CreateOptions::NONE).await;
    let doomed =
        open_with(&mut admin, "g", AccessMask::FILE_ALL, CreateOptions::DELETE_ON_CLOSE).await;
    for (request, expected) in [
        (request(file, "SHORT.TXT"), NtStatus::SHORT_NAMES_NOT_ENABLED_ON_VOLUME),
        (request(file, ""), NtStatus::SHORT_NAMES_NOT_ENABLED_ON_VOLUME),
        (request(file, "\\SHORT"), NtStatus::INVALID_PARAMETER),
        (request(file, "not short.text"), NtStatus::INVALID_PARAMETER),
        (request(stream, "SHORT"), NtStatus::INVALID_PARAMETER),
        (request(reading, "SHORT"), NtStatus::ACCESS_DENIED),
        (request(doomed, "SHORT"), NtStatus::ACCESS_DENIED),
        (set_info_request(file, Class::QUOTA, vec![0; 64]), NtStatus::NOT_SUPPORTED),
    ] {
        assert_eq!(admin.call(request.clone()).await.0.status, expected, "{request:?}");
    }
    let mut client = WireClient::on_share(&node, "data").await;
    let own = open_file(&mut client, "own").await;
    assert_eq!(client.call(request(own, "SHORT")).await.0.status, NtStatus::PRIVILEGE_NOT_HELD);
}

#[tokio::test]
async fn a_stream_cannot_be_renamed_to_a_malformed_name_or_another_type() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let stream = open_file(&mut client, "f:s").await;
    let dir =
        open_with(&mut client, "d", AccessMask::FILE_ALL, CreateOptions::DIRECTORY_FILE).await;
    let too_long = format!(":{}:$DATA", "x".repeat(256));
    let malformed =
        [":", "::", "::::", ":t:", ":t:$DATA:", ":t/u", ":t:u:$DATA", ":t:$\\", &too_long];
    let malformed = malformed.map(|name| (stream, name, NtStatus::INVALID_PARAMETER));
    for (file_id, name, expected) in malformed.into_iter().chain([
        (stream, ":t:$OTHER", NtStatus::OBJECT_TYPE_MISMATCH),
        (stream, ":t:$INDEX_ALLOCATION", NtStatus::OBJECT_TYPE_MISMATCH),
        (dir, ":t:$DATA", NtStatus::OBJECT_TYPE_MISMATCH),
        (dir, ":t:$INDEX_ALLOCATION", NtStatus::INVALID_PARAMETER),
        (dir, "::$DATA", NtStatus::INVALID_PARAMETER),
        (stream, ":t:$data", NtStatus::SUCCESS),
    ]) {
        assert_eq!(client.call(replace_request(file_id, name)).await.0.status, expected, "{name}");
    }
}

#[tokio::test]
async fn switching_compression_off_needs_only_write_access() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    for (access, expected) in [
        (AccessMask::WRITE_DATA, NtStatus::SUCCESS),
        (AccessMask::READ_DATA, NtStatus::ACCESS_DENIED),
    ] {
        let file = open_with(&mut client, "f", access, CreateOptions::NONE).await;
        let none = Bytes::from_static(&[0, 0]);
        assert_eq!(ioctl(&mut client, file, CtlCode::SET_COMPRESSION, none).await.0, expected);
    }
}

#[tokio::test]
async fn names_and_pending_deletions_are_not_reported_from_a_lagging_replica() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file = open_file(&mut client, "f").await;
    let open = cluster.state().opens().next().expect("an open").1.open_ref();
    for pending in [true, false] {
        cluster.commit_without_applying(Command::SetDeletePending {
            open,
            pending,
            empty_at: None,
        });
        let standard: FileStandardInformation =
            query_file_info(&mut client, file, Class::STANDARD).await;
        assert_eq!(standard.delete_pending, pending);
    }

    let lagging_at = cluster.applied_index();
    cluster.commit_without_applying(Command::Tick);
    let _: FileBasicInformation = query_file_info(&mut client, file, Class::BASIC).await;
    assert_eq!(cluster.applied_index(), lagging_at, "times and attributes come from the storage");
    let _: FileNameInformation = query_file_info(&mut client, file, Class::NORMALIZED_NAME).await;
    assert!(cluster.applied_index() > lagging_at);
}
