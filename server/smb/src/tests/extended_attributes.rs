//! Extended attributes: set by a CREATE or SET_INFO, and read step by step, by number and by name
//! ([MS-SMB2] 3.3.5.9.1, 3.3.5.20.1, 3.3.5.21.1).

use bytes::Bytes;
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::{EaEntry, FileFullEaInformation, FileGetEaInformation};
use holdfast_proto::info::{FileInformationClass as Class, Information};
use holdfast_proto::msg::create::ExtAttributes;
use holdfast_proto::msg::query_info::{InfoType, QueryInfoFlags, QueryInfoRequest};
use holdfast_proto::msg::{
    CloseRequest, CreateContexts, CreateRequest, FileId, Response, SetInfoRequest,
};
use holdfast_proto::types::{AccessMask, CreateDisposition, CreateOptions};
use holdfast_proto::wire::Reader;

use crate::tests::helpers::{SHARE_ALL, encoded, node, open_file, open_request};
use crate::wire_client::WireClient;

fn list(names: &[&str]) -> Bytes {
    let entry = |name: &&str| EaEntry {
        flags: 0,
        name: name.as_bytes().to_vec(),
        value: name.to_lowercase().into_bytes(),
    };
    Bytes::from(encoded(&FileFullEaInformation(names.iter().map(entry).collect())))
}

/// A CREATE with a list of extended attributes.
fn create_request(name: &str, disposition: CreateDisposition, data: Bytes) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        share_access: SHARE_ALL,
        create_disposition: disposition,
        contexts: CreateContexts {
            ext_attributes: Some(ExtAttributes { data }),
            ..CreateContexts::default()
        },
        ..open_request(name)
    }
}

fn query_request(file_id: FileId) -> QueryInfoRequest {
    QueryInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: Class::FULL_EA.0,
        output_buffer_length: 1000,
        file_id,
        ..Default::default()
    }
}

/// The names that a query returns, or its status. `=` marks a name without a value.
async fn query_names(
    client: &mut WireClient,
    request: QueryInfoRequest,
) -> Result<(NtStatus, Vec<String>), NtStatus> {
    let (header, response) = client.call(request).await;
    let Response::QueryInfo(result) = response else { return Err(header.status) };
    let list = FileFullEaInformation::decode(&mut Reader::of(&result.output)).unwrap();
    let name = |entry: EaEntry| {
        let name = String::from_utf8(entry.name).unwrap();
        if entry.value.is_empty() {
            return name + "=";
        }
        assert_eq!(entry.value, name.to_lowercase().as_bytes());
        name
    };
    Ok((header.status, list.0.into_iter().map(name).collect()))
}

fn whole(names: &[&str]) -> Result<(NtStatus, Vec<String>), NtStatus> {
    Ok((NtStatus::SUCCESS, names.iter().map(|name| name.to_string()).collect()))
}

fn part(names: &[&str]) -> Result<(NtStatus, Vec<String>), NtStatus> {
    whole(names).map(|(_, names)| (NtStatus::BUFFER_OVERFLOW, names))
}

#[tokio::test]
async fn extended_attributes_of_a_create_apply_only_to_a_new_file() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let broken = Bytes::from_static(b"broken");
    let mut create_and_query = async |disposition, list| {
        let (header, response) = client.call(create_request("f", disposition, list)).await;
        let Response::Create(created) = response else { return Err(header.status) };
        let result = query_names(&mut client, query_request(created.file_id)).await;
        let close = CloseRequest { file_id: created.file_id, ..Default::default() };
        assert_eq!(client.call(close).await.0.status, NtStatus::SUCCESS);
        result
    };
    let refused = create_and_query(CreateDisposition::CREATE, broken.clone()).await;
    assert_eq!(refused, Err(NtStatus::EA_LIST_INCONSISTENT));
    let refused = create_and_query(CreateDisposition::OPEN, list(&["ONE"])).await;
    assert_eq!(refused, Err(NtStatus::OBJECT_NAME_NOT_FOUND), "nothing was made");
    let new = create_and_query(CreateDisposition::CREATE, list(&["ONE", "TWO"])).await;
    assert_eq!(new, whole(&["ONE", "TWO"]));
    // 3.3.5.9.1: for an existing file the list has no meaning, even if it is invalid.
    for ignored in [list(&["THREE"]), broken.clone()] {
        for disposition in [CreateDisposition::OPEN, CreateDisposition::OPEN_IF] {
            assert_eq!(
                create_and_query(disposition, ignored.clone()).await,
                whole(&["ONE", "TWO"])
            );
        }
    }
    let anew = create_and_query(CreateDisposition::OVERWRITE_IF, broken).await;
    assert_eq!(anew, Err(NtStatus::NO_EAS_ON_FILE));
    let knowing_none = CreateRequest {
        create_options: CreateOptions::NO_EA_KNOWLEDGE,
        ..create_request("f", CreateDisposition::OPEN, list(&["ONE"]))
    };
    assert_eq!(client.call(knowing_none).await.0.status, NtStatus::ACCESS_DENIED);
}

