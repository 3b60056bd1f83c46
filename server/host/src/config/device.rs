//! The section `[volume.device]`, which makes a volume a moving one.

use std::path::{Path, PathBuf};

use holdfast_device::{DeviceCommands, DeviceKind, DeviceSettings};

use super::problem::{InvalidSetting, invalid_setting};
use super::quoted;
use super::reader::{ConfigSection, ConfigValue};

pub(super) fn read(section: &ConfigSection<'_>) -> Option<DeviceSettings> {
    let kind = match section.required("type", |value| value.text())?.as_str() {
        "drbd" => section
            .required("resource", resource_name)
            .map(|resource| DeviceKind::Drbd { resource }),
        "reservation" => {
            section.required("path", device_path).map(|path| DeviceKind::Reservation { path })
        }
        "commands" => read_commands(section).map(DeviceKind::Commands),
        "emulated" => Some(DeviceKind::Emulated),
        _ => {
            section.reject(
                "type",
                "write \"drbd\", \"reservation\" for a shared disk, or \"commands\" for any other device",
            );
            return None;
        }
    };
    let mount_options = section.optional("mount_options", |value| value.text());
    section.reject_unknown_keys();
    Some(DeviceSettings { kind: kind?, mount_options })
}

fn read_commands(section: &ConfigSection<'_>) -> Option<DeviceCommands> {
    let path = section.optional("path", device_path);
    let [fence, attach, detach] =
        ["fence", "attach", "detach"].map(|key| section.required(key, command));
    let check = section.optional("check", command);
    let mount = section.optional("mount", command);
    if path.is_some() && mount.is_some() {
        section
            .reject("mount", "Holdfast mounts a device with a path itself: remove mount or path");
    }
    Some(DeviceCommands { path, fence: fence?, attach: attach?, mount, detach: detach?, check })
}

/// The name is an argument of DRBD's programs, which must take it neither for an option nor for every resource.
fn resource_name(value: &ConfigValue<'_>) -> Result<String, InvalidSetting> {
    let name = value.text()?;
    let has_valid_characters =
        name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.+".contains(c));
    match has_valid_characters && !name.starts_with('-') && name != "all" {
        true => Ok(name),
        false => {
            Err(invalid_setting!("\"{name}\" is not the name of one DRBD resource, such as \"r0\""))
        }
    }
}

fn device_path(value: &ConfigValue<'_>) -> Result<PathBuf, InvalidSetting> {
    let path = PathBuf::from(value.text()?);
    match path.is_absolute() {
        true => Ok(path),
        false => Err(invalid_setting!(
            "write the whole path of the device, such as one in /dev/disk/by-id"
        )),
    }
}

fn command(value: &ConfigValue<'_>) -> Result<Vec<String>, InvalidSetting> {
    let words = value.strings()?;
    match words.first().is_some_and(|program| Path::new(program).is_absolute()) {
        true => Ok(words),
        false => Err(invalid_setting!(
            "begin the list with the whole path of a program: [\"/usr/local/sbin/volume\", \"attach\"]"
        )),
    }
}

