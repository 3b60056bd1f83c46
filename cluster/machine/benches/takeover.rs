//! Measures single entries that are slow to apply: the end of a node, and a write to a file that thousands of clients
//! cache. The end of a node moves everything that it held.
//!
//! `cargo bench -p holdfast-machine --bench takeover` prints how long such an entry takes to apply, for several numbers
//! of opens. Meanwhile no node decides anything else. The time must therefore stay far below an election's timeout, and
//! grow no faster than the number of opens.

#![allow(clippy::disallowed_methods, reason = "it measures real time")]

mod opens;

use std::time::{Duration, Instant};

use holdfast_machine::command::{ClusterCommand, Command, FenceProof, NodeIncarnation, OpenRef};
use holdfast_machine::outcome::Outcome;
use holdfast_proto::types::OpenId;

use opens::{BenchReplica, OpenKind, cluster};

/// Number of measurements, of which the best is printed.
const ROUNDS: usize = 3;
/// Replicated time after which everything that waits has expired.
const EXPIRY_TIME: Duration = Duration::from_secs(400);

/// Lets time pass until nothing is due any more. Returns the longest time that one entry took.
fn advance_time(
    replica: &mut BenchReplica,
    submitter: NodeIncarnation,
    time: Duration,
) -> Duration {
    let step = Duration::from_millis(500);
    let mut longest = Duration::ZERO;
    for _ in 0..time.as_millis() / step.as_millis() {
        let published = replica.state.clone();
        let started_at = Instant::now();
        replica.apply_after(step, submitter, Command::Tick);
        longest = longest.max(started_at.elapsed());
        drop(published);
    }
    longest
}

/// Returns how long the fence takes, and the longest tick after it.
fn measure(kind: OpenKind, opens: u64) -> (Duration, Duration) {
    let (before, victim, other) = cluster(kind, opens);
    let fence = Command::Cluster(ClusterCommand::FenceNode {
        incarnation: victim,
        proof: FenceProof::ProcessEnded { pid: 1, lock_dropped: true },
        volumes: Vec::new(),
    });
    let mut best = Duration::MAX;
    let mut ticks = Duration::MAX;
    for _ in 0..ROUNDS {
        // The state before stays in memory, as readers hold it on a node.
        let mut replica = before.clone();
        let started_at = Instant::now();
        assert_eq!(replica.apply(other, fence.clone()), Outcome::Done);
        best = best.min(started_at.elapsed());
        assert_eq!(replica.state.node_opens(victim).count(), 0);
        ticks = ticks.min(advance_time(&mut replica, other, EXPIRY_TIME));
        assert_eq!(replica.state.open_count(), 0, "everything has expired");
    }
    (best, ticks)
}

/// Returns how long a write takes that breaks the leases of all other opens of a file.
fn measure_breaks(opens: u64) -> Duration {
    let (before, incarnation, _) = cluster(OpenKind::OneFile, opens);
    let open = OpenRef { open: OpenId(1), generation: 1 };
    let round = || {
        let mut replica = before.clone();
        let started_at = Instant::now();
        let outcome = replica.apply(incarnation, Command::BreakForIo { open });
        let took = started_at.elapsed();
        let Outcome::LeasesBroken { leases, .. } = outcome else { panic!("{outcome:?}") };
        assert_eq!(leases.len() as u64, opens - 1);
        took
    };
    (0..ROUNDS).map(|_| round()).min().unwrap_or_default()
}

fn main() {
    println!(
        "{:<36} {:>8} {:>12} {:>10} {:>14}",
        "held", "opens", "fence", "an open", "longest tick"
    );
    for (kind, name, numbers) in OpenKind::ALL {
        for opens in numbers {
            let (fence, tick) = measure(kind, opens);
            println!(
                "{name:<36} {opens:>8} {:>9.1} ms {:>7.2} µs {:>11.1} ms",
                fence.as_secs_f64() * 1e3,
                fence.as_secs_f64() * 1e6 / opens as f64,
                tick.as_secs_f64() * 1e3,
            );
        }
    }
    println!("{:<36} {:>8} {:>12} {:>10}", "", "leases", "a write", "a lease");
    for leases in [2_500, 5_000, 10_000] {
        let took = measure_breaks(leases);
        println!(
            "{:<36} {leases:>8} {:>9.1} ms {:>7.2} µs",
            "broken, all of one file",
            took.as_secs_f64() * 1e3,
            took.as_secs_f64() * 1e6 / leases as f64,
        );
    }
}
