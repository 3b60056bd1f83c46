//! Events for tests of checkers.

use std::time::Duration;

use holdfast_cluster::command::NodeIncarnation;
use holdfast_proto::types::{FileKey, Incarnation, NodeId, OpenId, VolumeId};

use super::{CheckResult, Checker};
use crate::event::{
    BlockAddress, ClientEvent, ClientWriteOutcome, OperationId, RecordedStorageOp, SimClientId,
    SimEvent, SimHandleId, SimTime, Stamp, StorageIssuer,
};

pub fn ms(millis: u64) -> SimTime {
    Duration::from_millis(millis)
}

pub fn node_incarnation(node: u64, incarnation: u64) -> NodeIncarnation {
    NodeIncarnation { node: NodeId(node), number: Incarnation(incarnation) }
}

pub fn issued_by(node: u64, incarnation: u64, open: u64, generation: u64) -> StorageIssuer {
    let open = Some((OpenId(open), generation));
    StorageIssuer { incarnation: node_incarnation(node, incarnation), volume: VolumeId(1), open }
}

pub fn file(number: u128) -> FileKey {
    FileKey { volume: VolumeId(1), file: number }
}

pub fn block(index: u32) -> BlockAddress {
    BlockAddress { file: "f".to_owned(), index }
}

pub fn client(number: u8, event: ClientEvent) -> SimEvent {
    SimEvent::Client { client: SimClientId(number), event }
}

pub fn write_op(offset: u64) -> RecordedStorageOp {
    RecordedStorageOp::Write { file: file(1), offset, length: 512, stable: true }
}

pub fn write_invoked(op: u64, handle: u64, stamp: u64) -> SimEvent {
    client(
        1,
        ClientEvent::WriteInvoked {
            op: OperationId(op),
            handle: SimHandleId(handle),
            block: block(0),
            stamp: Stamp(stamp),
        },
    )
}

pub fn write_ended(op: u64, end: ClientWriteOutcome) -> SimEvent {
    client(1, ClientEvent::WriteEnded { op: OperationId(op), end })
}

pub fn read(handle: u64, stamp: u64, invoked: u64) -> SimEvent {
    client(
        2,
        ClientEvent::ReadReturned {
            handle: SimHandleId(handle),
            block: block(0),
            stamp: Stamp(stamp),
            invoked: ms(invoked),
            cached: false,
        },
    )
}

pub fn opened(number: u8, handle: u64, open: u64, timeout: Option<u64>) -> SimEvent {
    client(
        number,
        ClientEvent::Opened {
            handle: SimHandleId(handle),
            open: OpenId(open),
            file: "f".to_owned(),
            timeout: timeout.map(ms),
            lease: None,
        },
    )
}

/// Passes events with their times in milliseconds to a checker. Returns the verdict about the last one.
pub fn check_events(checker: &mut dyn Checker, events: &[(u64, SimEvent)]) -> CheckResult {
    let (last, before) = events.split_last().expect("at least one event");
    for (at, event) in before {
        checker.observe(ms(*at), event).expect("what comes before is in order");
    }
    checker.observe(ms(last.0), &last.1)
}
