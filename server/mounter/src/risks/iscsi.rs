//! open-iscsi gives its first login up after two minutes, which storage can need to boot after a power failure.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use holdfast_device::DeviceError;

use crate::Risk;
use crate::host::{
    BlockDevices, Context, Files, LocalHost, Programs, TOOL_TIME_LIMIT, block_device,
};

const RETRIES_SETTING: &str = "node.session.initial_login_retry_max";
/// An hour, with the default of 15 s for each attempt.
const RETRIES_MIN: u32 = 240;
const RETRIES_ADVISED: u32 = 1_000_000;

pub fn late_storage(disk: &Path) -> Result<Vec<Risk>, DeviceError> {
    // Only root can read the node records.
    let Some(number) = LocalHost.device_number(disk).filter(|_| LocalHost.is_root()) else {
        return Ok(Vec::new());
    };
    let lower = LocalHost.lower_devices(number)?;
    let paths = lower.iter().map(|name| Path::new("/sys/class/block").join(name));
    let mut targets = BTreeSet::new();
    for path in paths.chain([block_device::sysfs_directory(number)]) {
        if let Some(file) = target_name_file(&fs::canonicalize(&path).cannot("resolve", &path)?) {
            targets.extend(LocalHost.read_file(&file)?.map(|name| name.trim().to_owned()));
        }
    }
    let mut risks = Vec::new();
    for target in targets {
        let arguments = ["-m", "node", "-T", &target, "-o", "show"];
        risks.extend(of_records(
            &target,
            &LocalHost.run_tool("iscsiadm", "open-iscsi", &arguments, TOOL_TIME_LIMIT)?,
        ));
    }
    Ok(risks)
}

/// The disks of an iSCSI session lie below its directory in sysfs.
fn target_name_file(sysfs_directory: &Path) -> Option<PathBuf> {
    let is_session =
        |name: &&str| name.strip_prefix("session").is_some_and(|it| it.parse::<u32>().is_ok());
    let session = sysfs_directory.to_str()?.split('/').find(is_session)?;
    Some(Path::new("/sys/class/iscsi_session").join(session).join("targetname"))
}

fn of_records(target: &str, records: &str) -> Option<Risk> {
    let retries_of = |line: &str| {
        line.strip_prefix(RETRIES_SETTING)?.trim_matches([' ', '=']).parse::<u32>().ok()
    };
    let retries = records.lines().filter_map(retries_of).min().filter(|it| *it < RETRIES_MIN)?;
    Some(Risk {
        problem: format!(
            "This host gives its login to {target} up after {retries} attempts. If the storage starts later than that \
             after a power failure, the volume is not served."
        ),
        remedy: format!(
            "run `iscsiadm -m node -T {target} -o update -n {RETRIES_SETTING} -v {RETRIES_ADVISED}`, and give the \
             login at boot `--no_wait` (see docs/shared-disk.md)"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_that_is_given_up_within_minutes_is_a_risk() {
        let risk = |retries| {
            of_records("iqn.a", &format!("node.name = iqn.a\n{RETRIES_SETTING} = {retries}\n"))
        };
        assert!(risk(8).unwrap().remedy.contains("-T iqn.a -o update"));
        assert_eq!(risk(RETRIES_ADVISED), None);
    }

    #[test]
    fn only_a_disk_below_a_session_has_a_target() {
        let file = |path| target_name_file(Path::new(path));
        let expected = "/sys/class/iscsi_session/session3/targetname";
        assert_eq!(
            file("/sys/devices/platform/host2/session3/target2:0:0/block/sda"),
            Some(expected.into())
        );
        assert_eq!(file("/sys/devices/pci0000:00/host0/target0:0:0/block/sda"), None);
    }
}
