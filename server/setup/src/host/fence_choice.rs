//! The fence of a new cluster: its options, the proposal for the storage, and its section of the configuration.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use holdfast_cluster::peer_address::PeerHost;
use holdfast_host::config::quoted;
use holdfast_terminal::confirmation::ask;
use serde::{Deserialize, Serialize};

use super::storage::StorageKind;

const WATCHDOG_DEVICE: &str = "/dev/watchdog0";
const FENCE_OPTIONS: &str =
    "--fence-agent, --fence-watchdog, --fence-command or --no-fence. See docs/fencing.md";

#[derive(Args, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[command(next_help_heading = "Fence")]
pub struct FenceOptions {
    /// Move the volume between two hosts on this DRBD resource, which is its own fence
    #[arg(long, value_name = "RESOURCE", group = "fence")]
    drbd: Option<String>,
    /// Move the volume between the hosts on this disk, whose persistent reservations are the fence
    #[arg(long, value_name = "DEVICE", group = "fence")]
    shared_disk: Option<String>,
    /// Evict lost nodes from this CephFS file system [default for a volume on CephFS]
    #[arg(long, value_name = "FILE_SYSTEM", group = "fence")]
    fence_cephfs: Option<String>,
    /// Turn lost hosts off with this agent of Pacemaker, such as fence_redfish
    #[arg(long, value_name = "NAME", group = "fence")]
    fence_agent: Option<String>,
    /// A parameter of the agent. With @HOST, it applies to the host with that address or name. Can be given several times
    #[arg(long, value_name = "KEY[@HOST]=VALUE", requires = "fence_agent", value_parser = parse_agent_setting)]
    agent_parameter: Vec<AgentSetting>,
    /// A parameter of the agent whose value is in a file, which every host must have
    #[arg(long, value_name = "KEY[@HOST]=FILE", requires = "fence_agent", value_parser = parse_agent_setting)]
    agent_secret: Vec<AgentSetting>,
    /// Let a lost host reset itself with this watchdog device
    #[arg(long, value_name = "DEVICE", group = "fence")]
    fence_watchdog: Option<String>,
    /// Cut lost hosts off with this program, which every host must have
    #[arg(long, value_name = "PROGRAM", group = "fence")]
    fence_command: Option<String>,
    /// Use no fence. The open files of a lost host then stay locked until it returns
    #[arg(long, group = "fence")]
    no_fence: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AgentSetting {
    key: String,
    /// None: all hosts.
    host: Option<PeerHost>,
    value: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FenceChoice {
    Drbd(String),
    SharedDisk(String),
    CephFs(String),
    Agent {
        name: String,
        parameters: Vec<AgentSetting>,
        secrets: Vec<AgentSetting>,
        hosts: Vec<PeerHost>,
    },
    Watchdog(String),
    Command(String),
    None,
}

fn parse_agent_setting(text: &str) -> anyhow::Result<AgentSetting> {
    let (name, value) = text.split_once('=').context("write KEY=VALUE, or KEY@HOST=VALUE")?;
    let (key, host) = match name.split_once('@') {
        Some((key, host)) => {
            (key, Some(host.parse().context("an IP address or DNS name must follow the @")?))
        }
        None => (name, None),
    };
    Ok(AgentSetting { key: key.to_owned(), host, value: value.to_owned() })
}

impl FenceOptions {
    /// The device of a moving volume, if the options name one.
    pub fn device(&self) -> Option<FenceChoice> {
        self.drbd
            .clone()
            .map(FenceChoice::Drbd)
            .or(self.shared_disk.clone().map(FenceChoice::SharedDisk))
    }

    /// The fence that the options name, or that the storage has built in, or else that the administrator enters. `hosts` are
    /// those of the nodes with storage.
    pub fn choose(
        &self,
        storage: &StorageKind,
        hosts: Vec<PeerHost>,
    ) -> anyhow::Result<FenceChoice> {
        if let Some(name) = &self.fence_agent {
            return self.agent(name, hosts);
        }
        let named = (self.fence_cephfs.clone().map(FenceChoice::CephFs))
            .or(self.fence_watchdog.clone().map(FenceChoice::Watchdog))
            .or(self.fence_command.clone().map(FenceChoice::Command))
            .or(self.no_fence.then_some(FenceChoice::None));
        match (named, storage) {
            (Some(fence), _) => Ok(fence),
            (None, StorageKind::CephFs { file_system: Some(name) }) => {
                Ok(FenceChoice::CephFs(name.clone()))
            }
            (None, StorageKind::CephFs { file_system: None }) => {
                let question = "Name of the CephFS file system, as `ceph fs ls` shows it";
                let name = ask(question, None, |name| Ok(name.to_owned()))?.context(
                    "the mount does not name its CephFS file system: pass --fence-cephfs",
                )?;
                Ok(FenceChoice::CephFs(name))
            }
            (None, _) => ask_for_fence(storage),
        }
    }

    fn agent(&self, name: &str, hosts: Vec<PeerHost>) -> anyhow::Result<FenceChoice> {
        let mut named_hosts =
            self.agent_parameter.iter().chain(&self.agent_secret).flat_map(|it| &it.host);
        if let Some(unknown) = named_hosts.find(|host| !hosts.contains(host)) {
            bail!(
                "a parameter of the agent is for {unknown}, which is not among the hosts with storage: {}",
                hosts.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
            );
        }
        Ok(FenceChoice::Agent {
            name: name.to_owned(),
            parameters: self.agent_parameter.clone(),
            secrets: self.agent_secret.clone(),
            hosts,
        })
    }
}

fn ask_for_fence(storage: &StorageKind) -> anyhow::Result<FenceChoice> {
    let proposal = Some(WATCHDOG_DEVICE).filter(|device| Path::new(device).exists());
    let question = format!(
        "A fence keeps a lost host from writing, and {storage} has none built in. For a power switch, run this again \
         with --fence-agent.\nPath of a watchdog device or a fence command, or \"none\""
    );
    let parse = |answer: &str| match answer {
        "none" => Ok(FenceChoice::None),
        _ if !answer.starts_with('/') || !Path::new(answer).exists() => {
            bail!("write the whole path of a device or program of this host, or \"none\"")
        }
        _ if answer.starts_with("/dev/watchdog") => Ok(FenceChoice::Watchdog(answer.to_owned())),
        _ if answer.starts_with("/dev/") => {
            bail!(
                "that is no watchdog. For a DRBD resource or a disk, pass --drbd or --shared-disk"
            )
        }
        _ => Ok(FenceChoice::Command(answer.to_owned())),
    };
    let answer = ask(&question, proposal, parse)?;
    answer.ok_or_else(|| anyhow!("{storage} has no built-in fence: pass {FENCE_OPTIONS}"))
}

impl FenceChoice {
    /// True if one host mounts the volume at a time.
    pub fn is_device(&self) -> bool {
        matches!(self, FenceChoice::Drbd(_) | FenceChoice::SharedDisk(_))
    }

    /// Must follow the section of the volume.
    pub fn to_toml(&self) -> String {
        match self {
            FenceChoice::Drbd(resource) => {
                format!("\n[volume.device]\ntype = \"drbd\"\nresource = {}\n", quoted(resource))
            }
            FenceChoice::SharedDisk(path) => {
                format!("\n[volume.device]\ntype = \"reservation\"\npath = {}\n", quoted(path))
            }
            FenceChoice::CephFs(name) => {
                format!("\n[fence.cephfs]\nfile_system = {}\n", quoted(name))
            }
            FenceChoice::Agent { name, parameters, secrets, hosts } => {
                let settings = |host| {
                    inline_table("parameters", parameters, host)
                        + &inline_table("secret_files", secrets, host)
                };
                let mut text =
                    format!("\n[fence.agent]\nname = {}\n{}", quoted(name), settings(None));
                for host in hosts {
                    text += &format!(
                        "\n[[fence.agent.host]]\naddress = \"{host}\"\n{}",
                        settings(Some(host))
                    );
                }
                text
            }
            FenceChoice::Watchdog(device) => {
                format!("\n[fence.watchdog]\ndevice = {}\n", quoted(device))
            }
            FenceChoice::Command(program) => {
                format!("\n[fence]\ncommand = [{}]\n", quoted(program))
            }
            FenceChoice::None => String::new(),
        }
    }
}

/// A line with those of `settings` that apply to exactly `host`. Empty if there are none.
fn inline_table(name: &str, settings: &[AgentSetting], host: Option<&PeerHost>) -> String {
    let own = settings.iter().filter(|setting| setting.host.as_ref() == host);
    let table: BTreeMap<&str, &str> = own.map(|it| (it.key.as_str(), it.value.as_str())).collect();
    if table.is_empty() {
        return String::new();
    }
    format!("{name} = {}\n", toml::Value::from(table))
}

impl fmt::Display for FenceChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FenceChoice::Drbd(resource) => write!(f, "built in: the DRBD resource {resource}"),
            FenceChoice::SharedDisk(path) => write!(f, "built in: a reservation of {path}"),
            FenceChoice::CephFs(name) => {
                write!(f, "built in: evicts lost nodes from the CephFS \"{name}\"")
            }
            FenceChoice::Agent { name, .. } => write!(f, "the agent {name} turns lost hosts off"),
            FenceChoice::Watchdog(device) => write!(f, "lost hosts reset themselves by {device}"),
            FenceChoice::Command(program) => write!(f, "the command {program}"),
            FenceChoice::None => {
                write!(f, "NONE: the open files of a lost host stay locked until it returns")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_host::config::FenceMethod;

    use super::super::plan::tests::{example_plan, parsed_configuration};
    use super::*;

    fn hosts() -> Vec<PeerHost> {
        ["192.0.2.1", "192.0.2.2"].map(|host| host.parse().unwrap()).into()
    }

    fn agent_options(parameters: &[&str]) -> FenceOptions {
        FenceOptions {
            // The configuration is parsed, which demands an installed program. None is run.
            fence_agent: Some("/bin/true".to_owned()),
            agent_parameter: parameters.iter().map(|it| parse_agent_setting(it).unwrap()).collect(),
            agent_secret: vec![parse_agent_setting("password=/etc/holdfast/secret").unwrap()],
            ..FenceOptions::default()
        }
    }

    #[test]
    fn an_agent_gets_the_parameters_of_each_host() {
        let options = agent_options(&["username=a=b", "ip@192.0.2.1=bmc1", "ip@192.0.2.2=bmc2"]);
        let plan = example_plan(
            options.choose(&StorageKind::Network("nfs4".to_owned()), hosts()).unwrap(),
        );
        let config = parsed_configuration(&plan, &plan.first_host);
        assert!(matches!(config.fence.method, Some(FenceMethod::Agent(_))));
        let text = plan.fence.to_toml();
        assert!(text.contains("parameters = { username = \"a=b\" }"), "{text}");
        assert!(text.contains("\"192.0.2.2\"\nparameters = { ip = \"bmc2\" }"), "{text}");
    }

    #[test]
    fn a_parameter_for_an_unknown_host_is_refused() {
        let refused = agent_options(&["ip@192.0.2.9=bmc9"]).agent("fence_redfish", hosts());
        assert!(refused.unwrap_err().to_string().contains("192.0.2.9"));
    }

    #[test]
    fn an_option_overrides_the_fence_of_the_storage() {
        let cephfs = StorageKind::CephFs { file_system: Some("files".to_owned()) };
        let built_in = FenceOptions::default().choose(&cephfs, hosts()).unwrap();
        assert_eq!(built_in, FenceChoice::CephFs("files".to_owned()));
        let options =
            FenceOptions { fence_watchdog: Some(WATCHDOG_DEVICE.to_owned()), ..Default::default() };
        let plan = example_plan(options.choose(&cephfs, hosts()).unwrap());
        assert!(parsed_configuration(&plan, &plan.first_host).fence.watchdog.is_some());
    }
}
