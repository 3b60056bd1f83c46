//! Times that a client sets through an open, and their effect on later changes ([MS-FSCC] 2.4.7).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_node::Node;
use holdfast_node::ports::Vfs;
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::{FileBasicInformation, FileEndOfFileInformation};
use holdfast_proto::info::{FileInformationClass as Class, Information};
use holdfast_proto::msg::query_info::{InfoType, QueryInfoRequest};
use holdfast_proto::msg::{FileId, Response, WriteRequest};
use holdfast_proto::types::{FileTime, VolumeId};
use holdfast_proto::wire::Reader;
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageEnvironment, StorageOperation,
    SubmittedOperation,
};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::tests::helpers::{close, encoded, node, open_file, set_info_request, status_of, write};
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
    query_times(client, file_id).await
}

/// LastWriteTime and ChangeTime.
async fn query_times(client: &mut WireClient, file_id: FileId) -> (FileTime, FileTime) {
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

/// Storage during whose next call the lease of a node expires.
#[derive(Default)]
struct LeaseExpiringStorage {
    world: ImmediateEnvironment,
    node: Mutex<Option<Arc<Node>>>,
    writes: AtomicUsize,
}

impl StorageEnvironment for LeaseExpiringStorage {
    fn now(&self) -> FileTime {
        self.world.now()
    }

    fn submit(&self, operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        if let Some(node) = self.node.lock().take() {
            node.cluster.node_lease().expire_at(node.clock.boot());
        }
        if matches!(operation.operation, StorageOperation::Write { .. }) {
            self.writes.fetch_add(1, Ordering::Relaxed);
        }
        self.world.submit(operation, apply)
    }
}

#[tokio::test]
async fn no_write_begins_after_the_node_lease_has_expired_while_times_were_read() {
    let storage = Arc::<LeaseExpiringStorage>::default();
    let volume = MemoryVolume::with_environment(VolumeId(1), 1 << 30, storage.clone());
    let (node, _) =
        testing::node(BTreeMap::from([(VolumeId(1), Arc::new(volume) as Arc<dyn Vfs>)]));
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    set_times(&mut client, file_id, FREEZE, FREEZE).await;

    *storage.node.lock() = Some(Arc::clone(&node));
    let renew = async {
        let lease = node.cluster.node_lease();
        while lease.is_valid_at(node.clock.boot()) {
            sleep(Duration::from_millis(1)).await;
        }
        let writes_before_renewal = storage.writes.load(Ordering::Relaxed);
        testing::advance_clocks(Duration::from_millis(1));
        lease.renew(node.clock.boot(), Duration::from_secs(3_600));
        writes_before_renewal
    };
    let (status, writes_before_renewal) =
        tokio::join!(write(&mut client, file_id, 0, b"late"), renew);
    assert_eq!(writes_before_renewal, 0);
    assert_eq!(status, NtStatus::SUCCESS);
    assert_eq!(storage.writes.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn setting_the_size_that_a_file_has_keeps_its_date() {
    let date = FileTime::from_unix(1_000_000_000, 0);
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "copy").await;
    assert_eq!(write(&mut client, file_id, 0, b"data").await, NtStatus::SUCCESS);
    set_times(&mut client, file_id, date, date).await;
    close(&mut client, file_id).await;
    let file_id = open_file(&mut client, "copy").await;
    for (end_of_file, is_date_kept) in [(4, true), (5, false)] {
        let size = encoded(&FileEndOfFileInformation { end_of_file });
        let request = set_info_request(file_id, Class::END_OF_FILE, size);
        assert_eq!(status_of(&mut client, request).await, NtStatus::SUCCESS);
        assert_eq!(query_times(&mut client, file_id).await.0 == date, is_date_kept);
    }
}
