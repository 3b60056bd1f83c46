//! CHANGE_NOTIFY ([MS-SMB2] 3.3.5.19): which changes are reported, to which clients, and how a wait
//! ends.

use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::command::{Command, SessionEndReason};
use holdfast_cluster::outcome::Outcome;
use holdfast_node::active_work::WorkItem;
use holdfast_node::limits;
use holdfast_node::opens::end::{end_open, end_session};
use holdfast_node::ports::Cluster;
use holdfast_proto::NtStatus;
use holdfast_proto::header::{Header, HeaderFlags};
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::info::file::FileBasicInformation;
use holdfast_proto::info::notify::{FileAction, decode_changes};
use holdfast_proto::msg::change_notify::{ChangeNotifyFlags, ChangeNotifyRequest};
use holdfast_proto::msg::{
    CancelRequest, CloseRequest, CreateRequest, EchoRequest, FileId, LogoffRequest, Request,
    Response, TreeDisconnectRequest, WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{CompletionFilter, CreateOptions, FileAttributes, FileTime};
use tokio::time::sleep;

use crate::tests::helpers::{
    close, encoded, final_response, node, open_file, rename_request, set_info_request,
    shared_request, wait_until,
};
use crate::wire_client::WireClient;

const ANYTHING: CompletionFilter = CompletionFilter::ALL;

async fn open_directory(client: &mut WireClient, name: &str, options: CreateOptions) -> FileId {
    let request = CreateRequest {
        create_options: CreateOptions::DIRECTORY_FILE | options,
        ..shared_request(name)
    };
    let (header, response) = client.call(request).await;
    let Response::Create(created) = response else { panic!("{:?}", header.status) };
    created.file_id
}

fn watch_request(file_id: FileId, completion_filter: CompletionFilter) -> ChangeNotifyRequest {
    let flags = ChangeNotifyFlags::WATCH_TREE;
    ChangeNotifyRequest { flags, output_buffer_length: 4096, file_id, completion_filter }
}

/// Sends a request that has to wait, and returns its interim response.
async fn send_until_interim(client: &mut WireClient, request: ChangeNotifyRequest) -> Header {
    let header = client.header(Opcode::CHANGE_NOTIFY);
    client.send(vec![(header, request.into())]).await;
    let (interim, _) = client.receive().await.expect("an interim response");
    assert_eq!(interim.status, NtStatus::PENDING);
    interim
}

fn changes((header, response): (Header, Response)) -> Vec<(FileAction, String)> {
    let Response::ChangeNotify(response) = response else { panic!("{:?}", header.status) };
    assert_eq!(header.status, NtStatus::SUCCESS);
    let changes = decode_changes(&response.output).expect("changes");
    changes.into_iter().map(|change| (change.action, change.name)).collect()
}

async fn write_some_data(client: &mut WireClient, file_id: FileId) {
    let data = Bytes::from_static(b"news");
    let (header, _) = client.call(WriteRequest { file_id, data, ..Default::default() }).await;
    assert_eq!(header.status, NtStatus::SUCCESS);
}

async fn rename_to(client: &mut WireClient, file_id: FileId, name: &str) {
    let (header, _) = client.call(rename_request(file_id, name)).await;
    assert_eq!(header.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn changes_of_other_clients_are_reported_in_order() {
    let (node, _cluster) = node();
    let mut watcher = WireClient::on_share(&node, "data").await;
    let dir = open_directory(&mut watcher, "d", CreateOptions::NONE).await;
    send_until_interim(&mut watcher, watch_request(dir, ANYTHING)).await;

    let mut other = WireClient::on_share(&node, "data").await;
    let inner = open_directory(&mut other, r"d\in", CreateOptions::NONE).await;
    let reported = changes(watcher.receive().await.expect("a response"));
    assert_eq!(reported, [(FileAction::ADDED, "in".to_owned())], "the first is reported at once");

    close(&mut other, inner).await;
    let file = open_file(&mut other, r"d\in\a").await;
    write_some_data(&mut other, file).await;
    rename_to(&mut other, file, r"d\in\b").await;
    close(&mut other, file).await;
    let gone = open_directory(&mut other, r"d\gone", CreateOptions::DELETE_ON_CLOSE).await;
    close(&mut other, gone).await;
    let reported = changes(watcher.call(watch_request(dir, ANYTHING)).await);
    let expected = [
        (FileAction::ADDED, r"in\a"),
        (FileAction::RENAMED_OLD_NAME, r"in\a"),
        (FileAction::RENAMED_NEW_NAME, r"in\b"),
        (FileAction::MODIFIED, r"in\b"),
        (FileAction::ADDED, "gone"),
        (FileAction::REMOVED, "gone"),
    ];
    assert_eq!(reported, expected.map(|(action, name)| (action, name.to_owned())));

    // The end of a session reports what was changed through it.
    let file = open_file(&mut other, r"d\in\b").await;
    write_some_data(&mut other, file).await;
    send_until_interim(&mut watcher, watch_request(dir, ANYTHING)).await;
    other.disconnect().await;
    let reported = changes(watcher.receive().await.expect("a response"));
    assert_eq!(reported, [(FileAction::MODIFIED, r"in\b".to_owned())]);
}

#[tokio::test]
async fn changes_of_a_stream_are_reported_in_the_directory_of_its_file() {
    let (node, _cluster) = node();
    let mut watcher = WireClient::on_share(&node, "data").await;
    let dir = open_directory(&mut watcher, "d", CreateOptions::NONE).await;
    let near = || ChangeNotifyRequest { flags: Default::default(), ..watch_request(dir, ANYTHING) };
    send_until_interim(&mut watcher, near()).await;

    let mut other = WireClient::on_share(&node, "data").await;
    let stream = open_file(&mut other, r"d\f:s").await;
    let reported = changes(watcher.receive().await.expect("a response"));
    assert_eq!(reported, [(FileAction::ADDED, "f".to_owned())], "its file comes first");
    write_some_data(&mut other, stream).await;
    rename_to(&mut other, stream, ":t").await;
    close(&mut other, stream).await;
    let reported = changes(watcher.call(near()).await);
    let expected = [
        (FileAction::ADDED_STREAM, "f:s"),
        (FileAction::REMOVED_STREAM, "f:s"),
        (FileAction::ADDED_STREAM, "f:t"),
        (FileAction::MODIFIED, "f"),
        (FileAction::MODIFIED_STREAM, "f:t"),
    ];
    assert_eq!(reported, expected.map(|(action, name)| (action, name.to_owned())));
}

#[tokio::test]
async fn the_end_of_an_open_ends_its_watch_first() {
    let (node, _cluster) = node();
    for way in ["close", "disconnect", "logoff"] {
        let mut client = WireClient::on_share(&node, "data").await;
        let file_id = open_directory(&mut client, "", CreateOptions::NONE).await;
        send_until_interim(&mut client, watch_request(file_id, ANYTHING)).await;
        let end: Request = match way {
            "close" => CloseRequest { file_id, ..Default::default() }.into(),
            "disconnect" => TreeDisconnectRequest.into(),
            _ => LogoffRequest.into(),
        };
        let header = client.header(end.opcode());
        client.send(vec![(header, end)]).await;
        for (opcode, status) in
            [(Opcode::CHANGE_NOTIFY, NtStatus::NOTIFY_CLEANUP), (header.command, NtStatus::SUCCESS)]
        {
            let (answer, _) = client.receive().await.expect("a response");
            assert_eq!((answer.command, answer.status), (opcode, status), "{way}");
        }
    }
}

#[tokio::test]
async fn a_watch_ends_only_when_the_log_has_closed_its_open() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_directory(&mut client, "", CreateOptions::NONE).await;
    send_until_interim(&mut client, watch_request(file_id, ANYTHING)).await;
    let outcome = cluster.delay_next_outcome();
    let close = client.header(Opcode::CLOSE);
    client.send(vec![(close, CloseRequest { file_id, ..Default::default() }.into())]).await;
    wait_until(|| cluster.state().open_count() == 0).await;
    let echo = client.header(Opcode::ECHO);
    client.send(vec![(echo, EchoRequest.into())]).await;
    assert_eq!(final_response(&mut client).await.0.command, Opcode::ECHO);
    outcome.raise();
    assert_eq!(final_response(&mut client).await.0.status, NtStatus::NOTIFY_CLEANUP);
}

#[tokio::test]
async fn a_watch_does_not_report_a_deletion_from_before_its_open() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    open_file(&mut client, "f").await;
    let open = cluster.state().opens().next().expect("an open").1.open_ref();
    cluster.apply(Command::SetDeletePending { open, pending: true, empty_at: None });
    let changed = CompletionFilter::NONE;
    let close =
        Command::CloseOpen { open, abandoned: false, empty_at: None, unchanged: true, changed };
    let Outcome::Closed { duty: Some(duty) } = cluster.apply(close) else { panic!("no deletion") };
    let _work = node.active_work.claim(WorkItem::Duty(duty.id)).await;
    let end_deletion = || drop(cluster.apply(Command::EndDuty { duty: duty.id, done: true }));
    assert_late_record_is_not_reported(&mut client, ChangeNotifyFlags::NONE, end_deletion).await;
}

#[tokio::test]
async fn a_watch_of_a_tree_does_not_report_a_create_from_before_its_open() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    open_directory(&mut client, "d", CreateOptions::NONE).await;
    let end = cluster.delay_next_step_end();
    open_file(&mut client, "d\\f").await;
    assert_late_record_is_not_reported(&mut client, ChangeNotifyFlags::WATCH_TREE, || {
        end.raise();
    })
    .await;
}

