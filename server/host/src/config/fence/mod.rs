//! The sections `[fence]` and `[volume.fence]`: the method by which nodes are cut off from the storage.

mod agent;
mod cephfs;
mod watchdog;

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_proto::types::VolumeId;
use holdfast_system::program::ExternalCommand;

use super::problem::invalid_setting;
use super::reader::ConfigSection;
use crate::config::external_command;
pub use agent::{AgentParameters, FenceAgent};
pub use cephfs::CephFsFenceSettings;
pub use watchdog::WatchdogSettings;

/// Timeout of one attempt to fence, if none is configured.
pub(super) const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
const TIMEOUT_SECONDS: std::ops::RangeInclusive<u64> = 1..=600;
/// The settings and subsections that select a method. A section has at most one of them.
const METHOD_KEYS: &[&str] = &["command", "agent", "cephfs"];
/// The longest rejoin delay of a node that is fenced repeatedly, if none is configured. Including the time to mount and
/// to join, the node serves again within 30 s.
const REJOIN_DELAY_DEFAULT: Duration = Duration::from_secs(20);
const REJOIN_DELAY_SECONDS: std::ops::RangeInclusive<u64> = 0..=3600;

/// What cuts a node off from the storage, or its host from power.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FenceMethod {
    Command(ExternalCommand),
    Agent(FenceAgent),
    CephFs(CephFsFenceSettings),
    /// The volume moves, and its next owner fences the old mount at the device. Implied by `[volume.device]`.
    Device,
}

impl FenceMethod {
    /// After this time an attempt is given up, and has proved nothing.
    pub fn timeout(&self) -> Duration {
        match self {
            FenceMethod::Command(command) => command.timeout,
            FenceMethod::Agent(agent) => agent.command.timeout,
            FenceMethod::CephFs(cephfs) => cephfs.timeout,
            FenceMethod::Device => Duration::ZERO,
        }
    }

    /// Reads the method that `key`, one of [`METHOD_KEYS`], selects.
    fn read(
        section: &ConfigSection<'_>,
        key: &'static str,
        timeout: Duration,
    ) -> Option<FenceMethod> {
        match key {
            "agent" => FenceAgent::read(&section.section(key), timeout).map(FenceMethod::Agent),
            "cephfs" => {
                CephFsFenceSettings::read(&section.section(key), timeout).map(FenceMethod::CephFs)
            }
            _ => external_command::read(section, key, timeout).map(FenceMethod::Command),
        }
    }

    /// The section `table` with this method. `other_settings` has the lines of other settings in it.
    fn to_toml(&self, table: &str, policy: FencePolicy, other_settings: &str) -> String {
        let common = format!(
            "timeout_seconds = {}\n{}{other_settings}",
            self.timeout().as_secs(),
            policy.to_toml()
        );
        match self {
            FenceMethod::Command(command) => {
                format!("[{table}]\n{}{common}", external_command::to_toml(command, "command"))
            }
            FenceMethod::Agent(agent) => format!("[{table}]\n{common}{}", agent.to_toml(table)),
            FenceMethod::CephFs(cephfs) => format!("[{table}]\n{common}{}", cephfs.to_toml(table)),
            FenceMethod::Device => String::new(),
        }
    }
}

/// Whether killing a node's process counts as a proof, where this host can observe the process. The setting `use`.
///
/// Wherever a method or a watchdog is configured, the setting defaults to [`FencePolicy::AlwaysUseMethod`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FencePolicy {
    /// Nodes of this host are killed. The method is used for other hosts, and if the kill produces no proof.
    #[default]
    KillLocalProcess,
    /// The method is used for every node, because the storage may still carry out writes of a process that has exited.
    AlwaysUseMethod,
}

impl FencePolicy {
    fn to_toml(self) -> &'static str {
        match self {
            FencePolicy::KillLocalProcess => "use = \"process\"\n",
            FencePolicy::AlwaysUseMethod => "use = \"command\"\n",
        }
    }
}

/// How nodes are cut off from a volume that has a fence method of its own.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeFence {
    pub method: FenceMethod,
    pub policy: FencePolicy,
}

/// Content of the section `[fence]`, and of the sections `[volume.fence]`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FenceSettings {
    /// `None`: only nodes of this host can be fenced.
    pub method: Option<FenceMethod>,
    pub policy: FencePolicy,
    /// Volumes with a fence method of their own.
    pub per_volume: BTreeMap<VolumeId, VolumeFence>,
    /// Resets this host when the node has lost its lease. Other nodes rely on it where no method produces a proof.
    pub watchdog: Option<WatchdogSettings>,
    /// The commands that restore this host's access to the storage after a fence. The key `None` stands for `[fence]`.
    pub unfence_commands: BTreeMap<Option<VolumeId>, ExternalCommand>,
    /// `None`: the default. See [`FenceSettings::max_rejoin_delay`].
    pub rejoin_delay_limit: Option<Duration>,
}

