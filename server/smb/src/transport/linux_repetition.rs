//! Which of the frames that look repeatable every Linux kernel really sends again. `docs/design/planned-stops.md` has the table.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::time::Duration;

use holdfast_node::connection::Connection;
use holdfast_node::framing::InboundRequest;
use holdfast_node::session::SessionOpen;
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::msg::{CreateRequest, Message, QueryInfoRequest, WriteRequest};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::CreateDisposition;
use tokio::time::Instant;

/// The number of simultaneous `mkdir` calls of one client that are remembered.
const NEW_DIRECTORIES_MAX: usize = 16;
/// For how long a stop still serves the WRITEs of each open. A single burst is likely to be writeback in the background, as at a
/// checkpoint of a database. Linux 6.1 does not repeat that at once, and fails the `fsync` that waits for it.
const WRITE_BURST: Duration = Duration::from_millis(200);
/// After this pause, a WRITE begins another burst.
const WRITE_BURST_GAP: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct LinuxRepetition {
    /// Hashes of the latest names. The `stat` that completes a `mkdir` is not repeated.
    new_directories: VecDeque<u64>,
    /// The first and the last WRITE of each open during a stop, by volatile id.
    write_bursts: BTreeMap<u64, Range<Instant>>,
}

impl LinuxRepetition {
    /// To be called for each frame that arrives.
    pub fn record_frame(&mut self, requests: &[InboundRequest]) {
        if let [create, _close] = requests
            && create.header.command == Opcode::CREATE
            && let Ok(create) = CreateRequest::decode(&create.message)
            && create.create_disposition == CreateDisposition::CREATE
        {
            self.new_directories.truncate(NEW_DIRECTORIES_MAX - 1);
            self.new_directories.push_front(hash_of(&create.name));
        }
    }

    /// To be called once for a repeatable frame that is about to be held.
    pub fn is_repeated(&mut self, connection: &Connection, requests: &[InboundRequest]) -> bool {
        match requests {
            [write] => self.is_repeated_write(connection, write),
            [create, query, _close] => is_stat(query) && !self.take_new_directory(create),
            _ => false,
        }
    }

    fn is_repeated_write(&mut self, connection: &Connection, write: &InboundRequest) -> bool {
        let Ok(WriteRequest { file_id, .. }) = WriteRequest::decode(&write.message) else {
            return false;
        };
        let open = connection
            .session(write.header.session_id)
            .and_then(|session| session.open(file_id.volatile));
        let Some(SessionOpen::File(open)) = open else { return false };
        let is_direct = open.is_unbuffered();
        let may_be_writeback = !is_direct
            && connection.intake.is_stopping()
            && self.record_write(file_id.volatile) < WRITE_BURST;
        open.is_reclaimable() && !may_be_writeback
    }

    /// Returns for how long the open has been written.
    fn record_write(&mut self, volatile: u64) -> Duration {
        let now = Instant::now();
        self.write_bursts.retain(|_, burst| now < burst.end + WRITE_BURST_GAP);
        let burst = self.write_bursts.entry(volatile).or_insert(now..now);
        burst.end = now;
        now - burst.start
    }

    fn take_new_directory(&mut self, create: &InboundRequest) -> bool {
        let Ok(create) = CreateRequest::decode(&create.message) else { return false };
        let hash = hash_of(&create.name);
        let index = self.new_directories.iter().position(|it| *it == hash);
        index.and_then(|index| self.new_directories.remove(index)).is_some()
    }
}

fn hash_of(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

/// False for the queries of `statfs` and of extended attributes.
fn is_stat(query: &InboundRequest) -> bool {
    QueryInfoRequest::decode(&query.message).is_ok_and(|query| {
        query.info_type == InfoType::FILE
            && query.file_info_class == FileInformationClass::ALL_INFORMATION.0
    })
}
