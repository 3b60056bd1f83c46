//! Changes to a running DRBD resource that an administrator's command makes: another disk, another peer, a larger size.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use holdfast_system::files::{with_path, write_atomically};
use holdfast_system::program::Program;
use holdfast_terminal::CommandResult;

pub const RESOURCE_DIRECTORY: &str = "/etc/drbd.d";
const SECTOR_BYTES: u64 = 512;

/// The size of the smallest disk that holds a device of this size with its internal metadata, by the formula of DRBD's manual.
pub fn disk_bytes_for(device_bytes: u64) -> u64 {
    let metadata_sectors = (device_bytes / SECTOR_BYTES).div_ceil(1 << 18) * 8 + 72;
    device_bytes + metadata_sectors * SECTOR_BYTES
}

pub fn drbd(program: &str, arguments: &[&str]) -> anyhow::Result<Program> {
    Ok(Program::system(program, "drbd-utils", arguments)?.time_limit(None))
}

/// The line of a resource's file for one host.
pub fn host_line(name: &str, address: SocketAddr) -> String {
    let family = if address.is_ipv6() { "ipv6 " } else { "" };
    format!("    on \"{name}\" {{ address {family}{address}; }}\n")
}

pub struct DrbdResource<'n> {
    name: &'n str,
}

impl DrbdResource<'_> {
    pub fn named(name: &str) -> DrbdResource<'_> {
        DrbdResource { name }
    }

    pub fn file(&self) -> PathBuf {
        Path::new(RESOURCE_DIRECTORY).join(format!("{}.res", self.name))
    }

    pub fn read_file(&self) -> anyhow::Result<String> {
        Ok(fs::read_to_string(self.file()).map_err(|error| with_path(&self.file(), &error))?)
    }

    /// The file keeps its owner and group.
    pub fn write_file(&self, text: &str) -> CommandResult {
        Ok(write_atomically(&self.file(), text.as_bytes(), 0o640)
            .map_err(|error| with_path(&self.file(), &error))?)
    }

    fn query(&self, command: &str) -> anyhow::Result<String> {
        Ok(drbd("drbdadm", &[command, self.name])?.run()?.trim().to_owned())
    }

    /// The value of a setting in the kernel, which may differ from the file's. None if the resource is down or lacks it.
    fn running_setting(&self, section: &str, key: &str) -> anyhow::Result<Option<String>> {
        let shown = drbd("drbdsetup", &["show", self.name])?.finish()?.stdout;
        Ok(find_setting(&shown, section, key))
    }

    pub fn configured_disk(&self) -> anyhow::Result<String> {
        self.query("sh-ll-dev")
    }

    pub fn attached_disk(&self) -> anyhow::Result<Option<String>> {
        self.running_setting("_this_host", "disk")
    }

    /// Of the device, in bytes. 0 while the resource is down.
    pub fn size(&self) -> anyhow::Result<u64> {
        let sectors =
            fs::read_to_string(format!("/sys/class/block/drbd{}/size", self.query("sh-minor")?));
        Ok(sectors.ok().and_then(|text| text.trim().parse::<u64>().ok()).unwrap_or(0)
            * SECTOR_BYTES)
    }

    /// Changes the disk in the file, which must name the present one once.
    pub fn set_disk(&self, path: &str) -> CommandResult {
        let present = self.configured_disk()?;
        let text = self.read_file()?;
        let spellings = [format!("disk \"{present}\";"), format!("disk {present};")];
        let line =
            spellings.iter().find(|line| text.matches(*line).count() == 1).with_context(|| {
                format!(
                    "change this host's disk in {} to {path}, and run this command again",
                    self.file().display()
                )
            })?;
        self.write_file(&text.replace(line, &format!("disk \"{path}\";")))
    }

    /// The resource must be down, or have no disk.
    pub fn create_metadata(&self) -> CommandResult {
        if self.query("sh-md-idx")? != "internal" {
            bail!(
                "the resource has external metadata: run `drbdadm create-md {}` yourself",
                self.name
            );
        }
        Ok(drbd("drbdadm", &["--", "--force", "create-md", self.name])?.run().map(drop)?)
    }

    /// Fails on a host that has the device mounted. Succeeds if the resource is down already.
    pub fn take_down(&self) -> CommandResult {
        Ok(drbd("drbdsetup", &["down", self.name])?.run().map(drop)?)
    }

    /// The new space is not copied, because no file system reads it before it has written there.
    pub fn resize(&self) -> CommandResult {
        Ok(drbd("drbdadm", &["--", "--assume-clean", "resize", self.name])?.run().map(drop)?)
    }

    /// Ends a connection with other addresses than these, which the file must have. The helper then connects as the file says.
    pub fn disconnect_unless(&self, own: SocketAddr, peer: SocketAddr) -> CommandResult {
        let running = self
            .running_setting("_this_host", "address")?
            .zip(self.running_setting("_remote_host", "address")?);
        let Some((running_own, running_peer)) = running else { return Ok(()) };
        if running_own.ends_with(&format!(" {own}")) && running_peer.ends_with(&format!(" {peer}"))
        {
            return Ok(());
        }
        let [own, peer] = [running_own, running_peer].map(|address| address.replace(' ', ":"));
        Ok(drbd("drbdsetup", &["disconnect", &own, &peer, "--force"])?.run().map(drop)?)
    }
}

/// The first value of `key` after the start of `section`, in the output of `drbdsetup show`.
fn find_setting(shown: &str, section: &str, key: &str) -> Option<String> {
    let lines = shown.lines().map(str::trim).skip_while(|line| !line.starts_with(section));
    let mut settings =
        lines.filter_map(|line| line.strip_suffix(';')?.split_once(char::is_whitespace));
    settings
        .find(|(name, _)| *name == key)
        .map(|(_, value)| value.trim().trim_matches('"').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_found_in_their_sections() {
        let shown = "resource r0 {\n _remote_host {\n  address\t\tipv4 192.0.2.2:7789;\n }\n _this_host {\n  \
                     address\t\tipv4 192.0.2.1:7789;\n  volume 0 {\n   disk\t\t\"/dev/sdb\";\n   disk {\n   }\n  }\n }\n}\n";
        assert_eq!(find_setting(shown, "_remote_host", "address").unwrap(), "ipv4 192.0.2.2:7789");
        assert_eq!(find_setting(shown, "_this_host", "address").unwrap(), "ipv4 192.0.2.1:7789");
        assert_eq!(find_setting(shown, "_this_host", "disk").unwrap(), "/dev/sdb");
        assert_eq!(find_setting("", "_this_host", "disk"), None);
    }
}
