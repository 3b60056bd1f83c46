//! How far a resynchronization has come.

use std::path::Path;

use holdfast_device::DeviceError;

use super::status::Status;
use super::{DrbdDriver, VERSION_FILE, Version, loaded_version, proc_file};

/// Each new text of an obstacle costs an entry in the log.
const STEP_PERCENT: u8 = 5;

impl DrbdDriver {
    /// In percent, rounded down to a step. `None` until the blocks are being copied.
    pub(super) fn progress(&self, status: &Status) -> Result<Option<u8>, DeviceError> {
        Ok(match (loaded_version(self.host)?, status.minor) {
            (Some(Version::V8), Some(minor)) => self
                .host
                .read_file(Path::new(VERSION_FILE))?
                .and_then(|devices| progress_of_minor(&devices, minor)),
            _ => {
                let arguments = ["events2", "--now", "--statistics", &self.resource];
                percent_after(&self.drbdsetup(&arguments)?, " done:")
            }
        })
    }
}

fn progress_of_minor(devices: &str, minor: u32) -> Option<u8> {
    proc_file::device_lines(devices, minor).find_map(|it| percent_after(it, "sync'ed:"))
}

fn percent_after(text: &str, label: &str) -> Option<u8> {
    let percent: u8 = text.split_once(label)?.1.split_once('.')?.0.trim().parse().ok()?;
    Some(percent - percent % STEP_PERCENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_read_for_the_right_device_in_steps() {
        let devices = "version: 8.4.11 (api:1/proto:86-101)\n 0: cs:WFBitMapT ro:Secondary/Primary\n    ns:0 nr:0\n\
             \x201: cs:SyncTarget ro:Secondary/Primary\n    ns:0 nr:44752\n\t[>....] sync'ed:  8.6% (479484/524236)K\n";
        assert_eq!([0, 1, 2].map(|minor| progress_of_minor(devices, minor)), [None, Some(5), None]);
        assert_eq!(percent_after("replication:SyncTarget done:99.97 eta:1", " done:"), Some(95));
    }
}