#[tokio::test]
async fn an_attribute_query_continues_where_the_last_one_stopped() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    assert_eq!(
        query_names(&mut client, query_request(file_id)).await,
        Err(NtStatus::NO_EAS_ON_FILE)
    );
    let names = FileGetEaInformation(vec![b"A".to_vec()]);
    let by_name =
        QueryInfoRequest { input: Bytes::from(encoded(&names)), ..query_request(file_id) };
    assert_eq!(query_names(&mut client, by_name).await, whole(&["A="]));
    let set = SetInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: Class::FULL_EA.0,
        file_id,
        buffer: list(&["A", "B", "C"]),
        ..Default::default()
    };
    assert_eq!(client.call(set.clone()).await.0.status, NtStatus::SUCCESS);

    // There is room for two entries of twelve bytes each, but not for three.
    let two = QueryInfoRequest { output_buffer_length: 30, ..query_request(file_id) };
    assert_eq!(query_names(&mut client, two.clone()).await, part(&["A", "B"]));
    assert_eq!(query_names(&mut client, two.clone()).await, whole(&["C"]));
    assert_eq!(query_names(&mut client, two.clone()).await, Err(NtStatus::NO_EAS_ON_FILE));
    let anew = QueryInfoRequest { flags: QueryInfoFlags::RESTART_SCAN, ..two };
    assert_eq!(query_names(&mut client, anew).await, part(&["A", "B"]));
    let single =
        QueryInfoRequest { flags: QueryInfoFlags::RETURN_SINGLE_ENTRY, ..query_request(file_id) };
    assert_eq!(query_names(&mut client, single).await, whole(&["C"]));
    let none = QueryInfoRequest {
        output_buffer_length: 5,
        flags: QueryInfoFlags::RESTART_SCAN,
        ..query_request(file_id)
    };
    assert_eq!(query_names(&mut client, none).await, Err(NtStatus::BUFFER_TOO_SMALL));

    // Queries by number or by name do not move the position of the scan.
    for (index, expected) in [
        (0, Err(NtStatus::NONEXISTENT_EA_ENTRY)),
        (1, whole(&["A", "B", "C"])),
        (3, whole(&["C"])),
        (4, Err(NtStatus::NONEXISTENT_EA_ENTRY)),
    ] {
        let from = QueryInfoRequest {
            additional_information: index,
            flags: QueryInfoFlags::INDEX_SPECIFIED | QueryInfoFlags::RESTART_SCAN,
            ..query_request(file_id)
        };
        assert_eq!(query_names(&mut client, from).await, expected, "{index}");
    }
    let names = FileGetEaInformation(vec![b"c".to_vec(), b"none".to_vec(), b"A".to_vec()]);
    let by_name =
        QueryInfoRequest { input: Bytes::from(encoded(&names)), ..query_request(file_id) };
    assert_eq!(query_names(&mut client, by_name.clone()).await, whole(&["C", "none=", "A"]));
    let broken = QueryInfoRequest { input: Bytes::from_static(b"broken!"), ..by_name };
    assert_eq!(query_names(&mut client, broken).await, Err(NtStatus::EA_LIST_INCONSISTENT));
    assert_eq!(query_names(&mut client, query_request(file_id)).await, whole(&["A", "B", "C"]));

    let broken = SetInfoRequest { buffer: Bytes::from_static(b"broken!"), ..set.clone() };
    assert_eq!(client.call(broken).await.0.status, NtStatus::EA_LIST_INCONSISTENT);
    // One invalid entry makes the list invalid, and none of it is set.
    let unfit = SetInfoRequest { buffer: list(&["D", "*"]), ..set };
    assert_eq!(client.call(unfit).await.0.status, NtStatus::INVALID_EA_NAME);
    let anew = QueryInfoRequest { flags: QueryInfoFlags::RESTART_SCAN, ..query_request(file_id) };
    assert_eq!(query_names(&mut client, anew).await, whole(&["A", "B", "C"]));
}