pub(super) fn to_toml(settings: &DeviceSettings) -> String {
    let path_line = |path: &Path| format!("path = {}\n", quoted(&path.to_string_lossy()));
    let command_line = |key: &str, words: &[String]| {
        let words: Vec<String> = words.iter().map(|word| quoted(word)).collect();
        format!("{key} = [{}]\n", words.join(", "))
    };
    let (name, mut lines) = match &settings.kind {
        DeviceKind::Drbd { resource } => {
            ("drbd", vec![format!("resource = {}\n", quoted(resource))])
        }
        DeviceKind::Reservation { path } => ("reservation", vec![path_line(path)]),
        DeviceKind::Commands(DeviceCommands { path, fence, attach, mount, detach, check }) => {
            let mut lines = Vec::from_iter(path.as_deref().map(path_line));
            lines.extend(
                [("fence", fence), ("attach", attach), ("detach", detach)]
                    .map(|(key, words)| command_line(key, words)),
            );
            lines.extend(mount.as_deref().map(|words| command_line("mount", words)));
            lines.extend(check.as_deref().map(|words| command_line("check", words)));
            ("commands", lines)
        }
        DeviceKind::Emulated => ("emulated", Vec::new()),
    };
    lines.extend(
        settings.mount_options.as_deref().map(|it| format!("mount_options = {}\n", quoted(it))),
    );
    format!("[volume.device]\ntype = \"{name}\"\n{}", lines.concat())
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::VolumeId;

    use super::*;
    use crate::config::{ConfigError, NodeConfig};

    fn parse(volume_sections: &str) -> Result<NodeConfig, ConfigError> {
        let text = format!(
            "[node]\nid = 1\nfolder = \"/var/lib/holdfast\"\n[cluster]\nlisten = \"192.0.2.1:14451\"\n\
             certificates = \"/etc/holdfast/certificates\"\n[[cluster.peer]]\nid = 1\naddress = \"192.0.2.1:14451\"\n\
             [[volume]]\nid = 1\npath = \"/srv/holdfast\"\n[volume.device]\n{volume_sections}"
        );
        NodeConfig::parse(Path::new("/etc/holdfast/holdfast.toml"), &text)
    }

    #[test]
    fn each_kind_of_device_is_its_own_fence_and_is_written_back() {
        for section in [
            "type = \"drbd\"\nresource = \"r0\"\nmount_options = \"noatime\"",
            "type = \"reservation\"\npath = \"/dev/disk/by-id/wwn-0x6001\"",
            "type = \"commands\"\npath = \"/dev/rbd0\"\nfence = [\"/bin/a\"]\nattach = [\"/bin/b\", \"x y\"]\n\
             detach = [\"/bin/c\"]\ncheck = [\"/bin/d\"]",
            "type = \"commands\"\nfence = [\"/a\"]\nattach = [\"/b\"]\nmount = [\"/c\"]\ndetach = [\"/d\"]",
        ] {
            let config = parse(section).unwrap();
            assert!(config.devices.contains_key(&VolumeId(1)), "{section}");
            assert!(config.fence.has_method(VolumeId(1)), "{section}");
            assert!(!config.fence.requires_command_proof(VolumeId(1)), "{section}");
            assert_eq!(NodeConfig::parse(Path::new("/x"), &config.to_toml()).unwrap(), config);
        }
    }

    #[test]
    fn mistakes_are_refused_with_their_remedy() {
        for (section, remedy) in [
            (
                "type = \"commands\"\npath = \"/dev/a\"\nfence = [\"/a\"]\nattach = [\"/b\"]\nmount = [\"/c\"]\ndetach = [\"/d\"]",
                "remove mount or path",
            ),
            ("type = \"iscsi\"", "\"reservation\" for a shared disk"),
            ("type = \"drbd\"\nresource = \"all\"", "not the name of one DRBD resource"),
            ("type = \"drbd\"\nresource = \"--force\"", "not the name of one DRBD resource"),
            (
                "type = \"drbd\"\nresource = \"r0\"\npath = \"/dev/drbd0\"",
                "there is no such setting",
            ),
            ("type = \"reservation\"\npath = \"sda\"", "the whole path"),
            (
                "type = \"commands\"\nattach = [\"/bin/b\"]\ndetach = [\"/bin/c\"]",
                "fence: this setting is required",
            ),
            (
                "type = \"commands\"\nfence = [\"a\"]\nattach = [\"/b\"]\ndetach = [\"/c\"]",
                "the whole path",
            ),
            (
                "type = \"drbd\"\nresource = \"r0\"\n[volume.fence]\ncommand = [\"/bin/true\"]",
                "its own fence",
            ),
            ("type = \"emulated\"", "only on one host"),
        ] {
            let error = parse(section).unwrap_err().to_string();
            assert!(error.contains(remedy), "{section}: {error}");
        }
    }
}
