//! The section `[fence.watchdog]`: a device that resets this host when its node has lost its lease.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use crate::config::problem::invalid_setting;
use crate::config::quoted;
use crate::config::reader::ConfigSection;

/// Long enough for an election after a short outage of the network.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
const TIMEOUT_SECONDS: RangeInclusive<u64> = 3..=120;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchdogSettings {
    pub device: PathBuf,
    /// How long after the last feeding the device resets the host. Whole seconds.
    pub timeout: Duration,
}

impl WatchdogSettings {
    /// Reads the section `watchdog` below `fence`. `None` if it is missing, or wrong, which is recorded.
    pub(super) fn read(fence: &ConfigSection<'_>) -> Option<WatchdogSettings> {
        let section = fence.section("watchdog");
        if fence.is_absent("watchdog") {
            return None;
        }
        let device = section.required("device", |value| {
            let device = PathBuf::from(value.text()?);
            match device.is_absolute() {
                true => Ok(device),
                false => {
                    Err(invalid_setting!("write an absolute path, such as \"/dev/watchdog0\""))
                }
            }
        });
        let seconds = section.optional("timeout_seconds", |value| value.number(TIMEOUT_SECONDS));
        section.reject_unknown_keys();
        let timeout = seconds.map_or(TIMEOUT_DEFAULT, Duration::from_secs);
        Some(WatchdogSettings { device: device?, timeout })
    }

    pub fn timeout_seconds(&self) -> u32 {
        u32::try_from(self.timeout.as_secs()).unwrap_or(u32::MAX)
    }

    pub(super) fn to_toml(&self) -> String {
        let device = quoted(&self.device.to_string_lossy());
        format!(
            "[fence.watchdog]\ndevice = {device}\ntimeout_seconds = {}\n",
            self.timeout_seconds()
        )
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use holdfast_proto::types::VolumeId;

    use super::*;
    use crate::config::NodeConfig;
    use crate::config::tests::{VALID_CONFIG, problems};

    const WATCHDOG: &str = "[fence.watchdog]\ndevice = \"/nowhere/watchdog\"\n";

    #[test]
    fn a_watchdog_stands_alone_or_beside_a_method() {
        for method in ["", "command = [\"/bin/true\"]\n"] {
            let parse = |text: &str| NodeConfig::parse(Path::new("/etc/n.toml"), text).unwrap();
            let config =
                parse(&format!("{VALID_CONFIG}[fence]\n{method}use = \"command\"\n{WATCHDOG}"));
            assert_eq!(config.fence.watchdog.as_ref().unwrap().timeout, TIMEOUT_DEFAULT);
            assert!(config.fence.requires_command_proof(VolumeId(1)));
            assert_eq!(parse(&config.to_toml()), config);
        }
    }

    #[test]
    fn wrong_watchdog_settings_are_reported() {
        for (settings, expected) in [
            ("[fence.watchdog]\n".to_owned(), "fence.watchdog.device: this setting is required"),
            (WATCHDOG.replace("/nowhere/", ""), "absolute path"),
            (format!("{WATCHDOG}timeout_seconds = 2\n"), "3 to 120"),
            (
                WATCHDOG.replace("[fence", "[volume.fence"),
                "volume.fence.watchdog: there is no such",
            ),
        ] {
            let found = problems(&format!("{VALID_CONFIG}{settings}")).join("\n");
            assert!(found.contains(expected), "{settings}: {found}");
        }
    }
}
