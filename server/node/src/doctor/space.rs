//! Judges the free space on disks.

use super::finding::{Finding, bytes};

/// With less free space a node refuses new opens and locks, and hands leadership over.
const LOG_NEEDS: u64 = 64 << 20;
/// Space that a log and its snapshots take as they grow.
const LOG_GROWS: u64 = 300 << 20;
/// With less free space on a volume, clients will soon be refused.
const VOLUME_LOW: u64 = 1 << 30;

/// Judges the free space for a node's log.
pub fn judge_log(free: u64) -> Finding {
    let finding = Finding::ok("log: space", format!("{} free", bytes(free)));
    if free < LOG_NEEDS {
        return finding.fail(
            format!(
                "with less than {} free, a node refuses new opens, locks and settings",
                bytes(LOG_NEEDS)
            ),
            "free up space on the disk of the data directory",
        );
    }
    if free < LOG_NEEDS + LOG_GROWS {
        return finding.warn(
            format!("the log may grow by about {}", bytes(LOG_GROWS)),
            "free up space on the disk of the data directory before it is needed",
        );
    }
    finding
}

/// Judges the free space on a volume. `what` names it, such as «volume 1».
pub fn judge_volume(what: &str, free: u64, total: u64) -> Finding {
    let shown = format!("{} of {} free", bytes(free), bytes(total));
    let finding = Finding::ok(format!("{what}: space"), shown);
    if free == 0 {
        return finding.fail("clients cannot write", "delete files, or enlarge the volume");
    }
    if free < VOLUME_LOW || free < total / 50 {
        return finding.warn("the volume is almost full", "delete files, or enlarge the volume");
    }
    finding
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    #[test]
    fn free_space_is_judged() {
        assert_eq!(judge_log(10 << 30).level, Level::Ok);
        assert_eq!(judge_log(100 << 20).level, Level::Warn);
        assert_eq!(judge_log(63 << 20).level, Level::Fail);
        assert_eq!(judge_volume("v", 500 << 30, 1 << 40).level, Level::Ok);
        assert_eq!(judge_volume("v", 500 << 20, 1 << 40).level, Level::Warn);
        assert_eq!(judge_volume("v", 10 << 30, 1 << 40).level, Level::Warn, "one in a hundred");
        assert_eq!(judge_volume("v", 0, 1 << 40).level, Level::Fail);
    }
}