impl FenceSettings {
    /// The settings of the built-in fence, if that is the volume's method.
    pub fn cephfs(&self, volume: VolumeId) -> Option<&CephFsFenceSettings> {
        match self
            .per_volume
            .get(&volume)
            .map(|volume_fence| &volume_fence.method)
            .or(self.method.as_ref())?
        {
            FenceMethod::CephFs(cephfs) => Some(cephfs),
            FenceMethod::Command(_) | FenceMethod::Agent(_) | FenceMethod::Device => None,
        }
    }

    /// True if a method can cut other hosts off from the volume.
    pub fn has_method(&self, volume: VolumeId) -> bool {
        self.method.is_some() || self.per_volume.contains_key(&volume)
    }

    /// The command that undoes the volume's fence command for this host.
    pub fn unfence_command(&self, volume: VolumeId) -> Option<&ExternalCommand> {
        self.unfence_commands.get(&self.per_volume.contains_key(&volume).then_some(volume))
    }

    /// The longest time that a repeatedly fenced node waits before it restores its mounts.
    pub fn max_rejoin_delay(&self) -> Duration {
        self.rejoin_delay_limit.unwrap_or(REJOIN_DELAY_DEFAULT)
    }

    fn unfence_to_toml(&self, volume: Option<VolumeId>) -> String {
        let command = self.unfence_commands.get(&volume);
        command
            .map(|command| external_command::to_toml(command, "unfence_command"))
            .unwrap_or_default()
    }

    /// True if only the fence method can prove that a node has no access to the volume any more.
    pub fn requires_command_proof(&self, volume: VolumeId) -> bool {
        let policy =
            self.per_volume.get(&volume).map_or(self.policy, |volume_fence| volume_fence.policy);
        policy == FencePolicy::AlwaysUseMethod
    }

    /// Reads the section `[fence]`. Missing settings have their default.
    pub(super) fn read(section: &ConfigSection<'_>) -> Option<FenceSettings> {
        let watchdog = WatchdogSettings::read(section);
        let seconds = section
            .optional("max_rejoin_delay_seconds", |value| value.number(REJOIN_DELAY_SECONDS));
        let FenceSection { method, policy, unfence } = read_fence_section(section)?;
        if method.is_none() {
            let message = "there is no command that it could be about: add command = \
                         [\"/usr/local/sbin/cut-off\"], or leave it out";
            if !section.is_absent("timeout_seconds") {
                section.reject("timeout_seconds", message);
            }
            if policy == Some(FencePolicy::AlwaysUseMethod) && section.is_absent("watchdog") {
                section.reject("use", message);
            }
        }
        // Storage that several hosts share can carry out writes of a process that has ended.
        let policy = policy.unwrap_or(match method.is_some() || watchdog.is_some() {
            true => FencePolicy::AlwaysUseMethod,
            false => FencePolicy::KillLocalProcess,
        });
        Some(FenceSettings {
            method,
            policy,
            per_volume: BTreeMap::new(),
            watchdog,
            unfence_commands: unfence.map(|command| (None, command)).into_iter().collect(),
            rejoin_delay_limit: seconds.map(Duration::from_secs),
        })
    }

    /// Reads the section `[volume.fence]` of a volume. If `use` is missing, that of `[fence]` applies, provided that
    /// `[fence]` has a method or a watchdog.
    pub(super) fn read_volume(&mut self, volume: VolumeId, section: &ConfigSection<'_>) {
        let Some(FenceSection { method, policy, unfence }) = read_fence_section(section) else {
            return;
        };
        let Some(method) = method else {
            return section.reject(
                "command",
                "name what cuts a node off from this volume, such as \
                 [\"/usr/local/sbin/cut-off\"], or leave the section out",
            );
        };
        self.unfence_commands.extend(unfence.map(|command| (Some(volume), command)));
        let has_common_fence = self.method.is_some() || self.watchdog.is_some();
        let policy = policy.or(has_common_fence.then_some(self.policy));
        let policy = policy.unwrap_or(FencePolicy::AlwaysUseMethod);
        self.per_volume.insert(volume, VolumeFence { method, policy });
    }

