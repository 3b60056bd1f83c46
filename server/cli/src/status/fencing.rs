//! Formats fence proofs, and failed attempts to fence a node.

use holdfast_admin::pb;
use holdfast_admin::pb::fencing::Means;
use holdfast_proto::types::{DateTime, FileTime};
use holdfast_terminal::json;
use serde_json::{Value, json};

/// A line for each proof, and for each incarnation without one.
pub fn format_fencings(status: &pb::StatusReply, is_selected: impl Fn(u64) -> bool) -> String {
    let proofs =
        status.fencings.iter().filter(|fencing| is_selected(fencing.node)).map(format_proof);
    let failures = status.fencing_failures.iter().filter(|failure| is_selected(failure.node));
    proofs.chain(failures.map(format_failure)).collect()
}

fn format_proof(fencing: &pb::Fencing) -> String {
    let requested_at = fencing.asked_micros;
    let method = match (fencing.means(), &fencing.command) {
        (Means::Command, Some(run)) => format!(
            "{}by command {}, run {} started {}, ended {}, exit status {}",
            volume_prefix(run.volume),
            run.program,
            run.attempt,
            format_offset(requested_at, run.started_micros),
            format_offset(requested_at, run.ended_micros),
            run.exit_status
        ),
        (Means::HostRebooted, _) => "its host has booted since".to_owned(),
        (Means::Watchdog, _) => "waited until its watchdog device must have reset it".to_owned(),
        _ => format!(
            "killed {}, exit seen {}, lock dropped {}",
            format_offset(requested_at, fencing.killed_micros),
            format_offset(requested_at, fencing.exited_micros),
            format_offset(requested_at, fencing.lock_dropped_micros)
        ),
    };
    format!(
        "fencing  node {} incarnation {} pid {}: asked at {}, {method}\n",
        fencing.node,
        fencing.incarnation,
        fencing.pid,
        format_timestamp(requested_at)
    )
}

fn format_failure(failure: &pb::FencingFailure) -> String {
    format!(
        "no proof node {} incarnation {}: {}tried {} times, last at {}: {}\n",
        failure.node,
        failure.incarnation,
        volume_prefix(failure.volume),
        failure.attempts,
        format_timestamp(failure.last_micros),
        failure.why
    )
}

/// Names the volume, if the fencing is about a single one.
fn volume_prefix(volume: u64) -> String {
    if volume == 0 { String::new() } else { format!("volume {volume}, ") }
}

/// Formats microseconds since the Unix epoch as the log does: RFC 3339, in UTC.
fn format_timestamp(micros: u64) -> String {
    let seconds = i64::try_from(micros / 1_000_000).unwrap_or(i64::MAX);
    let DateTime { year, month, day, hour, minute, second } =
        DateTime::of(FileTime::from_unix(seconds, 0));
    let fraction = micros % 1_000_000;
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{fraction:06}Z")
}

fn format_offset(requested_at: u64, micros: u64) -> String {
    match micros.checked_sub(requested_at) {
        Some(offset) => format!("+{:.3} ms", offset as f64 / 1000.0),
        None => "-".to_owned(),
    }
}

/// A proof as JSON. Times are microseconds since the Unix epoch, or null for a step that did not
/// happen.
pub fn proof_json(fencing: &pb::Fencing) -> Value {
    let means = match fencing.means() {
        Means::Process => "process",
        Means::HostRebooted => "host_rebooted",
        Means::Command => "command",
        Means::Watchdog => "watchdog",
    };
    let command = fencing.command.as_ref().map(|run| {
        json!({
            "program": run.program,
            "started": json::nonzero(run.started_micros),
            "ended": json::nonzero(run.ended_micros),
            "exit_status": run.exit_status.unsigned_abs(),
            "attempt": run.attempt,
            "volume": json::nonzero(run.volume),
        })
    });
    json!({
        "node": fencing.node,
        "incarnation": fencing.incarnation,
        "pid": fencing.pid,
        "means": means,
        "asked": json::nonzero(fencing.asked_micros),
        "killed": json::nonzero(fencing.killed_micros),
        "exited": json::nonzero(fencing.exited_micros),
        "lock_dropped": json::nonzero(fencing.lock_dropped_micros),
        "command": command,
    })
}

/// A failed fencing as JSON.
pub fn failure_json(failure: &pb::FencingFailure) -> Value {
    json!({
        "node": failure.node,
        "incarnation": failure.incarnation,
        "attempts": failure.attempts,
        "last": json::nonzero(failure.last_micros),
        "why": failure.why,
        "volume": json::nonzero(failure.volume),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fencing_record_shows_its_times_in_order() {
        let fencing = pb::Fencing {
            node: 1,
            incarnation: 7,
            pid: 42,
            asked_micros: 5_000_001,
            killed_micros: 5_000_101,
            exited_micros: 5_002_001,
            lock_dropped_micros: 5_003_001,
            ..pb::Fencing::default()
        };
        assert_eq!(
            format_proof(&fencing),
            "fencing  node 1 incarnation 7 pid 42: asked at 1970-01-01T00:00:05.000001Z, killed +0.100 ms, \
             exit seen +2.000 ms, lock dropped +3.000 ms\n"
        );
    }

    #[test]
    fn a_fence_command_is_shown_with_its_exit_status() {
        let mut fencing = pb::Fencing {
            node: 2,
            incarnation: 9,
            pid: 43,
            asked_micros: 6_000_000,
            command: Some(pb::FenceCommandRun {
                program: "/sbin/cut-off".to_owned(),
                started_micros: 6_000_000,
                ended_micros: 6_250_000,
                exit_status: 0,
                attempt: 3,
                volume: 4,
            }),
            ..pb::Fencing::default()
        };
        fencing.set_means(Means::Command);
        assert_eq!(
            format_proof(&fencing),
            "fencing  node 2 incarnation 9 pid 43: asked at 1970-01-01T00:00:06.000000Z, volume 4, by command /sbin/cut-off, \
             run 3 started +0.000 ms, ended +250.000 ms, exit status 0\n"
        );
        let failed = pb::FencingFailure {
            node: 2,
            incarnation: 9,
            attempts: 2,
            last_micros: 1_800_000_000_250_000,
            why: "exit status 1".to_owned(),
            volume: 0,
        };
        assert_eq!(
            format_failure(&failed),
            "no proof node 2 incarnation 9: tried 2 times, last at 2027-01-15T08:00:00.250000Z: exit status 1\n"
        );
    }
}
