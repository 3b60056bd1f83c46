//! Runs `btrfs scrub`, and reads its counts.

use std::path::Path;

use holdfast_device::DeviceError;

use crate::host::{LocalHost, Programs, system_program};

/// The exit status of `btrfs scrub start` after errors that it could not correct.
const UNCORRECTED_ERRORS: i32 = 3;

/// In blocks.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct BtrfsCounts {
    pub uncorrectable: u64,
    /// Wrong or unreadable at first, and right now.
    pub corrected: u64,
    /// Includes the blocks that are allocated, but not written yet.
    pub without_checksum: u64,
}

impl BtrfsCounts {
    /// None unless the output is that of a scrub that has run to its end.
    fn parse(output: &str) -> Option<BtrfsCounts> {
        let value = |key: &str| {
            let mut lines = output.lines().filter_map(|line| line.split_once(':'));
            lines.find(|(name, _)| name.trim() == key).map(|(_, value)| value.trim())
        };
        value("Status").filter(|status| *status == "finished")?;
        let count = |key| value(key)?.parse::<u64>().ok();
        // The next commit writes all superblocks anew. An unverified error has not recurred at the second read.
        let corrected = ["corrected_errors", "super_errors", "unverified_errors"];
        Some(BtrfsCounts {
            uncorrectable: count("uncorrectable_errors")?,
            corrected: corrected.into_iter().map(count).sum::<Option<u64>>()?,
            without_checksum: count("no_csum")?,
        })
    }
}

pub(super) fn scrub_btrfs(mount_point: &Path) -> Result<BtrfsCounts, DeviceError> {
    // -f: a scrub that a power cut has ended is still on record as running. The kernel refuses a second one.
    let arguments = ["scrub", "start", "-B", "-R", "-f", &mount_point.to_string_lossy()];
    let finished =
        LocalHost.finish(system_program("btrfs", "btrfs-progs", &arguments)?.time_limit(None))?;
    let has_run = matches!(finished.status.code(), Some(0 | UNCORRECTED_ERRORS));
    BtrfsCounts::parse(&finished.stdout).filter(|_| has_run).ok_or_else(|| {
        let message = finished.message();
        DeviceError(format!("`btrfs scrub` has not finished ({}): {message}.", finished.status))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_finished_scrub_has_a_result() {
        let output = "Scrub started:    Mon Jan  4 10:00:00 2027\nStatus:           finished\n\tno_csum: 2\n\
                      \tuncorrectable_errors: 1\n\tcorrected_errors: 3\n\tsuper_errors: 1\n\tunverified_errors: 0\n";
        let expected = BtrfsCounts { uncorrectable: 1, corrected: 4, without_checksum: 2 };
        assert_eq!(BtrfsCounts::parse(output), Some(expected));
        assert_eq!(BtrfsCounts::parse(&output.replace("finished", "aborted")), None);
        assert_eq!(BtrfsCounts::parse("Status: finished\n"), None);
    }
}