/// Opens and watches the root. `record` then lets the log have the end of an earlier change.
async fn assert_late_record_is_not_reported(
    client: &mut WireClient,
    flags: ChangeNotifyFlags,
    record: impl FnOnce(),
) {
    let root = open_directory(client, "", CreateOptions::NONE).await;
    let request = || ChangeNotifyRequest { flags, ..watch_request(root, ANYTHING) };
    send_until_interim(client, request()).await;
    record();
    // The watch has begun after its interim response.
    assert_eq!(final_response(client).await.0.status, NtStatus::NOTIFY_ENUM_DIR);
    send_until_interim(client, request()).await;
}

#[tokio::test]
async fn a_watch_that_begins_after_its_interim_response_has_the_directory_listed() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let root = open_directory(&mut client, "", CreateOptions::NONE).await;
    let commit = cluster.delay_next_outcome();
    send_until_interim(&mut client, watch_request(root, ANYTHING)).await;
    commit.raise();
    assert_eq!(final_response(&mut client).await.0.status, NtStatus::NOTIFY_ENUM_DIR);
}

#[tokio::test]
async fn a_watch_that_is_only_slow_to_begin_reports_single_changes() {
    let (node, cluster) = node();
    let mut watcher = WireClient::on_share(&node, "data").await;
    let root = open_directory(&mut watcher, "", CreateOptions::NONE).await;
    let commit = cluster.delay_next_outcome();
    tokio::join!(send_until_interim(&mut watcher, watch_request(root, ANYTHING)), async {
        sleep(limits::INTERIM_AFTER + Duration::from_millis(100)).await;
        commit.raise();
    });
    open_file(&mut WireClient::on_share(&node, "data").await, "f").await;
    assert_eq!(next_changes(&mut watcher).await, [(FileAction::ADDED, "f".to_owned())]);
}