    /// The section `[fence]`. Empty if there is neither a method nor a watchdog.
    pub(super) fn to_toml(&self) -> String {
        let watchdog = self.watchdog.as_ref().map(WatchdogSettings::to_toml).unwrap_or_default();
        let mut other_settings = self.unfence_to_toml(None);
        if let Some(limit) = self.rejoin_delay_limit {
            other_settings += &format!("max_rejoin_delay_seconds = {}\n", limit.as_secs());
        }
        match &self.method {
            Some(method) => {
                format!("\n{}{watchdog}", method.to_toml("fence", self.policy, &other_settings))
            }
            None if watchdog.is_empty() && other_settings.is_empty() => String::new(),
            None => format!("\n[fence]\n{}{other_settings}{watchdog}", self.policy.to_toml()),
        }
    }

    /// The section `[volume.fence]` of a volume. Empty if the volume has none.
    pub(super) fn volume_to_toml(&self, volume: VolumeId) -> String {
        let Some(volume_fence) = self.per_volume.get(&volume) else { return String::new() };
        volume_fence.method.to_toml(
            "volume.fence",
            volume_fence.policy,
            &self.unfence_to_toml(Some(volume)),
        )
    }
}

/// The settings that `[fence]` and `[volume.fence]` have in common. `None`: left out.
struct FenceSection {
    method: Option<FenceMethod>,
    policy: Option<FencePolicy>,
    unfence: Option<ExternalCommand>,
}

