//! Responses with an empty output buffer. They differ from an ERROR response only by the offset of
//! that buffer, so these tests compare bytes.

use holdfast_proto::NtStatus;
use holdfast_proto::header::HEADER_SIZE;
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::msg::change_notify::ChangeNotifyRequest;
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::msg::{CloseRequest, FileId, QueryInfoRequest, Response};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::CompletionFilter;

use crate::tests::helpers::{node, open_request};
use crate::wire_client::WireClient;

/// StructureSize 9, OutputBufferOffset 72, OutputBufferLength 0.
const EMPTY_OUTPUT: [u8; 8] = [9, 0, 72, 0, 0, 0, 0, 0];

async fn open_root(client: &mut WireClient) -> FileId {
    let (header, response) = client.call(open_request("")).await;
    let Response::Create(created) = response else { panic!("{:?}", header.status) };
    created.file_id
}

/// [MS-SMB2] 3.3.5.10.
#[tokio::test]
async fn notify_cleanup_is_a_change_notify_response() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_root(&mut client).await;
    let watch = ChangeNotifyRequest {
        file_id,
        output_buffer_length: 4096,
        completion_filter: CompletionFilter::ALL,
        ..Default::default()
    };
    let header = client.header(Opcode::CHANGE_NOTIFY);
    client.send(vec![(header, watch.into())]).await;
    assert_eq!(client.receive().await.expect("a response").0.status, NtStatus::PENDING);
    let (header, _) = client.call(CloseRequest { file_id, ..Default::default() }).await;
    assert_eq!((header.command, header.status), (Opcode::CHANGE_NOTIFY, NtStatus::NOTIFY_CLEANUP));
    assert_eq!(client.last_message[HEADER_SIZE..][..8], EMPTY_OUTPUT);
}

#[tokio::test]
async fn an_empty_list_of_streams_has_an_offset() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let query = QueryInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: FileInformationClass::STREAM.0,
        output_buffer_length: 1024,
        file_id: open_root(&mut client).await,
        ..Default::default()
    };
    assert_eq!(client.call(query).await.0.status, NtStatus::SUCCESS);
    assert_eq!(client.last_message[HEADER_SIZE..][..8], EMPTY_OUTPUT);
}
