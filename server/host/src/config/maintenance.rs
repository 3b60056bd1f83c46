//! The section `[maintenance]`: who is notified of problems, and how often volumes are scrubbed.

use std::path::PathBuf;
use std::time::Duration;

use holdfast_system::program::ExternalCommand;

use super::problem::{InvalidSetting, invalid_setting};
use super::quoted;
use super::reader::ConfigSection;
use crate::config::external_command;

const COMMAND_KEY: &str = "notify_command";
/// RFC 5321, section 4.5.3.1.3.
const ADDRESS_LENGTH_MAX: usize = 254;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MaintenanceSettings {
    /// The recipients of notifications.
    pub mail: Vec<String>,
    pub notify_command: Option<ExternalCommand>,
    /// How long a problem must have lasted, or have been gone, before a notification says so.
    pub notify_after: Duration,
    /// 0: no scheduled scrubs.
    pub scrub_days: u64,
}

impl Default for MaintenanceSettings {
    fn default() -> MaintenanceSettings {
        MaintenanceSettings {
            mail: Vec::new(),
            notify_command: None,
            notify_after: Duration::from_secs(30),
            scrub_days: 30,
        }
    }
}

impl MaintenanceSettings {
    /// How long `sendmail` and the command may take.
    pub const DELIVERY_TIMEOUT: Duration = Duration::from_secs(45);

    pub fn notifies(&self) -> bool {
        !self.mail.is_empty() || self.notify_command.is_some()
    }

    pub(super) fn read(section: &ConfigSection<'_>) -> MaintenanceSettings {
        let defaults = MaintenanceSettings::default();
        let mail = section.optional("mail", |value| {
            let addresses = value.strings().or_else(|_| value.text().map(|one| vec![one]))?;
            addresses.iter().map(|address| parse_mail_address(address)).collect()
        });
        let notify_command = section.optional(COMMAND_KEY, |value| command(value.strings()?));
        let notify_after = section.optional("notify_after_seconds", |value| value.number(3..=3600));
        let scrub_days = section.optional("scrub_days", |value| value.number(0..=366));
        section.reject_unknown_keys();
        MaintenanceSettings {
            mail: mail.unwrap_or_default(),
            notify_command,
            notify_after: notify_after.map_or(defaults.notify_after, Duration::from_secs),
            scrub_days: scrub_days.unwrap_or(defaults.scrub_days),
        }
    }

    /// The section with the settings that differ from the defaults. Empty if none does.
    pub fn to_toml(&self) -> String {
        let defaults = MaintenanceSettings::default();
        let mut text = String::new();
        if !self.mail.is_empty() {
            let addresses: Vec<String> = self.mail.iter().map(|it| quoted(it)).collect();
            text += &format!("mail = [{}]\n", addresses.join(", "));
        }
        text.extend(
            self.notify_command
                .as_ref()
                .map(|command| external_command::to_toml(command, COMMAND_KEY)),
        );
        if self.notify_after != defaults.notify_after {
            text += &format!("notify_after_seconds = {}\n", self.notify_after.as_secs());
        }
        if self.scrub_days != defaults.scrub_days {
            text += &format!("scrub_days = {}\n", self.scrub_days);
        }
        if text.is_empty() { text } else { format!("\n[maintenance]\n{text}") }
    }
}

/// Accepts only what is safe both as an argument of `sendmail` and in a header.
pub fn parse_mail_address(text: &str) -> Result<String, InvalidSetting> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "@.+-_=".contains(c);
    let is_valid = (1..=ADDRESS_LENGTH_MAX).contains(&text.len())
        && !text.starts_with('-')
        && text.chars().all(is_allowed);
    if !is_valid {
        return Err(invalid_setting!(
            "{text:?} is not a mail address such as \"admin@example.org\" or \"root\""
        ));
    }
    Ok(text.to_owned())
}

/// The program is checked only when it runs: its absence must not keep the node from starting.
fn command(mut words: Vec<String>) -> Result<ExternalCommand, InvalidSetting> {
    if !words.first().is_some_and(|program| program.starts_with('/')) {
        return Err(invalid_setting!(
            "name a program by its absolute path, and its arguments: [\"/usr/local/sbin/notify\", \"now\"]"
        ));
    }
    let program = PathBuf::from(words.remove(0));
    Ok(ExternalCommand {
        program,
        arguments: words,
        timeout: MaintenanceSettings::DELIVERY_TIMEOUT,
    })
}

#[cfg(test)]
mod tests {
    use super::super::reader::ConfigDocument;
    use super::*;

    fn read(text: &str) -> Result<MaintenanceSettings, usize> {
        let document = ConfigDocument::parse(text).unwrap();
        let settings = MaintenanceSettings::read(&document.root().section("maintenance"));
        match document.into_problems().len() {
            0 => Ok(settings),
            problems => Err(problems),
        }
    }

    #[test]
    fn the_settings_are_written_as_they_are_read() {
        let text = "\n[maintenance]\nmail = [\"root\", \"a+b@example.org\"]\nnotify_command = [\"/absent\", \"x\"]\n\
                    notify_after_seconds = 5\nscrub_days = 0\n";
        assert_eq!(read(text).unwrap().to_toml(), text);
        assert_eq!(read("").unwrap().to_toml(), "");
        assert_eq!(read("[maintenance]\nmail = \"root\"").unwrap().mail, ["root"]);
    }

    #[test]
    fn options_headers_pipes_and_files_are_no_addresses() {
        for text in ["", "-C/tmp/x", "a@b\nBcc: c", "a, b", "|/bin/sh", "/etc/passwd"] {
            assert!(parse_mail_address(text).is_err(), "{text}");
        }
        assert_eq!(read("[maintenance]\nmail = [\"a b\"]\nnotify_command = [\"notify\"]"), Err(2));
    }
}
