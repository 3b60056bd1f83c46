//! The section `[fence.agent]`: a fence agent of Pacemaker, and its parameters for each host.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_cluster::peer_address::PeerHost;
use holdfast_system::program::ExternalCommand;

use crate::config::external_command::check_program;
use crate::config::problem::{InvalidSetting, invalid_setting};
use crate::config::quoted;
use crate::config::reader::{ConfigSection, ConfigValue};

/// Where distributions install the agents.
const AGENT_DIRECTORY: &str = "/usr/sbin";
/// Parameters whose names end like this are secrets.
const SECRET_SUFFIXES: [&str; 8] = [
    "password",
    "passwd",
    "secret",
    "secret_key",
    "token",
    "apikey",
    "hexadecimal_kg",
    "community",
];

/// An agent that switches the power of hosts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FenceAgent {
    /// Has no arguments. Its timeout applies to each action.
    pub command: ExternalCommand,
    /// A fenced host is turned on again.
    pub power_on: bool,
    /// The parameters for each host, including those that all hosts share. The key is the address or name by which
    /// nodes reach the host, because a replaced node has a new number.
    pub hosts: BTreeMap<PeerHost, AgentParameters>,
}

/// The parameters of an agent for one host. No name is in both maps.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AgentParameters {
    pub values: BTreeMap<String, String>,
    /// Parameters whose value is the first line of a file.
    pub secret_files: BTreeMap<String, PathBuf>,
}

impl FenceAgent {
    pub(super) fn read(section: &ConfigSection<'_>, timeout: Duration) -> Option<FenceAgent> {
        let program = section.required("name", |value| agent_path(&value.text()?));
        let power_on = section.optional("power_on", ConfigValue::flag).unwrap_or(true);
        let common = AgentParameters::default().overridden_by(section);
        let host_sections = section.sections("host");
        if host_sections.is_empty() {
            section.reject(
                "host",
                "the agent needs parameters for each host: add [[fence.agent.host]] with address \
                 and parameters",
            );
        }
        let mut hosts = BTreeMap::new();
        for host in host_sections {
            let parameters = common.clone().overridden_by(&host);
            if let Some(address) = host.required("address", host_address) {
                if hosts.contains_key(&address) {
                    host.reject("address", "an earlier entry has this address, too");
                }
                hosts.insert(address, parameters);
            }
            host.reject_unknown_keys();
        }
        section.reject_unknown_keys();
        let command = ExternalCommand { program: program?, arguments: Vec::new(), timeout };
        Some(FenceAgent { command, power_on, hosts })
    }

    /// The section `agent` below the section `table`.
    pub(super) fn to_toml(&self, table: &str) -> String {
        let name = quoted(&self.command.program.to_string_lossy());
        let mut text = format!("[{table}.agent]\nname = {name}\npower_on = {}\n", self.power_on);
        for (address, parameters) in &self.hosts {
            let values = parameters.values.iter().map(|(name, value)| (name, value.clone()));
            let files = parameters.secret_files.iter();
            let files = files.map(|(name, path)| (name, path.to_string_lossy().into_owned()));
            text += &format!(
                "[[{table}.agent.host]]\naddress = \"{address}\"\nparameters = {}\nsecret_files = {}\n",
                inline_table(values),
                inline_table(files)
            );
        }
        text
    }
}

impl AgentParameters {
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.values.keys().chain(self.secret_files.keys()).map(String::as_str)
    }

    /// Adds the settings `parameters` and `secret_files` of a section.
    fn overridden_by(mut self, section: &ConfigSection<'_>) -> AgentParameters {
        let values = section.optional("parameters", |table| read_table(table, plain_value));
        for (name, value) in values.unwrap_or_default() {
            self.secret_files.remove(&name);
            self.values.insert(name, value);
        }
        let files = section.optional("secret_files", |table| read_table(table, secret_file));
        for (name, path) in files.unwrap_or_default() {
            self.values.remove(&name);
            self.secret_files.insert(name, path);
        }
        self
    }
}

fn agent_path(name: &str) -> Result<PathBuf, InvalidSetting> {
    if name.contains('/') {
        return check_program(Path::new(name)).map(|()| PathBuf::from(name));
    }
    if !name.starts_with("fence_") {
        return Err(invalid_setting!(
            "\"{name}\" is neither the name of an agent, such as \"fence_ipmilan\", nor a path"
        ));
    }
    let program = Path::new(AGENT_DIRECTORY).join(name);
    if !program.exists() {
        return Err(invalid_setting!(
            "there is no agent \"{name}\" in {AGENT_DIRECTORY}; correct the name, or install the \
             package fence-agents"
        ));
    }
    check_program(&program).map(|()| program)
}

fn host_address(value: &ConfigValue<'_>) -> Result<PeerHost, InvalidSetting> {
    let text = value.text()?;
    text.parse().map_err(|_| {
        invalid_setting!(
            "\"{text}\" is not an IP address or DNS name; write that of the host's cluster.listen \
             without the port, such as \"192.0.2.1\""
        )
    })
}