/// Reads one section. `None` if something is wrong, which is recorded.
fn read_fence_section(section: &ConfigSection<'_>) -> Option<FenceSection> {
    let seconds = section.optional("timeout_seconds", |value| value.number(TIMEOUT_SECONDS));
    let timeout = seconds.map_or(TIMEOUT_DEFAULT, Duration::from_secs);
    let policy = section.optional("use", |value| match value.text()?.as_str() {
        "process" => Ok(FencePolicy::KillLocalProcess),
        "command" => Ok(FencePolicy::AlwaysUseMethod),
        other => Err(invalid_setting!(
            "\"{other}\" is neither \"process\" (SIGKILL for nodes of this host, the command for \
             others) nor \"command\" (the command for every node)"
        )),
    });
    let mut selected = Vec::new();
    for key in METHOD_KEYS {
        if section.optional(key, |_| Ok(())).is_some() {
            selected.push(*key);
        }
    }
    let method = selected.first().and_then(|key| FenceMethod::read(section, key, timeout));
    for key in selected.iter().skip(1) {
        section.reject(key, &format!("\"{}\" is set, too: keep one fence method", selected[0]));
    }
    let unfence = external_command::read(section, "unfence_command", timeout);
    if unfence.is_some() && section.is_absent("command") {
        section.reject(
            "unfence_command",
            "it undoes a fence command, and this section has none: leave it out",
        );
    }
    let is_cephfs = matches!(method, Some(FenceMethod::CephFs(_)));
    if is_cephfs && policy == Some(FencePolicy::KillLocalProcess) {
        section.reject(
            "use",
            "a mount of CephFS can write after a process has ended: leave the setting out",
        );
    }
    section.reject_unknown_keys();
    let is_valid = selected.len() == usize::from(method.is_some())
        && (seconds.is_some() || section.is_absent("timeout_seconds"))
        && (policy.is_some() || section.is_absent("use"));
    let policy = if is_cephfs { Some(FencePolicy::AlwaysUseMethod) } else { policy };
    is_valid.then_some(FenceSection { method, policy, unfence })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::tests::{VALID_CONFIG, assert_refused, problems};
    use super::super::{ConfigError, NodeConfig};
    use super::*;

    fn settings(section: &str) -> Result<FenceSettings, ConfigError> {
        NodeConfig::parse(Path::new("/etc/n.toml"), &format!("{VALID_CONFIG}{section}"))
            .map(|config| config.fence)
    }

    fn command_of(method: &FenceMethod) -> &ExternalCommand {
        match method {
            FenceMethod::Command(command) => command,
            other => panic!("{other:?} is no command"),
        }
    }

    /// The line of the first setting below `[fence]`.
    const FIRST: usize = 25;

    #[track_caller]
    fn wrong(settings: &str, setting: &str, what: &str) {
        let text = format!("{VALID_CONFIG}\n[fence]\n{settings}\n");
        assert_refused(&text, &format!("{FIRST}: fence.{setting}: "));
        let found = problems(&text);
        assert!(found.iter().any(|problem| problem.contains(what)), "no \"{what}\" in {found:#?}");
    }

    #[test]
    fn a_command_is_read_and_written_back() {
        let read = settings(
            "[fence]\ncommand = [\"/bin/sh\", \"-c\", \"exit \\\"0\\\"\"]\ntimeout_seconds = 7\n\
             use = \"command\"\n",
        )
        .unwrap();
        let command = command_of(read.method.as_ref().unwrap());
        assert_eq!(command.program, Path::new("/bin/sh"));
        assert_eq!(command.arguments, ["-c", "exit \"0\""]);
        assert_eq!(command.timeout, Duration::from_secs(7));
        assert_eq!(read.policy, FencePolicy::AlwaysUseMethod);
        assert_eq!(settings(&read.to_toml()).unwrap(), read);

        assert_eq!(settings("").unwrap(), FenceSettings::default());
        let plain = settings("[fence]\ncommand = [\"/bin/true\"]\n").unwrap();
        assert_eq!(plain.method.unwrap().timeout(), TIMEOUT_DEFAULT);
    }

    #[test]
    fn the_end_of_a_process_is_a_proof_only_without_a_fence_or_on_request() {
        let command = "command = [\"/bin/true\"]\n";
        for (section, needs_fence) in [
            (String::new(), false),
            (format!("[fence]\n{command}"), true),
            (format!("[volume.fence]\n{command}"), true),
            ("[fence.watchdog]\ndevice = \"/nowhere\"\n".to_owned(), true),
            (format!("[fence]\n{command}use = \"process\"\n"), false),
            (format!("[volume.fence]\n{command}[fence]\n{command}use = \"process\"\n"), false),
        ] {
            let read = settings(&section).unwrap();
            assert_eq!(read.requires_command_proof(VolumeId(1)), needs_fence, "{section}");
        }
    }

    #[test]
    fn a_volume_may_have_its_own_fence_command() {
        let own = "[volume.fence]\ncommand = [\"/bin/true\", \"2\"]\n";
        let common = "[fence]\ncommand = [\"/bin/sh\"]\nuse = \"command\"\n";
        let text = format!("{VALID_CONFIG}{own}[[volume]]\nid = 2\npath = \"/two\"\n{common}");
        let config = NodeConfig::parse(Path::new("/etc/n.toml"), &text).unwrap();
        let [one, two] = [VolumeId(1), VolumeId(2)];
        assert_eq!(config.fence.per_volume.keys().collect::<Vec<_>>(), [&one]);
        assert_eq!(command_of(&config.fence.per_volume[&one].method).arguments, ["2"]);
        assert!(
            config.fence.requires_command_proof(one),
            "as the common one, unless it says otherwise"
        );
        let again = NodeConfig::parse(Path::new("/etc/n.toml"), &config.to_toml()).unwrap();
        assert_eq!(again, config);

        let text = text.replace("\"2\"]\n", "\"2\"]\nuse = \"process\"\n");
        let config = NodeConfig::parse(Path::new("/etc/n.toml"), &text).unwrap();
        assert!(
            !config.fence.requires_command_proof(one) && config.fence.requires_command_proof(two)
        );

        let wrong = format!("{VALID_CONFIG}[volume.fence]\nuse = \"command\"\n");
        assert_refused(
            &wrong,
            "23: volume.fence.command: name what cuts a node off from this volume",
        );
        let wrong = format!("{VALID_CONFIG}[volume.fence]\ncommand = [\"true\"]\n");
        assert_refused(&wrong, "24: volume.fence.command: ");
    }

    #[test]
    fn wrong_fence_settings_are_reported_with_a_remedy() {
        wrong("command = []", "command", "name a program");
        wrong("command = \"/bin/true\"", "command", "[\"/usr/local/sbin/cut-off\"");
        wrong("command = [\"true\"]", "command", "absolute path");
        wrong("command = [\"/nowhere/cut-off\"]", "command", "on this host");
        wrong("command = [\"/bin\"]", "command", "not a file");
        wrong("command = [\"/etc/passwd\"]", "command", "chmod 0755");
        wrong("command = [\"/bin/true\", 3]", "command", "text in quotes");
        wrong("timeout_seconds = 9", "timeout_seconds", "no command");
        wrong("use = \"command\"", "use", "no command");
        wrong("use = \"sometimes\"", "use", "neither");
        wrong("timeout_seconds = 0\ncommand = [\"/bin/true\"]", "timeout_seconds", "1 to 600");
        wrong("comand = [\"/bin/true\"]", "comand", "did you mean \"command\"?");
    }
}
