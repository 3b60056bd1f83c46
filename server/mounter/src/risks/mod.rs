//! Settings that endanger a volume, but with which it can be served. `holdfast doctor` warns of them.

mod iscsi;

use holdfast_device::{DeviceCommands, DeviceError, DeviceKind};

use crate::host::{BlockDevices, LocalHost, in_thread};
use crate::{MovingVolume, Risk, driver};

/// Mount options, and what each does to acknowledged writes.
const UNSAFE_OPTIONS: [(&str, &str); 5] = [
    ("nobarrier", "leaves acknowledged writes in the disk's cache, where a power cut loses them"),
    ("barrier=0", "leaves acknowledged writes in the disk's cache, where a power cut loses them"),
    (
        "noload",
        "skips the journal, so a failover loses acknowledged writes and damages the file system",
    ),
    (
        "norecovery",
        "skips the journal, so a failover loses acknowledged writes and damages the file system",
    ),
    ("data=writeback", "lets files show the old content of other files after a failover"),
];

/// Changes nothing, and needs no running helper. What needs root is skipped for other users.
pub async fn find_risks(volume: &MovingVolume) -> Result<Vec<Risk>, DeviceError> {
    let volume = volume.clone();
    in_thread(move || find(&volume)).await?
}

fn find(volume: &MovingVolume) -> Result<Vec<Risk>, DeviceError> {
    let survey = driver::for_volume(&LocalHost, volume)?.survey();
    let mut risks = survey.risks;
    risks.extend(of_mount_options(volume.device.mount_options.as_deref().unwrap_or_default()));
    if let Some(device) = survey.device.as_deref().filter(|_| survey.is_readable)
        && LocalHost.read_superblock(device)?.is_some_and(|superblock| !superblock.has_journal)
    {
        let device = device.display();
        risks.push(Risk {
            problem: format!("The file system on {device} has no journal, so a failover can damage it."),
            remedy: format!("stop both nodes, and run `e2fsck -f {device}` and `tune2fs -j {device}` on one host"),
        });
    }
    match &volume.device.kind {
        DeviceKind::Reservation { path } => risks.extend(iscsi::late_storage(path)?),
        DeviceKind::Commands(commands) => risks.extend(of_commands(commands)),
        DeviceKind::Drbd { .. } | DeviceKind::Emulated => {}
    }
    Ok(risks)
}

fn of_mount_options(options: &str) -> Vec<Risk> {
    let is_set =
        |(unsafe_option, _): &(&str, &str)| options.split(',').any(|it| it == *unsafe_option);
    let risk = |(option, effect)| Risk {
        problem: format!("The mount option {option} {effect}."),
        remedy: format!(
            "remove {option} from mount_options on both hosts, and restart holdfast-mount"
        ),
    };
    UNSAFE_OPTIONS.into_iter().filter(is_set).map(risk).collect()
}

fn of_commands(commands: &DeviceCommands) -> Vec<Risk> {
    let mut risks = Vec::new();
    if commands.does_attach_mount() {
        risks.push(Risk {
            problem: "The attach command also mounts the volume, so a host that freezes just before it can mount beside \
                      the next owner."
                .to_owned(),
            remedy: "move the mount into the command `mount`, or give the device a path (docs/other-devices.md)".to_owned(),
        });
    }
    let attach = &commands.attach;
    let maps_rbd = attach.first().is_some_and(|program| program.ends_with("/rbd"))
        && attach.iter().any(|word| word == "map");
    if maps_rbd && !attach.iter().any(|word| word.contains("noshare")) {
        risks.push(Risk {
            problem: "The RBD image shares its Ceph client with other images of this host. A fence blocklists that \
                      client, and with it those images and every later attach."
                .to_owned(),
            remedy: "add \"-o\", \"noshare\" to the attach command".to_owned(),
        });
    }
    risks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_that_lose_acknowledged_writes_are_named() {
        assert_eq!(of_mount_options("noatime,barrier=1,data=ordered"), []);
        let risks = of_mount_options("nobarrier,noatime,noload");
        assert!(risks.len() == 2 && risks[1].remedy.contains("noload"), "{risks:?}");
    }

    #[test]
    fn commands_are_risky_if_attach_mounts_or_shares_a_ceph_client() {
        let risks = |attach: &str, path: Option<&str>| {
            of_commands(&DeviceCommands {
                path: path.map(Into::into),
                fence: Vec::new(),
                attach: attach.split(' ').map(str::to_owned).collect(),
                mount: None,
                detach: Vec::new(),
                check: None,
            })
        };
        assert!(risks("/bin/attach", None)[0].remedy.contains("`mount`"));
        assert!(risks("/usr/bin/rbd device map a", Some("/dev/a"))[0].remedy.contains("noshare"));
        assert_eq!(risks("/usr/bin/rbd device map -o noshare a", Some("/dev/a")), []);
    }
}