fn read_table<T>(
    table: &ConfigValue<'_>,
    read: fn(&str, &ConfigValue<'_>) -> Result<T, InvalidSetting>,
) -> Result<Vec<(String, T)>, InvalidSetting> {
    let read_entry = |(name, value): (&str, ConfigValue<'_>)| {
        let value = check_name(name).and_then(|()| read(name, &value));
        Ok((
            name.to_owned(),
            value.map_err(|reason| invalid_setting!("{}: {reason}", quoted(name)))?,
        ))
    };
    table.entries()?.into_iter().map(read_entry).collect()
}

/// Refuses names that are not one word, and parameters that would undermine the proof or reveal a secret.
fn check_name(name: &str) -> Result<(), InvalidSetting> {
    let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let reason = match name {
        _ if name.is_empty() || !is_word => "a name has only letters, digits and underscores",
        "action" | "option" => "Holdfast chooses the action; leave it out",
        "help" | "version" => "the agent would succeed without doing anything; leave it out",
        "missing_as_off" => "a host that the agent cannot find may still write; leave it out",
        "network_fencing" => {
            "the host would keep running, and write when it is let in again; leave it out"
        }
        "verbose" | "verbose_level" | "debug" | "debug_file" => {
            "the agent would log its secrets; leave it out, and run the agent by hand to debug it"
        }
        _ => return Ok(()),
    };
    Err(invalid_setting!("{reason}"))
}

fn plain_value(name: &str, value: &ConfigValue<'_>) -> Result<String, InvalidSetting> {
    if SECRET_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) {
        return Err(invalid_setting!(
            "this is a secret; save it in a file, and write secret_files = {{ {name} = \"/etc/holdfast/{name}\" }}"
        ));
    }
    let text = value.scalar()?;
    match text.contains(char::is_control) {
        true => Err(invalid_setting!("a value is one line, without control characters")),
        false => Ok(text),
    }
}

fn secret_file(_name: &str, value: &ConfigValue<'_>) -> Result<PathBuf, InvalidSetting> {
    let path = PathBuf::from(value.text()?);
    // The message leaves the value out, which may be the secret itself.
    match path.is_absolute() {
        true => Ok(path),
        false => Err(invalid_setting!("write the absolute path of the file that has the secret")),
    }
}

fn inline_table<'a>(entries: impl Iterator<Item = (&'a String, String)>) -> String {
    let entries: Vec<String> =
        entries.map(|(name, value)| format!("{name} = {}", quoted(&value))).collect();
    format!("{{ {} }}", entries.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::{VALID_CONFIG, problems};
    use crate::config::{FenceMethod, NodeConfig};

    const AGENT: &str = "[fence.agent]\nname = \"/bin/true\"\n";
    const HOST: &str = "[[fence.agent.host]]\naddress = \"192.0.2.1\"\n";

    fn parse(text: &str) -> NodeConfig {
        NodeConfig::parse(Path::new("/etc/n.toml"), text).unwrap()
    }

    #[test]
    fn parameters_of_a_host_override_the_common_ones() {
        let config = parse(&format!(
            "{VALID_CONFIG}{AGENT}parameters = {{ lanplus = true, ipport = 623, username = \"all\" }}\n\
             secret_files = {{ password = \"/all\" }}\n\
             {HOST}parameters = {{ ipport = 6_230 }}\nsecret_files = {{ username = \"/one\" }}\n"
        ));
        let Some(FenceMethod::Agent(agent)) = &config.fence.method else { panic!("{config:?}") };
        let host = &agent.hosts[&"192.0.2.1".parse::<PeerHost>().unwrap()];
        assert_eq!(host.names().collect::<Vec<_>>(), ["ipport", "lanplus", "password", "username"]);
        assert_eq!(host.values.values().collect::<Vec<_>>(), ["6230", "1"]);
        assert_eq!(host.secret_files["username"], Path::new("/one"));
        assert!(agent.power_on);
        assert_eq!(parse(&config.to_toml()), config);
    }

    #[test]
    fn wrong_agent_settings_are_reported_without_their_secrets() {
        let with = |line: &str| format!("{AGENT}{line}\n{HOST}");
        for (settings, expected) in [
            (AGENT.to_owned(), "add [[fence.agent.host]]"),
            (format!("{AGENT}{HOST}{HOST}"), "has this address, too"),
            (with("").replace("192.0.2.1", "192.0.2.1:14451"), "without the port"),
            (with("").replace("/bin/true", "fence_none"), "install the package fence-agents"),
            (with("").replace("/bin/true", "reboot"), "neither the name of an agent"),
            (with("parameters = 3"), "is not a table"),
            (with("parameters = { password = \"hunter2\" }"), "this is a secret"),
            (with("secret_files = { password = \"hunter2\" }"), "absolute path"),
            (with("parameters = { ip = \"a\\naction=on\" }"), "one line"),
            (with("parameters = { \"ip=a\" = \"b\" }"), "only letters"),
            (with("parameters = { action = \"status\" }"), "chooses the action"),
            (with("parameters = { missing_as_off = true }"), "may still write"),
            (with("parameters = { network_fencing = true }"), "would keep running"),
            (with("parameters = { verbose = true }"), "would log its secrets"),
            (format!("[fence]\ncommand = [\"/bin/true\"]\n{}", with("")), "keep one fence method"),
        ] {
            let found = problems(&format!("{VALID_CONFIG}{settings}")).join("\n");
            assert!(found.contains(expected) && !found.contains("hunter2"), "{settings}: {found}");
        }
    }
}
