//! Reads the disk below a resource before DRBD connects it. Afterwards, a resynchronization would have hidden what it was.

use holdfast_device::{CopyPolicy, DeviceError, DiskFinding, DiskMark};

use super::DrbdDriver;
use super::status::{Connection, Disk, Status};

impl DrbdDriver {
    /// Returns the policy that is safe for this host's disk, and what has been found out about it.
    pub(super) fn check_disk(
        &self,
        status: &Status,
        policy: CopyPolicy,
        mark: Option<DiskMark>,
    ) -> Result<(CopyPolicy, Option<DiskFinding>), DeviceError> {
        use CopyPolicy::{Discard, Isolate, Keep, Outdate, Overwrite};
        // An administrator may attach the disk while the resource is connected, which starts the resynchronization at once.
        if !status.is_primary && policy == Discard && self.backing_disk.lock().is_below_mark() {
            return Ok((Isolate, Some(DiskFinding::Restored)));
        }
        // A mount has compared the disk of a primary.
        if status.is_primary || status.connection == Connection::Connected {
            return Ok((policy, None));
        }
        Ok(match (status.disk, policy) {
            // DRBD fills an empty disk from any copy, and the two would then confirm each other.
            (Disk::Inconsistent, Keep | Outdate) if self.is_disk_new()? => (Isolate, None),
            (Disk::Inconsistent, Overwrite) if self.is_disk_new()? => {
                (Discard, Some(DiskFinding::Invalidated))
            }
            // An inconsistent disk is not compared: it has any content until its resynchronization ends.
            (Disk::Outdated | Disk::Consistent | Disk::UpToDate, Keep | Outdate | Discard)
                if !self.has_reached(mark)? =>
            {
                (Isolate, Some(DiskFinding::Restored))
            }
            _ => (policy, None),
        })
    }
}
