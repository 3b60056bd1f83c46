//! The checks of `holdfast config check`. They change nothing, and need no running helper.

use holdfast_device::{DeviceError, DeviceKind};

use crate::MovingVolume;
use crate::conflicts::{self, MountSource, Placement};
use crate::driver;
use crate::host::{
    BlockDevices, FileSystems, Files, LocalHost, Superblock, file_system, in_thread,
};

/// Returns each problem of the volume on this host, with its remedy. Checks that need root are skipped for other users.
pub async fn check(volume: &MovingVolume) -> Vec<String> {
    let volume = volume.clone();
    let problems = in_thread(move || find_problems(&volume)).await.flatten();
    problems.unwrap_or_else(|error| vec![error.0])
}

fn find_problems(volume: &MovingVolume) -> Result<Vec<String>, DeviceError> {
    if volume.device.kind == DeviceKind::Emulated {
        return Ok(conflicts::missing_mount_point(&LocalHost, &volume.mount_point)
            .into_iter()
            .collect());
    }
    let survey = driver::for_volume(&LocalHost, volume)?.survey();
    let mut problems = survey.problems;
    problems.extend(file_system::check_options(volume.device.mount_options.as_deref()));

    let mut superblock = None;
    if let Some(device) = survey.device.as_deref().filter(|_| survey.is_readable) {
        match LocalHost.read_superblock(device) {
            Ok(Some(found)) => superblock = Some(found),
            Ok(None) => problems.push(Superblock::missing(device)),
            Err(error) => problems.push(error.0),
        }
    }
    let placement = Placement {
        host: &LocalHost,
        mount_point: LocalHost.resolve(&volume.mount_point),
        source: MountSource::of(&volume.device.kind, survey.device),
        mount_device: None,
    };
    problems.extend(conflicts::find(&placement, &LocalHost.mount_table()?, superblock.as_ref())?);
    Ok(problems)
}

#[cfg(test)]
mod tests {
    use holdfast_device::DeviceSettings;

    use super::*;

    #[tokio::test]
    async fn a_missing_disk_and_a_missing_mount_point_are_both_reported() {
        let directory = tempfile::tempdir().unwrap();
        let kind = DeviceKind::Reservation { path: directory.path().join("disk") };
        let volume = MovingVolume {
            id: 1,
            mount_point: directory.path().join("volume"),
            device: DeviceSettings { kind, mount_options: None },
        };
        let problems = check(&volume).await;
        assert_eq!(problems.len(), 2, "{problems:?}");
        assert!(problems[0].contains("disk does not exist"), "{problems:?}");
        assert!(problems[1].contains("mkdir"), "{problems:?}");
    }
}
