//! Evaluates the free space on disks.

use holdfast_system::size::format_bytes;

use super::finding::DoctorFinding;

/// With less free space a node refuses new opens and locks, and hands leadership over.
const LOG_FREE_MIN: u64 = 64 << 20;
/// Space that a log and its snapshots take as they grow.
const LOG_GROWTH: u64 = 300 << 20;
/// With less free space on a volume, clients will soon be refused.
const VOLUME_FREE_LOW: u64 = 1 << 30;

/// Evaluates the free space for a node's log.
pub fn evaluate_log(free: u64) -> DoctorFinding {
    let finding = DoctorFinding::ok("log: space", format!("{} free", format_bytes(free)));
    if free < LOG_FREE_MIN {
        return finding.fail(
            format!(
                "with less than {} free, a node refuses new opens, locks and settings",
                format_bytes(LOG_FREE_MIN)
            ),
            "free up space on the disk of the data directory",
        );
    }
    if free < LOG_FREE_MIN + LOG_GROWTH {
        return finding.warn(
            format!("the log may grow by about {}", format_bytes(LOG_GROWTH)),
            "free up space on the disk of the data directory before it is needed",
        );
    }
    finding
}

/// Evaluates the free space on a volume. `subject` names it, such as "volume 1".
pub fn evaluate_volume(subject: &str, free: u64, total: u64) -> DoctorFinding {
    let figure = format!("{} of {} free", format_bytes(free), format_bytes(total));
    let finding = DoctorFinding::ok(format!("{subject}: space"), figure);
    if free == 0 {
        return finding.fail("clients cannot write", "delete files, or enlarge the volume");
    }
    if free < VOLUME_FREE_LOW || free < total / 50 {
        return finding.warn("the volume is almost full", "delete files, or enlarge the volume");
    }
    finding
}

#[cfg(test)]
mod tests {
    use super::super::finding::Severity;
    use super::*;

    #[test]
    fn free_space_is_judged() {
        assert_eq!(evaluate_log(10 << 30).level, Severity::Ok);
        assert_eq!(evaluate_log(100 << 20).level, Severity::Warn);
        assert_eq!(evaluate_log(63 << 20).level, Severity::Fail);
        assert_eq!(evaluate_volume("v", 500 << 30, 1 << 40).level, Severity::Ok);
        assert_eq!(evaluate_volume("v", 500 << 20, 1 << 40).level, Severity::Warn);
        assert_eq!(
            evaluate_volume("v", 10 << 30, 1 << 40).level,
            Severity::Warn,
            "one in a hundred"
        );
        assert_eq!(evaluate_volume("v", 0, 1 << 40).level, Severity::Fail);
    }
}
