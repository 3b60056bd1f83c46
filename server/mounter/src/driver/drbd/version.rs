//! Which DRBD the kernel has, and which dialect its tools speak.
//!
//! A DRBD 9 that is built for the mainline kernel calls itself 8.4.11, and names its release in the field `core:`. Older
//! drbd-utils drive it with the commands of 8.4, and newer ones with those of 9.

use std::path::Path;

use holdfast_device::DeviceError;

use super::{PACKAGE, VERSION_FILE};
use crate::host::{Host, TOOL_TIME_LIMIT};

/// The dialect of the tools' commands and of the configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Version {
    V8,
    V9,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoadedModule {
    Drbd8,
    Drbd9,
    /// DRBD 9 that calls itself 8.4.
    Drbd9As8,
}

impl LoadedModule {
    /// Returns `None` if the kernel module is not loaded. Starts no program.
    pub fn read(host: &dyn Host) -> Result<Option<LoadedModule>, DeviceError> {
        Ok(host.read_file(Path::new(VERSION_FILE))?.as_deref().map(LoadedModule::parse))
    }

    fn parse(text: &str) -> LoadedModule {
        let line = text.lines().next().unwrap_or_default();
        match (line.starts_with("version: 8."), line.contains(" core: ")) {
            (true, false) => LoadedModule::Drbd8,
            (true, true) => LoadedModule::Drbd9As8,
            (false, _) => LoadedModule::Drbd9,
        }
    }
}

/// Returns `None` if the kernel module is not loaded. The result is not cached, because an update of the tools can change it.
pub fn loaded_version(host: &dyn Host) -> Result<Option<Version>, DeviceError> {
    let Some(module) = LoadedModule::read(host)? else { return Ok(None) };
    Ok(Some(match module {
        LoadedModule::Drbd8 => Version::V8,
        LoadedModule::Drbd9 => Version::V9,
        // This command does not use netlink, so it also works while DRBD waits for its handler.
        LoadedModule::Drbd9As8 => parse_tool_version(&host.run_tool(
            "drbdadm",
            PACKAGE,
            &["--version"],
            TOOL_TIME_LIMIT,
        )?)?,
    }))
}

fn parse_tool_version(output: &str) -> Result<Version, DeviceError> {
    let code = output.lines().find_map(|line| line.strip_prefix("DRBD_KERNEL_VERSION_CODE=0x"));
    match code.and_then(|code| u32::from_str_radix(code, 16).ok()).map(|code| code >> 16) {
        Some(8) => Ok(Version::V8),
        Some(9..) => Ok(Version::V9),
        _ => Err(DeviceError(format!(
            "`drbdadm --version` does not name the version of DRBD's module. Update the package {PACKAGE}."
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drbd_9_is_recognized_under_the_number_of_8_4() {
        for (text, module) in [
            ("version: 8.4.11 (api:1/proto:86-101)\n", LoadedModule::Drbd8),
            ("version: 9.2.12 (api:2/proto:118-122)\n", LoadedModule::Drbd9),
            ("version: 8.4.11 (api:1/proto:86-122) core: 9.3.4\n", LoadedModule::Drbd9As8),
        ] {
            assert_eq!(LoadedModule::parse(text), module);
        }
    }

    #[test]
    fn the_tools_name_their_dialect() {
        let parse = |code| parse_tool_version(&format!("A=1\nDRBD_KERNEL_VERSION_CODE={code}\n"));
        assert_eq!(parse("0x08040b"), Ok(Version::V8));
        assert_eq!(parse("0x090304"), Ok(Version::V9));
        parse("0x000000").unwrap_err();
    }
}