#[tokio::test]
async fn a_watch_whose_open_is_closed_before_it_begins_is_removed() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let root = open_directory(&mut client, "", CreateOptions::NONE).await;
    let (dir, _) = cluster.state().opens().next().expect("an open");
    let commit = cluster.delay_next_outcome();
    send_until_interim(&mut client, watch_request(root, ANYTHING)).await;
    close(&mut client, root).await;
    commit.raise();
    let status = final_response(&mut client).await.0.status;
    assert!(!node.watches.is_watched(dir));
    assert_eq!(status, NtStatus::NOTIFY_CLEANUP);
}

#[tokio::test]
async fn a_pending_deletion_ends_the_watch_of_a_directory() {
    let (node, _cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let dir = open_directory(&mut client, "d", CreateOptions::NONE).await;
    send_until_interim(&mut client, watch_request(dir, ANYTHING)).await;
    let mut other = WireClient::on_share(&node, "data").await;
    let last = open_directory(&mut other, "d", CreateOptions::DELETE_ON_CLOSE).await;
    close(&mut other, last).await;
    let (header, _) = client.receive().await.expect("a response");
    assert_eq!(header.status, NtStatus::DELETE_PENDING);
    let (header, _) = client.call(watch_request(dir, ANYTHING)).await;
    assert_eq!(header.status, NtStatus::DELETE_PENDING);
}

#[tokio::test]
async fn waiting_notifications_do_not_block_other_requests() {
    let (node, _cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let dir = open_directory(&mut client, "", CreateOptions::NONE).await;

    // The next request of the compound would never run.
    let first = client.header(Opcode::CHANGE_NOTIFY);
    let second = client.header(Opcode::ECHO);
    client
        .send(vec![(first, watch_request(dir, ANYTHING).into()), (second, EchoRequest.into())])
        .await;
    for status in [NtStatus::INTERNAL_ERROR, NtStatus::SUCCESS] {
        assert_eq!(client.receive().await.expect("a response").0.status, status);
    }

    // Sends as many waiting requests as allowed, and then one more.
    let mut waiting = Vec::new();
    while waiting.len() < limits::ASYNC_CHARGES_MAX as usize {
        waiting.push(send_until_interim(&mut client, watch_request(dir, ANYTHING)).await);
    }
    let (header, _) = client.call(watch_request(dir, ANYTHING)).await;
    assert_eq!(header.status, NtStatus::INSUFFICIENT_RESOURCES);
    let mut cancel = waiting[7];
    cancel.command = Opcode::CANCEL;
    cancel.flags = HeaderFlags::ASYNC_COMMAND;
    client.send(vec![(cancel, CancelRequest.into())]).await;
    let (header, _) = client.receive().await.expect("a response");
    assert_eq!((header.status, header.form), (NtStatus::CANCELLED, cancel.form));
}

/// Waits for the response to a CHANGE_NOTIFY, and fails instead of hanging if none comes.
async fn next_changes(watcher: &mut WireClient) -> Vec<(FileAction, String)> {
    let answer = tokio::time::timeout(Duration::from_secs(20), watcher.receive()).await;
    changes(answer.expect("a notification in time").expect("a response"))
}

#[tokio::test]
async fn changes_are_reported_while_their_file_stays_open() {
    let (node, _cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let basic = |information| (Class::BASIC, encoded(&information));
    let hidden = FileBasicInformation { attributes: FileAttributes::HIDDEN, ..Default::default() };
    let dated = FileBasicInformation { creation_time: FileTime(1 << 56), ..Default::default() };
    let cases = [
        (CompletionFilter::SIZE, (Class::END_OF_FILE, 100_u64.to_le_bytes().to_vec())),
        (CompletionFilter::ATTRIBUTES, basic(hidden)),
        (CompletionFilter::CREATION, basic(dated)),
    ];
    let mut watchers = Vec::new();
    for (number, (filter, (class, buffer))) in cases.into_iter().enumerate() {
        let mut watcher = WireClient::on_share(&node, "data").await;
        let dir = open_directory(&mut watcher, "", CreateOptions::NONE).await;
        let file = open_file(&mut client, &number.to_string()).await;
        send_until_interim(&mut watcher, watch_request(dir, filter)).await;
        assert_eq!(
            client.call(set_info_request(file, class, buffer)).await.0.status,
            NtStatus::SUCCESS
        );
        watchers.push(watcher);
    }
    for (number, watcher) in watchers.iter_mut().enumerate() {
        assert_eq!(next_changes(watcher).await, [(FileAction::MODIFIED, number.to_string())]);
    }
}

#[tokio::test]
async fn a_change_is_reported_if_two_requests_end_its_open_at_once() {
    for is_close_first in [true, false] {
        let (node, cluster) = node();
        let mut watcher = WireClient::on_share(&node, "data").await;
        let dir = open_directory(&mut watcher, "", CreateOptions::NONE).await;
        let mut client = WireClient::on_share(&node, "data").await;
        let file_id = open_file(&mut client, "f").await;
        send_until_interim(&mut watcher, watch_request(dir, CompletionFilter::SIZE)).await;
        write_some_data(&mut client, file_id).await;
        let session = node.sessions.get(client.session).expect("a session");
        let open = session.file_opens()[0].open_ref;

        let first_submit = cluster.delay_next_submit();
        let overtaking = async {
            sleep(Duration::from_millis(100)).await;
            match is_close_first {
                true => end_session(&node, &session, SessionEndReason::ConnectionLost).await,
                false => end_open(&node, Some(&session), open).await,
            }
        };
        let release = async {
            sleep(Duration::from_millis(200)).await;
            first_submit.raise();
        };
        let request: Request = match is_close_first {
            true => CloseRequest { file_id, ..Default::default() }.into(),
            false => TreeDisconnectRequest.into(),
        };
        let header = client.header(request.opcode());
        client.send(vec![(header, request)]).await;
        tokio::join!(overtaking, release);
        assert_eq!(next_changes(&mut watcher).await, [(FileAction::MODIFIED, "f".to_owned())]);
    }
}

#[tokio::test]
async fn writes_to_an_open_file_share_log_entries_and_are_reported_again_and_again() {
    const WRITES: u64 = 200;
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let mut watcher = WireClient::on_share(&node, "data").await;
    let dir = open_directory(&mut watcher, "d", CreateOptions::NONE).await;
    let file = open_file(&mut client, r"d\log").await;
    let expected = [(FileAction::MODIFIED, "log".to_owned())];
    for writes in [1, WRITES] {
        send_until_interim(&mut watcher, watch_request(dir, CompletionFilter::LAST_WRITE)).await;
        let before = cluster.applied_index();
        for _ in 0..writes {
            write_some_data(&mut client, file).await;
        }
        assert_eq!(next_changes(&mut watcher).await, expected);
        assert!(cluster.applied_index() - before < WRITES / 2);
    }
}

#[tokio::test]
async fn a_cancel_without_a_message_id_ends_only_a_sole_request() {
    let (node, _cluster) = node();
    for (requests, first_answer) in [(1, Opcode::CHANGE_NOTIFY), (2, Opcode::ECHO)] {
        let mut client = WireClient::on_share(&node, "data").await;
        let dir = open_directory(&mut client, "", CreateOptions::NONE).await;
        let mut cancel = client.header(Opcode::ECHO);
        client.send(vec![(cancel, EchoRequest.into())]).await;
        client.receive().await.expect("a response");
        for _ in 0..requests {
            send_until_interim(&mut client, watch_request(dir, ANYTHING)).await;
        }
        cancel.command = Opcode::CANCEL;
        cancel.message_id = 0;
        client.send(vec![(cancel, CancelRequest.into())]).await;
        // The response of a cancelled request comes before that of the next request.
        let echo = client.header(Opcode::ECHO);
        client.send(vec![(echo, EchoRequest.into())]).await;
        let (header, _) = client.receive().await.expect("a response");
        assert_eq!(header.command, first_answer, "{requests} requests");
    }
}
