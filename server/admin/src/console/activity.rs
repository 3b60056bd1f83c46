//! The rate of requests to this node during the last hour, for the console's graph.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_cluster::shared_ticks;
use serde_json::{Value, json};

use super::ConsoleServer;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
const PERIOD: Duration = Duration::from_secs(60 * 60);

/// Runs until the process exits.
pub(super) async fn observe(server: Arc<ConsoleServer>) {
    server.activity.lock().record(RequestCount { at: HostClock.boot(), requests: 0 });
    loop {
        shared_ticks::sleep(SAMPLE_INTERVAL).await;
        if let Ok(joined) = server.service.joined() {
            let opcodes = joined.node.metrics.read().opcodes;
            let requests = opcodes.iter().flat_map(|opcode| opcode.times.buckets).sum();
            server.activity.lock().record(RequestCount { at: HostClock.boot(), requests });
        }
    }
}

#[derive(Clone, Copy)]
struct RequestCount {
    /// On the boot clock, which no administrator sets back.
    at: Duration,
    /// Requests since the node started.
    requests: u64,
}

/// The oldest count first.
#[derive(Default)]
pub(super) struct ActivityHistory(VecDeque<RequestCount>);

impl ActivityHistory {
    fn record(&mut self, count: RequestCount) {
        self.0.retain(|earlier| earlier.at < count.at && earlier.at + PERIOD >= count.at);
        self.0.push_back(count);
    }

    /// The requests per second in each interval, with the ages of its start and end in seconds. `now` is on the boot clock.
    pub fn to_json(&self, now: Duration) -> Value {
        let interval = |(start, end): (&RequestCount, &RequestCount)| {
            let requests = end.requests.saturating_sub(start.requests) as f64;
            json!({
                "start_age": now.saturating_sub(start.at).as_secs(),
                "end_age": now.saturating_sub(end.at).as_secs(),
                "rate": requests / (end.at - start.at).as_secs_f64(),
            })
        };
        self.0.iter().zip(self.0.iter().skip(1)).map(interval).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_kept_for_an_hour() {
        let mut history = ActivityHistory::default();
        for (seconds, requests) in [(0, 0), (3_590, 100), (3_600, 150), (3_610, 350)] {
            history.record(RequestCount { at: Duration::from_secs(seconds), requests });
        }
        let expected = json!([
            { "start_age": 25, "end_age": 15, "rate": 5.0 },
            { "start_age": 15, "end_age": 5, "rate": 20.0 },
        ]);
        assert_eq!(history.to_json(Duration::from_secs(3_615)), expected);
    }
}
