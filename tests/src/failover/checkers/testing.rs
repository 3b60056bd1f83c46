//! Short functions that build histories for tests.

use std::time::Duration;

use super::super::history::{
    ClientEvent, ClientId, FileBlock, HandleId, RoundTime, WriteOutcome, WriteStamp,
};
use super::{HistoryChecker, Violation};

pub fn ms(millis: u64) -> RoundTime {
    Duration::from_millis(millis)
}

pub fn block(index: u32) -> FileBlock {
    FileBlock { file: "file".to_owned(), index }
}

pub fn invoked(handle: u64, stamp: u64) -> ClientEvent {
    ClientEvent::WriteInvoked {
        handle: HandleId(handle),
        block: block(0),
        stamp: WriteStamp(stamp),
    }
}

pub fn ended(handle: u64, stamp: u64, end: WriteOutcome) -> ClientEvent {
    ClientEvent::WriteEnded {
        handle: HandleId(handle),
        block: block(0),
        stamp: WriteStamp(stamp),
        end,
    }
}

pub fn read(stamp: u64, invoked: u64) -> ClientEvent {
    let stamp = WriteStamp(stamp);
    let invoked = ms(invoked);
    ClientEvent::ReadReturned { block: block(0), stamp, invoked, cached: false }
}

/// The first violation in a list of events, each with its time in milliseconds.
pub fn first_violation(
    checker: &mut impl HistoryChecker,
    events: &[(u64, ClientEvent)],
) -> Option<Violation> {
    events.iter().find_map(|(at, event)| checker.observe(ms(*at), ClientId(0), event))
}
