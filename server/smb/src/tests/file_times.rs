//! Times that a client sets through an open, and their effect on later changes ([MS-FSCC] 2.4.7).

use bytes::Bytes;
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::FileBasicInformation;
use holdfast_proto::info::{FileInformationClass as Class, Information};
use holdfast_proto::msg::query_info::{InfoType, QueryInfoRequest};
use holdfast_proto::msg::{FileId, Response, WriteRequest};
use holdfast_proto::types::FileTime;
use holdfast_proto::wire::Reader;

use crate::tests::helpers::{encoded, node, open_file, set_info_request};
use crate::wire_client::WireClient;

const FREEZE: FileTime = FileTime(-1i64 as u64);
const THAW: FileTime = FileTime(-2i64 as u64);

/// Sets LastWriteTime and ChangeTime.
async fn set_times(client: &mut WireClient, file_id: FileId, write: FileTime, change: FileTime) {
    let information = FileBasicInformation {
        last_write_time: write,
        change_time: change,
        ..FileBasicInformation::default()
    };
    let request = set_info_request(file_id, Class::BASIC, encoded(&information));
    assert_eq!(client.call(request).await.0.status, NtStatus::SUCCESS);
}

/// Writes to the file, and returns both times afterwards.
async fn write_and_query_times(client: &mut WireClient, file_id: FileId) -> (FileTime, FileTime) {
    let data = Bytes::from_static(b"news");
    let (header, _) = client.call(WriteRequest { file_id, data, ..Default::default() }).await;
    assert_eq!(header.status, NtStatus::SUCCESS);
    let query = QueryInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: Class::BASIC.0,
        output_buffer_length: 100,
        file_id,
        ..Default::default()
    };
    let (header, response) = client.call(query).await;
    let Response::QueryInfo(response) = response else { panic!("{:?}", header.status) };
    let basic = FileBasicInformation::decode(&mut Reader::of(&response.output)).expect("times");
    (basic.last_write_time, basic.change_time)
}

#[tokio::test]
async fn times_set_through_an_open_stay_until_they_are_thawed() {
    let (node, _cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file = open_file(&mut client, "f").await;
    let early = FileTime(130_000_000_000_000_000);
    let late = FileTime(140_000_000_000_000_000);
    set_times(&mut client, file, early, late).await;
    assert_eq!(write_and_query_times(&mut client, file).await, (early, late));
    let other = open_file(&mut client, "f").await;
    let (write, change) = write_and_query_times(&mut client, other).await;
    assert!(write > early && change < late, "another open holds nothing");
    set_times(&mut client, file, THAW, FREEZE).await;
    assert_eq!(write_and_query_times(&mut client, file).await.1, change, "as it is, it stays");
    set_times(&mut client, file, FileTime::UNCHANGED, THAW).await;
    set_times(&mut client, file, early, FileTime::UNCHANGED).await;
    let (write, change) = write_and_query_times(&mut client, file).await;
    assert_eq!(write, early);
    assert!(change > early && change < late, "it is when the file was changed");
}
