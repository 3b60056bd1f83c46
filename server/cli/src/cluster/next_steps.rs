//! The commands that `holdfast cluster init` and `cluster recover` print, as docs/setup.md has them.

use std::path::Path;

use holdfast_host::cluster_identity::DEFAULT_NAME;
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::DataDirectory;
use holdfast_proto::types::Guid;
use holdfast_terminal::node_account::NodeAccount;
use holdfast_terminal::node_selector::DEFAULT_CONFIG_FILE;

/// Where the package or an administrator installs the unit.
const UNIT_FILES: [&str; 2] =
    ["/etc/systemd/system/holdfast.service", "/usr/lib/systemd/system/holdfast.service"];

pub fn is_unit_installed() -> bool {
    UNIT_FILES.iter().any(|unit| Path::new(unit).exists())
}

/// The command that starts the node whose configuration is in `file`.
pub fn start_command(file: &Path, config: &NodeConfig) -> String {
    if is_unit_installed() && file == Path::new(DEFAULT_CONFIG_FILE) {
        return "systemctl enable --now --no-block holdfast".to_owned();
    }
    let serve = format!("holdfast serve --config {}", file.display());
    let account = NodeAccount::of(&DataDirectory::at(&config.data_directory));
    match account.is_below_this_process() {
        true => format!("{serve}    # as user {account}"),
        false => serve,
    }
}

/// How the other nodes of a new cluster get their data directories, as lines with their ends.
pub fn peer_steps(config: &NodeConfig, id: Guid, name: &str, authority: Option<&Path>) -> String {
    let name = if name == DEFAULT_NAME { String::new() } else { format!(" --name {name}") };
    let others = || config.peers.iter().filter(|(node, _)| **node != config.id);
    let shares_host =
        others().all(|(_, peer)| peer.is_loopback() || peer.host() == config.peer_listen.host());
    let argument = match authority.map(Path::display) {
        None => format!("--cluster-id {id}"),
        Some(authority) if shares_host => format!("--authority {authority}"),
        // Another host does not have the CA, so --authority would create a second one there, and a second cluster.
        Some(authority) => {
            let token = |(node, _): (&holdfast_proto::types::NodeId, _)| {
                format!(
                    "  holdfast cluster certificates token --authority {authority} --node {}\n",
                    node.0
                )
            };
            return format!(
                "Then make a token for each other node:\n{}On the host of that node, enter it, and start the node:\n  \
                 holdfast cluster init --token{name}\n",
                others().map(token).collect::<String>()
            );
        }
    };
    format!(
        "For each of the others, with its own configuration file:\n  holdfast cluster init --config FILE {argument}{name}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(peer: &str, name: &str, authority: Option<&str>) -> String {
        let text = format!(
            "[node]\nid = 1\nfolder = \"n\"\n[cluster]\nlisten = \"192.0.2.1:1\"\ncertificates = \"c\"\n\
             [[cluster.peer]]\nid = 1\naddress = \"192.0.2.1:1\"\n[[cluster.peer]]\nid = 2\naddress = \"{peer}\"\n\
             [[volume]]\nid = 1\npath = \"v\"\n"
        );
        let config = NodeConfig::parse(Path::new("/etc/n.toml"), &text).unwrap();
        peer_steps(&config, Guid([7; 16]), name, authority.map(Path::new))
    }

    #[test]
    fn other_hosts_get_the_commands_of_the_manual() {
        let manual = include_str!("../../../../docs/setup.md");
        let steps = steps("192.0.2.2:1", DEFAULT_NAME, Some("/root/authority"));
        let commands: Vec<&str> =
            steps.lines().filter_map(|line| line.strip_prefix("  ")).collect();
        assert_eq!(commands.len(), 2, "{steps}");
        assert!(commands.iter().all(|command| manual.contains(&format!("\n{command}"))), "{steps}");
    }

    #[test]
    fn the_command_for_other_nodes_repeats_the_cluster_name() {
        let by_id = format!("--cluster-id {} --name FILES\n", Guid([7; 16]));
        assert!(steps("192.0.2.1:2", "FILES", None).ends_with(&by_id));
        assert!(
            steps("192.0.2.1:2", "FILES", Some("/a")).ends_with("--authority /a --name FILES\n")
        );
        assert!(steps("192.0.2.2:1", "FILES", Some("/a")).ends_with("--token --name FILES\n"));
    }
}
