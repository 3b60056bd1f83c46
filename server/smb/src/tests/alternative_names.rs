//! Alternative names of a file: short names, other case, and replacement characters.

use std::sync::Arc;

use holdfast_node::Node;
use holdfast_proto::NtStatus;
use holdfast_proto::info::directory::{DirectoryClass, DirectoryEntry, decode_listing};
use holdfast_proto::info::file::FileNameInformation;
use holdfast_proto::info::{FileInformationClass as Class, Information};
use holdfast_proto::msg::query_directory::{QueryDirectoryFlags, QueryDirectoryRequest};
use holdfast_proto::msg::query_info::{InfoType, QueryInfoRequest};
use holdfast_proto::msg::{CreateRequest, Response};
use holdfast_proto::types::{AccessMask, CreateDisposition, CreateOptions};
use holdfast_proto::wire::Reader;
use holdfast_vfs::short_names::short_name;

use crate::tests::helpers::{
    SHARE_ALL, close, node, open_file, open_request, rename_request, replace_request, try_open,
};
use crate::wire_client::WireClient;

const LONG: &str = "Annual report.docx";

/// The entries that a listing of the share returns for a pattern.
async fn list(client: &mut WireClient, pattern: &str) -> Vec<DirectoryEntry> {
    let directory = CreateRequest {
        create_options: CreateOptions::DIRECTORY_FILE,
        share_access: SHARE_ALL,
        ..open_request("")
    };
    let file_id = try_open(client, directory).await.expect("the share itself");
    let request = QueryDirectoryRequest {
        file_information_class: Class::ID_BOTH_DIRECTORY.0,
        flags: QueryDirectoryFlags::RESTART_SCANS,
        file_id,
        file_name: pattern.to_owned(),
        output_buffer_length: 60_000,
        ..Default::default()
    };
    let answer = client.call(request).await.1;
    close(client, file_id).await;
    let Response::QueryDirectory(info) = answer else { return Vec::new() };
    let mut entries = decode_listing(DirectoryClass::IdBoth, &info.output).expect("a listing");
    entries.retain(|entry| !entry.name.starts_with('.'));
    entries
}

pub(super) async fn names(client: &mut WireClient, pattern: &str) -> Vec<String> {
    list(client, pattern).await.into_iter().map(|entry| entry.name).collect()
}

/// Connects a client to a share with one file.
async fn client_with(node: &Arc<Node>, name: &str) -> WireClient {
    let mut client = WireClient::on_share(node, "data").await;
    let file_id = open_file(&mut client, name).await;
    close(&mut client, file_id).await;
    client
}

#[tokio::test]
async fn a_file_is_listed_and_opened_by_its_short_name() {
    let (node, _) = node();
    let mut client = client_with(&node, LONG).await;
    let short = short_name(LONG).expect("a short name");
    let listed = list(&mut client, "*").await;
    assert_eq!((&*listed[0].name, &listed[0].short_name), (LONG, &short));
    assert_eq!(names(&mut client, &short).await, [LONG]);
    assert_eq!(names(&mut client, "a*~*.doc").await, [LONG]);
    // Half of a short name is generated, so a pattern without a tilde does not match it.
    assert_eq!(names(&mut client, "*.doc").await, Vec::<String>::new());
    let file_id = try_open(&mut client, open_request(&short.to_lowercase())).await.expect("found");
    let request = |class: Class| QueryInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: class.0,
        output_buffer_length: 1000,
        file_id,
        ..Default::default()
    };
    for (class, expected) in [(Class::ALTERNATE_NAME, &*short), (Class::NORMALIZED_NAME, LONG)] {
        let (header, response) = client.call(request(class)).await;
        let Response::QueryInfo(info) = response else { panic!("{:?}", header.status) };
        let info = FileNameInformation::decode(&mut Reader::of(&info.output)).unwrap();
        assert_eq!(info.name, expected);
    }
}

#[tokio::test]
async fn a_file_recreated_by_its_short_name_gets_its_long_name_back() {
    let (node, _) = node();
    let mut client = client_with(&node, LONG).await;
    let short = short_name(LONG).expect("a short name");
    let delete = CreateRequest {
        desired_access: AccessMask::DELETE,
        create_options: CreateOptions::DELETE_ON_CLOSE,
        ..open_request(&short)
    };
    let file_id = try_open(&mut client, delete).await.expect("found");
    close(&mut client, file_id).await;
    assert_eq!(names(&mut client, "*").await, Vec::<String>::new());
    let make =
        CreateRequest { create_disposition: CreateDisposition::CREATE, ..open_request(&short) };
    let file_id = try_open(&mut client, make.clone()).await.expect("made");
    close(&mut client, file_id).await;
    assert_eq!(names(&mut client, "*").await, [LONG]);
    assert_eq!(try_open(&mut client, make).await, Err(NtStatus::OBJECT_NAME_COLLISION));
}

#[tokio::test]
async fn a_rename_replaces_a_file_named_by_its_short_name_or_other_case() {
    let short = short_name(LONG).expect("a short name");
    for name in [LONG.to_uppercase(), short] {
        let (node, _) = node();
        let mut client = client_with(&node, LONG).await;
        let file_id = open_file(&mut client, "new").await;
        let taken = client.call(rename_request(file_id, &name)).await.0.status;
        assert_eq!(taken, NtStatus::OBJECT_NAME_COLLISION);
        assert_eq!(client.call(replace_request(file_id, &name)).await.0.status, NtStatus::SUCCESS);
        assert_eq!(names(&mut client, "*").await, [LONG]);
    }
}

