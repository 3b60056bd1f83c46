//! The jobs of `holdfast replaced`.

use std::fs::File;
use std::os::fd::AsFd;
use std::time::Duration;

use anyhow::Context;
use holdfast_admin::{format_timestamp, pb};
use holdfast_terminal::CommandResult;

use super::change::{Change, warning};
use crate::restore::{LockedVolume, UNKNOWN_NAME, list_replaced};
use crate::tree::walk::{join, shown};
use crate::volume_job::ServedVolume;

pub struct UndoRestore<'u> {
    pub job_id: Option<&'u str>,
    pub name: &'u str,
}

pub struct DeleteReplaced<'d> {
    pub name: &'d str,
}

pub fn list(volume: &ServedVolume) -> anyhow::Result<Vec<pb::ReplacedFiles>> {
    list_replaced(File::open(&volume.root)?.as_fd(), volume.id)
}

/// The path of replaced files and the time of their replacement, for a message.
fn describe(volume: &ServedVolume, name: &str) -> anyhow::Result<(String, String)> {
    let files = list(volume)?.into_iter().find(|files| files.name == name).context(UNKNOWN_NAME)?;
    let path = shown(join(&files.share, &files.path).trim_end_matches('/'));
    Ok((path, format_timestamp(Duration::from_micros(files.replaced_micros))))
}

impl Change for UndoRestore<'_> {
    fn preview(&self, volume: &ServedVolume) -> anyhow::Result<pb::JobPreview> {
        let (path, time) = describe(volume, self.name)?;
        Ok(warning(format!("This replaces {path} by what it was on {time}.")))
    }

    fn carry_out(&self, volume: &LockedVolume) -> CommandResult {
        volume.put_back(self.name, self.job_id)
    }

    fn has_happened(&self, volume: &LockedVolume) -> anyhow::Result<bool> {
        self.job_id.map_or(Ok(false), |id| volume.has_restored(id))
    }
}

impl Change for DeleteReplaced<'_> {
    fn preview(&self, volume: &ServedVolume) -> anyhow::Result<pb::JobPreview> {
        let (path, time) = describe(volume, self.name)?;
        Ok(warning(format!("This deletes for good what {path} was on {time}.")))
    }

    fn carry_out(&self, volume: &LockedVolume) -> CommandResult {
        volume.delete_replaced(self.name)
    }

    fn has_happened(&self, volume: &LockedVolume) -> anyhow::Result<bool> {
        Ok(!volume.has_replaced(self.name)?)
    }
}
