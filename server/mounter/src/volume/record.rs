//! What the helper has attached, in a file that outlives the helper but not a boot.

use std::ops::Range;
use std::path::{Path, PathBuf};

use holdfast_device::{DeviceError, GrantingCluster};
use serde::{Deserialize, Serialize};

use crate::driver::Claim;
use crate::host::{Host, json_file};

/// Exists from before the first change of an attach until the device has been released. After a package update, the
/// helper reads the record of the last release, so new fields need a default.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Record {
    /// `None` for a mount that somebody else has made, and that is being removed.
    pub epoch: Option<u64>,
    #[serde(default)]
    pub cluster: Option<GrantingCluster>,
    /// During an adoption, the claim that the device may still have.
    #[serde(default)]
    pub earlier_claim: Option<Claim>,
    pub phase: Phase,
    pub device: Option<PathBuf>,
    /// The device number that the mount table shows for the mount.
    pub mount_device: Option<u64>,
    /// The bytes that a scrub has begun to compare, until the peer's copy of them is known to equal this host's.
    #[serde(default)]
    pub compared_slice: Option<Range<u64>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Phase {
    Attaching,
    Mounted,
    /// The mount is never used again, but the device has not been released yet.
    Abandoned,
}

impl Record {
    pub fn new(claim: Option<Claim>, phase: Phase, device: Option<PathBuf>) -> Record {
        let epoch = claim.map(|it| it.epoch);
        let cluster = claim.and_then(|it| it.cluster);
        Record {
            epoch,
            cluster,
            earlier_claim: None,
            phase,
            device,
            mount_device: None,
            compared_slice: None,
        }
    }

    pub fn claim(&self) -> Option<Claim> {
        self.epoch.map(|epoch| Claim { epoch, cluster: self.cluster })
    }

    pub fn mounted_epoch(&self) -> Option<u64> {
        self.epoch.filter(|_| self.phase == Phase::Mounted)
    }
}

pub struct RecordFile {
    host: &'static dyn Host,
    path: PathBuf,
    record: Option<Record>,
}

impl RecordFile {
    pub fn open(
        host: &'static dyn Host,
        directory: &Path,
        volume: u64,
    ) -> Result<RecordFile, DeviceError> {
        let path = directory.join(format!("volume-{volume}.json"));
        Ok(RecordFile { host, record: json_file::read(host, &path)?, path })
    }

    pub fn get(&self) -> Option<Record> {
        self.record.clone()
    }

    pub fn set(&mut self, record: Record) -> Result<(), DeviceError> {
        json_file::write(self.host, &self.path, &record)?;
        self.record = Some(record);
        Ok(())
    }

    pub fn remove(&mut self) -> Result<(), DeviceError> {
        self.host.remove_file(&self.path)?;
        self.record = None;
        Ok(())
    }
}