#[tokio::test]
async fn a_trailing_dot_is_part_of_the_name() {
    let (node, _) = node();
    let mut client = client_with(&node, "etc.").await;
    assert_eq!(
        try_open(&mut client, open_request("etc")).await,
        Err(NtStatus::OBJECT_NAME_NOT_FOUND)
    );
    // Linux and macOS send a replacement for a dot at the end.
    let replaced = "etc\u{F029}";
    for pattern in ["*", "etc.", "e*.", "et?\"", replaced, "e*\u{F029}"] {
        assert_eq!(names(&mut client, pattern).await, ["etc."], "{pattern}");
    }
    for name in ["ETC.", replaced, &short_name("etc.").expect("a short name")] {
        let file_id = try_open(&mut client, open_request(name)).await.expect(name);
        close(&mut client, file_id).await;
    }
}

#[tokio::test]
async fn the_dos_star_consumes_the_last_dot_of_a_name() {
    let (node, _) = node();
    let mut client = client_with(&node, "a.b.txt").await;
    assert_eq!(names(&mut client, "<txt").await, ["a.b.txt"]);
    assert_eq!(names(&mut client, "<xt").await, Vec::<String>::new());
}

/// Sends a CREATE, and closes its open again.
async fn try_create(
    client: &mut WireClient,
    name: &str,
    create_disposition: CreateDisposition,
    create_options: CreateOptions,
) -> Result<(), NtStatus> {
    let request = CreateRequest { create_disposition, create_options, ..open_request(name) };
    let file_id = try_open(client, request).await?;
    close(client, file_id).await;
    Ok(())
}

#[tokio::test]
async fn a_directory_is_created_and_opened_by_the_name_of_its_index() {
    use CreateDisposition as Disposition;
    let (node, _) = node();
    let mut client = client_with(&node, "file").await;
    for (name, disposition, expected) in [
        ("d::$INDEX_ALLOCATION", Disposition::CREATE, Ok(())),
        ("d:$i30:$index_allocation", Disposition::OPEN, Ok(())),
        (r"d::$INDEX_ALLOCATION\f", Disposition::CREATE, Ok(())),
        (r"d:$I30\f", Disposition::OPEN, Ok(())),
        (r"d\f", Disposition::OPEN, Ok(())),
        ("::$INDEX_ALLOCATION", Disposition::OPEN, Ok(())),
        ("d:other:$INDEX_ALLOCATION", Disposition::OPEN, Err(NtStatus::INVALID_PARAMETER)),
        ("e::$INDEX_ALLOCATION", Disposition::OVERWRITE_IF, Err(NtStatus::INVALID_PARAMETER)),
        ("file::$INDEX_ALLOCATION", Disposition::OPEN, Err(NtStatus::NOT_A_DIRECTORY)),
        ("file::$INDEX_ALLOCATION", Disposition::CREATE, Err(NtStatus::OBJECT_NAME_COLLISION)),
        (r"..::$INDEX_ALLOCATION\f", Disposition::OPEN, Err(NtStatus::OBJECT_PATH_SYNTAX_BAD)),
    ] {
        let result = try_create(&mut client, name, disposition, CreateOptions::NONE).await;
        assert_eq!(result, expected, "{name}");
    }
    assert_eq!(names(&mut client, "*").await, ["d", "file"]);
}

#[tokio::test]
async fn a_trailing_backslash_names_only_directories() {
    use CreateDisposition as Disposition;
    let (node, _) = node();
    let mut client = client_with(&node, "file").await;
    let invalid = Err(NtStatus::OBJECT_NAME_INVALID);
    for (name, disposition, options, expected) in [
        (r"new\", Disposition::CREATE, CreateOptions::NON_DIRECTORY_FILE, invalid),
        (r"new\", Disposition::OPEN_IF, CreateOptions::NONE, invalid),
        (r"new\", Disposition::OPEN, CreateOptions::NONE, Err(NtStatus::OBJECT_NAME_NOT_FOUND)),
        (r"file\", Disposition::OVERWRITE, CreateOptions::NONE, invalid),
        (
            r"file\",
            Disposition::OPEN,
            CreateOptions::DIRECTORY_FILE,
            Err(NtStatus::NOT_A_DIRECTORY),
        ),
        (r"d\", Disposition::CREATE, CreateOptions::DIRECTORY_FILE, Ok(())),
        (r"d\", Disposition::OPEN, CreateOptions::NONE, Ok(())),
        (r"d\", Disposition::OPEN, CreateOptions::NON_DIRECTORY_FILE, invalid),
    ] {
        let result = try_create(&mut client, name, disposition, options).await;
        assert_eq!(result, expected, "{name} {disposition:?} {options:?}");
    }
    assert_eq!(names(&mut client, "*").await, ["d", "file"]);
}

#[tokio::test]
async fn a_name_of_more_than_255_characters_is_invalid() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    for (name, expected) in [
        ("x".repeat(255), Ok(())),
        ("x".repeat(256), Err(NtStatus::OBJECT_NAME_INVALID)),
        (format!("f:{}", "x".repeat(256)), Err(NtStatus::OBJECT_NAME_INVALID)),
        // Valid names that the storage has no room for.
        ("語".repeat(100), Err(NtStatus::NAME_TOO_LONG)),
        (format!("f:{}", "x".repeat(255)), Err(NtStatus::NAME_TOO_LONG)),
    ] {
        let result =
            try_create(&mut client, &name, CreateDisposition::CREATE, CreateOptions::NONE).await;
        assert_eq!(result, expected, "{name}");
    }
}
