//! Scrubs a mounted btrfs, and then compares the copies of its DRBD resource. Both block, for hours on a large volume.
//!
//! DRBD overwrites what it has found to differ with the primary's blocks, at its next connect. The copies are therefore
//! compared only after checksums have shown that all data of the primary is right.

use std::path::Path;
use std::time::Duration;

use holdfast_device::{DeviceError, DeviceKind};

use crate::MovingVolume;
use crate::driver::drbd::configuration::Configuration;
use crate::driver::drbd::{PACKAGE, Version, loaded_version};
use crate::host::{
    FileSystems, Files, LocalHost, Programs, TOOL_TIME_LIMIT, Threads, system_program,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The resynchronization that follows has no limit.
const RECONNECT_LIMIT: Duration = Duration::from_secs(120);
/// The exit status of `btrfs scrub start` after errors that it could not correct.
const UNCORRECTED_ERRORS: i32 = 3;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ScrubOutcome {
    /// This many blocks have a wrong checksum, or cannot be read.
    Damaged(u64),
    /// All checksums are right, and the device has no second copy.
    Intact,
    /// All checksums are right, but the copies were not compared, for this reason.
    NotCompared(&'static str),
    /// All checksums are right. This many bytes of the peer's copy differed, and were overwritten.
    Compared(u64),
}

/// True if the volume is mounted here, and its file system has checksums of its data.
pub fn has_checksums(volume: &MovingVolume) -> Result<bool, DeviceError> {
    let table = LocalHost.mount_table()?;
    let mount = table.top_at(&LocalHost.resolve(&volume.mount_point));
    Ok(mount.is_some_and(|mount| mount.fs_type == "btrfs"))
}

/// `announce` gets a phrase for each step that begins. The result holds only if this host has kept the volume meanwhile.
pub fn scrub(volume: &MovingVolume, announce: impl Fn(&str)) -> Result<ScrubOutcome, DeviceError> {
    let mirror = match &volume.device.kind {
        DeviceKind::Drbd { resource } => Some(Mirror { resource }),
        _ => None,
    };
    // A primary that is catching up reads from its peer, so its own copy would not be checked.
    let was_in_sync =
        mirror.as_ref().map(Mirror::state).transpose()?.is_some_and(|it| it.is_in_sync);
    announce("checking the file system's checksums");
    let counts = scrub_btrfs(&volume.mount_point)?;
    if counts.uncorrectable > 0 {
        return Ok(ScrubOutcome::Damaged(counts.uncorrectable));
    }
    let Some(mirror) = mirror else { return Ok(ScrubOutcome::Intact) };
    if counts.without_checksum > 0 {
        return Ok(ScrubOutcome::NotCompared("some files have no checksums (chattr +C)"));
    }
    if loaded_version(&LocalHost)? != Some(Version::V8) {
        return Ok(ScrubOutcome::NotCompared("that is done only with DRBD 8.4"));
    }
    if !was_in_sync || !mirror.state()?.is_in_sync {
        return Ok(ScrubOutcome::NotCompared("they were not in sync"));
    }
    let running =
        Configuration::parse(&drbd("drbdsetup", &["show", mirror.resource])?, mirror.resource);
    if running.is_none_or(|running| running.statements("verify-alg").is_empty()) {
        return Ok(ScrubOutcome::NotCompared("the DRBD resource has no verify-alg"));
    }
    announce("comparing the two copies");
    let differing_bytes = mirror.verify()?;
    if differing_bytes > 0 {
        announce("repairing the standby's copy");
        mirror.resynchronize()?;
    }
    Ok(ScrubOutcome::Compared(differing_bytes))
}

/// In blocks.
#[derive(PartialEq, Eq, Debug)]
struct BtrfsCounts {
    uncorrectable: u64,
    without_checksum: u64,
}

impl BtrfsCounts {
    /// None unless the output is that of a scrub that has run to its end.
    fn parse(output: &str) -> Option<BtrfsCounts> {
        let value = |key: &str| {
            let mut lines = output.lines().filter_map(|line| line.split_once(':'));
            lines.find(|(name, _)| name.trim() == key).map(|(_, value)| value.trim())
        };
        value("Status").filter(|status| *status == "finished")?;
        Some(BtrfsCounts {
            uncorrectable: value("uncorrectable_errors")?.parse().ok()?,
            without_checksum: value("no_csum")?.parse().ok()?,
        })
    }
}

fn scrub_btrfs(mount_point: &Path) -> Result<BtrfsCounts, DeviceError> {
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

fn drbd(program: &str, arguments: &[&str]) -> Result<String, DeviceError> {
    LocalHost.run_tool(program, PACKAGE, arguments, TOOL_TIME_LIMIT)
}

struct Mirror<'r> {
    resource: &'r str,
}

struct MirrorState {
    is_primary: bool,
    is_connected: bool,
    /// Both disks are up to date, and no comparison runs.
    is_in_sync: bool,
    is_comparing: bool,
    out_of_sync_bytes: u64,
}

impl Mirror<'_> {
    fn state(&self) -> Result<MirrorState, DeviceError> {
        let events = drbd("drbdsetup", &["events2", "--now", "--statistics", self.resource])?;
        let field = |object: &str, key: &str| {
            let line = events.lines().find(|line| line.split(' ').nth(1) == Some(object))?;
            line.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix(':'))
        };
        let replication = field("peer-device", "replication");
        let disks = [field("device", "disk"), field("peer-device", "peer-disk")];
        let kibibytes = field("peer-device", "out-of-sync").and_then(|it| it.parse::<u64>().ok());
        let is_in_sync = replication == Some("Established") && disks == [Some("UpToDate"); 2];
        if is_in_sync && kibibytes.is_none() {
            return Err(DeviceError("DRBD does not show how much is out of sync.".to_owned()));
        }
        Ok(MirrorState {
            is_primary: field("resource", "role") == Some("Primary"),
            is_connected: field("connection", "connection") == Some("Connected"),
            is_in_sync,
            is_comparing: replication == Some("VerifyS"),
            out_of_sync_bytes: kibibytes.unwrap_or(0).saturating_mul(1024),
        })
    }

    /// Fails if this host loses the volume.
    fn wait_until(&self, holds: impl Fn(&MirrorState) -> bool) -> Result<MirrorState, DeviceError> {
        loop {
            LocalHost.sleep(POLL_INTERVAL);
            let state = self.state()?;
            if !state.is_primary {
                return Err(DeviceError("This host is no longer DRBD's primary.".to_owned()));
            }
            if holds(&state) {
                return Ok(state);
            }
        }
    }

    /// Returns how many bytes differ.
    fn verify(&self) -> Result<u64, DeviceError> {
        // Without a start, DRBD would continue an earlier comparison, and leave out the blocks before.
        let minor = drbd("drbdadm", &["sh-minor", self.resource])?;
        drbd("drbdsetup", &["verify", minor.trim(), "--start=0"])?;
        let state = self.wait_until(|state| !state.is_comparing)?;
        if !state.is_in_sync {
            let problem = "The peer or a disk was lost while DRBD compared the copies.";
            return Err(DeviceError(problem.to_owned()));
        }
        Ok(state.out_of_sync_bytes)
    }

    /// The helper takes the forced disconnect for a lost link: it has the log record that the peer is behind, and connects again.
    fn resynchronize(&self) -> Result<(), DeviceError> {
        drbd("drbdadm", &["disconnect", "--force", self.resource])?;
        let deadline = LocalHost.now() + RECONNECT_LIMIT;
        let is_repaired = |state: &MirrorState| state.is_in_sync && state.out_of_sync_bytes == 0;
        let state = self
            .wait_until(|it| is_repaired(it) || !it.is_connected && LocalHost.now() > deadline)?;
        if !is_repaired(&state) {
            let problem = "The standby's copy differs, and has not connected for its repair.";
            return Err(DeviceError(problem.to_owned()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_finished_scrub_has_a_result() {
        let output = "Scrub started:    Mon Jan  4 10:00:00 2027\nStatus:           finished\n\tno_csum: 2\n\
                      \tuncorrectable_errors: 1\n";
        let expected = BtrfsCounts { uncorrectable: 1, without_checksum: 2 };
        assert_eq!(BtrfsCounts::parse(output), Some(expected));
        assert_eq!(BtrfsCounts::parse(&output.replace("finished", "aborted")), None);
        assert_eq!(BtrfsCounts::parse("Status: finished\n"), None);
    }
}
