//! What a node counts for monitoring. Without a `[metrics]` section in the configuration file,
//! nothing is counted.
//!
//! Requests are counted in shards, so that threads do not wait for each other's cache lines.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_cluster::command::LeaseName;
use holdfast_cluster::durations::{DurationCounts, DurationHistogram};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::ClientGuid;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Number of shards. More threads than that share them.
const SHARDS: usize = 16;
/// Opcodes have numbers below this one.
const OPCODES: usize = 0x13;
/// The most lease breaks whose acknowledgements are timed at the same time.
const TIMED_BREAKS_MAX: usize = 16_384;

/// The counters of a node.
#[derive(Default)]
pub struct NodeMetrics(OnceLock<Box<NodeCounters>>);

#[derive(Default)]
struct NodeCounters {
    shards: [CounterShard; SHARDS],
    /// When break notifications were sent whose acknowledgement has not come.
    breaks_sent_at: Mutex<BTreeMap<(ClientGuid, LeaseName), Instant>>,
    break_times: DurationHistogram,
    takeovers: DurationHistogram,
}

/// Aligned to two cache lines, which some processors load together.
#[derive(Default)]
#[repr(align(128))]
struct CounterShard {
    opcodes: [OpcodeCounters; OPCODES],
    read_bytes: AtomicU64,
    written_bytes: AtomicU64,
}

#[derive(Default)]
struct OpcodeCounters {
    times: DurationHistogram,
    errors: AtomicU64,
}

/// The beginning of a request. Empty if nothing is counted.
#[derive(Clone, Copy)]
pub struct RequestStart(Option<Instant>);

/// How a request ended.
pub struct RequestEnd {
    pub opcode: Opcode,
    pub is_error: bool,
    /// Bytes of file data that the client has read.
    pub read: usize,
    /// Bytes of file data that the client has written.
    pub written: usize,
}

/// Counts of one opcode.
pub struct OpcodeCounts {
    pub opcode: Opcode,
    pub times: DurationCounts,
    pub errors: u64,
}

/// All counts at one moment.
#[derive(Default)]
pub struct MetricsSnapshot {
    pub opcodes: Vec<OpcodeCounts>,
    pub read_bytes: u64,
    pub written_bytes: u64,
    pub lease_breaks: DurationCounts,
    pub takeovers: DurationCounts,
}

impl NodeMetrics {
    /// Counts from now on.
    pub fn enable(&self) {
        self.0.get_or_init(Box::default);
    }

    /// Records the start of a request.
    pub fn begin_request(&self) -> RequestStart {
        RequestStart(self.0.get().map(|_| Instant::now()))
    }

    /// Counts a request that has ended.
    pub fn end_request(&self, start: RequestStart, end: &RequestEnd) {
        let (Some(counters), Some(start)) = (self.0.get(), start.0) else { return };
        let shard = &counters.shards[shard_of_this_thread()];
        let Some(opcode) = shard.opcodes.get(usize::from(end.opcode.0)) else { return };
        opcode.times.record(start.elapsed());
        if end.is_error {
            opcode.errors.fetch_add(1, Ordering::Relaxed);
        }
        if end.read > 0 {
            shard.read_bytes.fetch_add(end.read as u64, Ordering::Relaxed);
        }
        if end.written > 0 {
            shard.written_bytes.fetch_add(end.written as u64, Ordering::Relaxed);
        }
    }

    /// Records that a lease break was sent.
    pub fn break_sent(&self, client: ClientGuid, lease: LeaseName) {
        let Some(counters) = self.0.get() else { return };
        let mut breaks = counters.breaks_sent_at.lock();
        if breaks.len() >= TIMED_BREAKS_MAX {
            // Some clients never acknowledge, or do so through another node.
            breaks.clear();
        }
        breaks.insert((client, lease), Instant::now());
    }

    /// Counts a break that the client has acknowledged.
    pub fn break_acknowledged(&self, client: ClientGuid, lease: LeaseName) {
        let Some(counters) = self.0.get() else { return };
        if let Some(sent) = counters.breaks_sent_at.lock().remove(&(client, lease)) {
            counters.break_times.record(sent.elapsed());
        }
    }

    /// Counts a lost node whose files could be taken over after `took`.
    pub fn node_fenced(&self, took: Duration) {
        if let Some(counters) = self.0.get() {
            counters.takeovers.record(took);
        }
    }

    /// Reads all counters.
    pub fn read(&self) -> MetricsSnapshot {
        let Some(counters) = self.0.get() else { return MetricsSnapshot::default() };
        let sum = |of: fn(&CounterShard) -> &AtomicU64| {
            counters.shards.iter().map(|shard| of(shard).load(Ordering::Relaxed)).sum()
        };
        let opcode = |opcode: &Opcode| {
            let mut counts =
                OpcodeCounts { opcode: *opcode, times: DurationCounts::default(), errors: 0 };
            let rows =
                counters.shards.iter().filter_map(|it| it.opcodes.get(usize::from(opcode.0)));
            for row in rows {
                counts.times.merge(&row.times.snapshot());
                counts.errors += row.errors.load(Ordering::Relaxed);
            }
            counts
        };
        MetricsSnapshot {
            opcodes: Opcode::ALL.iter().map(opcode).collect(),
            read_bytes: sum(|shard| &shard.read_bytes),
            written_bytes: sum(|shard| &shard.written_bytes),
            lease_breaks: counters.break_times.snapshot(),
            takeovers: counters.takeovers.snapshot(),
        }
    }
}

/// The shard that this thread uses.
fn shard_of_this_thread() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static SHARD: usize = NEXT.fetch_add(1, Ordering::Relaxed) % SHARDS;
    }
    SHARD.with(|shard| *shard)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_once_somebody_wants_to_know() {
        let metrics = NodeMetrics::default();
        let read = RequestEnd { opcode: Opcode::READ, is_error: true, read: 5, written: 0 };
        let start = metrics.begin_request();
        metrics.end_request(start, &read);
        assert!(metrics.read().opcodes.is_empty());
        metrics.enable();
        metrics.end_request(start, &read);
        for _ in 0..3 {
            metrics.end_request(metrics.begin_request(), &read);
        }
        let counts = metrics.read();
        let row = counts.opcodes.iter().find(|row| row.opcode == Opcode::READ).unwrap();
        assert_eq!((row.times.buckets.iter().sum::<u64>(), row.errors), (3, 3));
        assert_eq!((counts.read_bytes, counts.written_bytes), (15, 0));
        assert!(Opcode::ALL.iter().all(|opcode| usize::from(opcode.0) < OPCODES));
    }

    #[test]
    fn lease_breaks_are_timed_until_they_are_acknowledged() {
        let metrics = NodeMetrics::default();
        metrics.enable();
        let client = ClientGuid::default();
        let lease = LeaseName::Oplock(Default::default());
        metrics.break_acknowledged(client, lease);
        metrics.break_sent(client, lease);
        metrics.break_acknowledged(client, lease);
        metrics.break_acknowledged(client, lease);
        assert_eq!(metrics.read().lease_breaks.buckets.iter().sum::<u64>(), 1);
    }
}
