//! `holdfast config`: checks a configuration file before a node depends on it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{anyhow, bail};
use clap::Subcommand;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::certificates::CertificateDirectory;
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::DataDirectory;
use holdfast_host::fence::{FenceContext, NodeFencer, missing};
use holdfast_host::own_address::{self, is_address_of_this_host};
use holdfast_smb::transport::quic::QuicService;
use holdfast_terminal::node_account::{FULL_DIRECTORY_ACCESS, NodeAccount, is_denied};
use holdfast_terminal::node_selector::{ConfigFileArgument, DEFAULT_CONFIG_FILE, print_success};
use holdfast_terminal::{CommandResult, block_on};
use rustix::fs::Access;

/// Commands for configuration files.
#[derive(Subcommand)]
pub enum ConfigCommand {
    /// Check a configuration file. Prints line, setting and remedy of every problem
    #[command(
        after_help = "`holdfast config check --help` shows a complete configuration file.",
        after_long_help = EXAMPLE_CONFIG
    )]
    Check {
        /// Configuration file
        #[arg(value_name = "FILE", conflicts_with = "config")]
        file: Option<PathBuf>,
        #[command(flatten)]
        config: ConfigFileArgument,
    },
}

pub const EXAMPLE_CONFIG: &str = r#"A configuration file:

  [node]
  id = 1                           # 1 or higher; each node has its own
  name = "node1"                   # for people; default: "node" and the id
  folder = "/var/lib/holdfast"     # data directory: log, snapshots, locks

  [smb]                            # optional
  listen = ["192.0.2.1:445"]       # for clients; default: 0.0.0.0:445
  public_addresses = []            # what clients use instead, behind NAT or a
                                   # published port, such as "203.0.113.7". The
                                   # node then offers no multichannel
  proxies = []                     # addresses from which proxies connect. Their
                                   # clients get no multichannel
  handover = true                  # at a planned stop, connections move with their
                                   # floating address. false: clients reconnect

  [quic]                           # optional: SMB over QUIC; see docs/quic.md
  listen = ["192.0.2.1:443"]       # UDP; default: 0.0.0.0:443
  certificate = "quic.crt"         # PEM files, for the name that clients use;
  key = "quic.key"                 # read again when they change
  reset_key = "quic-reset.key"     # a secret, the same on all nodes, with which
                                   # they reset the connections of a lost node
  named_pipes = false              # default: no list of shares and no remote
                                   # administration over QUIC

  [cluster]
  listen = "192.0.2.1:14451"       # for the other nodes. With certificates, a
                                   # DNS name can stand for the IP address
  certificates = "/etc/holdfast/certificates"
                                   # needed unless all nodes use loopback; see
                                   # `holdfast cluster certificates --help`
  delegation = true                # default: the node decides without the log
                                   # in directories that only its clients use;
                                   # see docs/guarantees.md

  [[cluster.peer]]                 # one entry for each node with which the
  id = 1                           # cluster is bootstrapped, this one too
  address = "192.0.2.1:14451"      # that node's cluster.listen
  role = "storage"                 # default. An "arbiter" only votes and keeps
                                   # the log, without [smb] and [[volume]]

  [[volume]]                       # the shared storage on this host
  id = 1
  path = "/srv/holdfast"
  snapshots = ".snapshots/%Y-%m-%dT%H%M%SZ"
                                   # optional: snapshots of the volume on the
                                   # same mount, with their time (UTC) and * for
                                   # any label. Clients see them as previous
                                   # versions. The first directory is hidden;
                                   # keep nothing else in it
  snapshot_command = ["/usr/local/sbin/snapshot"]
                                   # optional: creates and deletes snapshots on
                                   # storage other than CephFS and btrfs

  [volume.device]                  # optional: one host mounts the volume at a
  type = "drbd"                    # time, and needs no other fence; see
  resource = "r0"                  # docs/moving-volumes.md. Other types:
  mount_options = "noatime"        # "reservation" with path, and "commands"
                                   # with fence, attach, detach and path

  [[volume]]
  id = 2
  path = "/srv/zfs"

  [volume.device]                  # see docs/other-devices.md
  type = "commands"
  fence = ["/usr/local/sbin/volume", "fence"]
  attach = ["/usr/local/sbin/volume", "attach"]
  mount = ["/usr/local/sbin/volume", "mount"]
  detach = ["/usr/local/sbin/volume", "detach"]
  check = ["/usr/local/sbin/volume", "check"]

  [[volume]]
  id = 3
  path = "/srv/nfs"

  [volume.fence]                   # optional: used for this volume instead of
  command = ["/usr/local/sbin/cut-off-nfs"]      # [fence]; same settings

  [fence]                          # needed if the nodes are on several hosts
  command = ["/usr/local/sbin/cut-off", "now"]   # absolute path; no shell
  timeout_seconds = 30             # 1 to 600; then the command is killed
  use = "command"                  # default: also for a process that has ended,
                                   # whose writes the storage may still carry
                                   # out. "process": its end is a proof; unsafe
                                   # on NFS, FUSE and cluster file systems
  unfence_command = ["/usr/local/sbin/let-in"]   # optional: undoes the command.
                                   # Root runs it on the fenced host, between
                                   # unmounting and mounting the volume
  max_rejoin_delay_seconds = 20    # default; 0 to 3600: the longest wait of a
                                   # node that is fenced repeatedly

  [fence.cephfs]                   # in place of a command: evicts the node's
  file_system = "files"            # mount of CephFS; see docs/cephfs.md
  user = "holdfast-fence"          # default
  config = "/etc/ceph/ceph.conf"   # default
  keyring = "/etc/ceph/ceph.client.holdfast-fence.keyring"   # default

  [fence.agent]                    # in place of a command: an agent of Pacemaker
  name = "fence_redfish"           # turns hosts off; see docs/fence-agents.md
  parameters = { username = "fence" }
  secret_files = { password = "/etc/holdfast/redfish-password" }
  power_on = true                  # default: a fenced host is turned on again
  [[fence.agent.host]]             # one for each host; overrides the above
  address = "192.0.2.1"            # the address or name in its cluster.listen
  parameters = { ip = "bmc1.example.org" }

  [fence.watchdog]                 # optional: resets this host when its node has
  device = "/dev/watchdog0"        # lost its lease; see docs/watchdog.md
  timeout_seconds = 10             # default; 3 to 120

  [addresses]                      # optional: for `holdfast address`
  interface = "eth0"               # needs CAP_NET_ADMIN and CAP_NET_RAW

  [witness]                        # optional: notifies Windows clients at once that
  listen = "0.0.0.0:14452"         # another node was lost
  endpoint_mapper_port = 135       # default. 0: none. Clients ask there for the
                                   # other port

  [metrics]                        # optional: for Prometheus and load balancers
  listen = "192.0.2.1:9445"
  token = "0123456789abcdef"       # at least 16 characters, sent by Prometheus

  [console]                        # optional: the web console
  listen = "192.0.2.1:9443"
  certificate = "console.crt"      # PEM files; not needed for a loopback address
  key = "console.key"

  [maintenance]                    # optional; the same on all hosts. See
  mail = ["admin@example.org"]     # docs/notifications.md and docs/scrubs.md
  notify_command = ["/usr/local/sbin/notify"]
                                   # root runs it, with the message as its input
  notify_after_seconds = 30        # default; 3 to 3600: a problem is reported
                                   # once it has lasted, or been gone, this long
  scrub_days = 30                  # default: days between the scrubs of a moving
                                   # volume with btrfs. 0: none

  [timers]                         # optional; the same on all nodes. Defaults:
  heartbeat_ms = 50                # between the leader's heartbeats
  election_min_ms = 250            # a follower without heartbeats starts an
  election_max_ms = 500            # election after a time between these two
  storage_stall_ms = 3000          # a volume is stalled if a probe takes longer
  storage_failover_ms = 10000      # a stalled node gives its clients up once
                                   # another one has reached the storage this long
  storage_call_ms = 180000         # a single storage call is hung after this time
  peer_silence_ms = 5000           # 2000 to 9000: a node that does not reply for
                                   # this long is reported to the leader
  suspect_after_ms = 875           # 875 to 10000: a node that is silent for this
                                   # long is fenced. Raise it for slow hosts
  drain_grace_ms = 20000           # 0 to 240000: a drain, stop or move waits this
                                   # long for clients that cannot reconnect

  [testing]                        # optional, for test clusters only
  allow_faults = true              # default: false. Lets `holdfast chaos` crash,
                                   # freeze, restart and drain this node

Shares and users belong to the cluster: see `holdfast share` and `holdfast user`.

The fence command cuts a node off from the storage, or turns its host off. The other nodes then take over its open files:
  - Exit with status 0 only if the node can no longer write. Otherwise data is lost.
  - Any other exit status, or a timeout, proves nothing. The files stay blocked, and the command runs again.
  - Several nodes can run the command at the same time, and repeatedly. When one run has succeeded, the others are killed.
  - The command does not run for a node whose host has rebooted since.
  - Unless use = "process" is set, it also runs for a node that was started again without having ended in order. Another node runs it, or, after 5 s, the node itself. Until then, the node does not join.
  - Without an unfence_command, give a host its storage back yourself, before `holdfast serve` starts there again.
  - Standard input is empty. The first 4 KiB of the output are logged. Processes that the command leaves in its process group are killed.
  - If a volume has a command of its own, its files are taken over as soon as that command has succeeded. The cut-off node must be started again. Use the same commands on every node.

Environment of the fence command:
  HOLDFAST_NODE, HOLDFAST_NODE_NAME    the node to cut off
  HOLDFAST_INCARNATION                 changes each time that the node starts
  HOLDFAST_SMB_ADDRESS                 where clients reached the node
  HOLDFAST_PEER_ADDRESS                IP address and port at which other nodes reached it
  HOLDFAST_DNS_NAME                    only if its cluster.listen has a name: that name
  HOLDFAST_BOOT_ID                     boot id of its host (/proc/sys/kernel/random/boot_id)
  HOLDFAST_PID, HOLDFAST_PROCESS_START its process; start in ticks since boot
  HOLDFAST_CLUSTER_ID                  the cluster
  HOLDFAST_FENCED_BY                   id of the node that runs the command
  HOLDFAST_ATTEMPT                     1 for this node's first run against that incarnation
  HOLDFAST_TIMEOUT_SECONDS             time that the command has
  HOLDFAST_VOLUME                      only for [volume.fence]: id of the volume
  PATH                                 a fixed path; no other variables are set

The unfence command gets HOLDFAST_NODE, HOLDFAST_NODE_NAME, HOLDFAST_PEER_ADDRESS and HOLDFAST_DNS_NAME of its own host, HOLDFAST_VOLUME and HOLDFAST_TIMEOUT_SECONDS."#;

fn format_addresses(addresses: &[SocketAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Describes the members with which this configuration bootstraps a cluster. Nodes do not compare
/// their lists: an administrator has to.
pub(super) fn describe_initial_members(config: &NodeConfig) -> String {
    let nodes: Vec<String> = config.peers.keys().map(|node| node.0.to_string()).collect();
    match nodes.len() {
        1 => "this node alone".to_owned(),
        _ => format!("nodes {}; the settings of each must list them all", nodes.join(", ")),
    }
}

pub fn run(command: ConfigCommand) -> CommandResult {
    let ConfigCommand::Check { file, config } = command;
    let is_named = file.is_some() || config.is_named();
    let file = file.map_or_else(|| config.path(), Ok)?;
    let config = NodeConfig::load(&file)?;
    if let Some(warning) = missing::warning_for_config(&config) {
        eprintln!("warning: {warning}");
    }
    let verdict = match check_own_address(&config) {
        Ok(()) => {
            let account = NodeAccount::of(&DataDirectory::at(&config.data_directory));
            account.run(|| check_host(&file, &config, &account)).map_err(|error| match account
                .is_below_this_process()
            {
                true => anyhow!("{error}\nThis was checked as the node's user, {account}."),
                false => error,
            })?;
            check_devices(&config).map_err(|error| anyhow!("{}: {error}", file.display()))?;
            "good"
        }
        // Scripts check the files of all hosts in one place. The file that this host's commands use must be its own.
        Err(problem) if !is_named || file == Path::new(DEFAULT_CONFIG_FILE) => {
            bail!("{}: cluster.listen: {problem}", file.display())
        }
        Err(problem) => {
            eprintln!("warning: cluster.listen: {problem}. Run this check on the node's host, too");
            "valid for another host; its volumes, certificates and fence were not checked"
        }
    };
    print_success(format_args!("{}: {}", file.display(), format_summary(&config, verdict)))
}

/// Checks what the node needs of its host. The calling thread must have the node's ids.
fn check_host(file: &Path, config: &NodeConfig, account: &NodeAccount) -> CommandResult {
    for missing in missing_on_this_host(config) {
        eprintln!("warning: {missing}");
    }
    if is_denied(file, Access::READ_OK) {
        eprintln!("warning: the node's user {account} may not read {}", file.display());
    }
    // The path of a moving volume is only its mount point.
    let shared_volumes = config.volumes.iter().filter(|(id, _)| !config.devices.contains_key(id));
    for (id, path) in shared_volumes.filter(|(_, path)| is_denied(path, FULL_DIRECTORY_ACCESS)) {
        let remedy = account.write_remedy(path);
        eprintln!(
            "warning: volume {}: the node's user {account} may not write to it: {remedy}",
            id.0
        );
    }
    if let Some(quic) = &config.quic
        && let Some(warning) = QuicService::check(quic, HostClock.wall())?
    {
        eprintln!("warning: {warning}");
    }
    if let Some(certificate) = config.console.as_ref().and_then(|console| console.tls.as_ref()) {
        holdfast_admin::console::check_certificate(certificate)
            .map_err(|error| anyhow!("{}: console.certificate: {error}", file.display()))?;
    }
    check_fence(config).map_err(|error| anyhow!("{}: {error}", file.display()))
}

fn check_own_address(config: &NodeConfig) -> CommandResult {
    let address = own_address::of_node(config, None)?.ip();
    if !is_address_of_this_host(address) {
        bail!(
            "this host has no address {address}, so the node cannot run here. Give each host its own node.id and cluster.listen"
        );
    }
    Ok(())
}

/// Checks the fence methods as a node does at its start. The calling thread must have the node's ids.
pub fn check_fence(config: &NodeConfig) -> CommandResult {
    let problems = block_on(async {
        Ok(NodeFencer::new(&config.fence, FenceContext::for_checks(config)?).check().await)
    })?;
    if !problems.is_empty() {
        bail!("the fence cannot work: {}", problems.join("\n"));
    }
    Ok(())
}

pub fn check_devices(config: &NodeConfig) -> CommandResult {
    for volume in holdfast_maintenance::mount_helper::moving_volumes(config) {
        let problems = block_on(async { Ok(holdfast_mounter::check(&volume).await) })?;
        if !problems.is_empty() {
            bail!("the device of volume {} cannot be used: {}", volume.id, problems.join("\n"));
        }
    }
    Ok(())
}

/// Names what the node needs and this host lacks.
fn missing_on_this_host(config: &NodeConfig) -> Vec<String> {
    let mut missing = Vec::new();
    for (id, path) in config.volumes.iter().filter(|(_, path)| !path.is_dir()) {
        missing.push(format!(
            "volume {}: there is no directory {} on this host. Mount the storage there, or correct volume.path",
            id.0,
            path.display()
        ));
    }
    let identity =
        config.certificates.as_ref().map(|at| CertificateDirectory::at(at).identity_path());
    if let Some(identity) = identity.filter(|identity| !identity.exists()) {
        missing.push(format!(
            "cluster.certificates: there is no {} yet. `holdfast cluster init` creates it",
            identity.display()
        ));
    }
    let interface = config.address_interface.as_ref();
    if let Some(interface) =
        interface.filter(|name| !Path::new("/sys/class/net").join(name).exists())
    {
        missing.push(format!(
            "addresses.interface: this host has no interface {interface}. `ip link` lists them"
        ));
    }
    missing
}

fn format_summary(config: &NodeConfig, verdict: &str) -> String {
    let clients = match config.is_arbiter() {
        true => "an arbiter, for no clients".to_owned(),
        false => format!("for clients on {}", format_addresses(&config.smb_listen)),
    };
    let quic = config.quic.as_ref().map(|quic| format_addresses(&quic.listen));
    let quic = quic.map(|addresses| format!(" and over QUIC on {addresses}")).unwrap_or_default();
    let joins = match config.peers.len() {
        1 => ", unless `holdfast cluster init --join` makes it join an existing one",
        _ => "",
    };
    let faults = match config.allow_faults {
        true => {
            "\nAdministrators may make it fail on purpose, to test other programs (testing.allow_faults)"
        }
        false => "",
    };
    format!(
        "node {}, {clients}{quic}: {verdict}\nThe cluster begins with {}{joins}{faults}",
        config.id.0,
        describe_initial_members(config)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_lists_the_nodes_that_begin_the_cluster() {
        let peer = |id: u8| format!("[[cluster.peer]]\nid = {id}\naddress = \"127.0.0.{id}:1\"\n");
        let summary = |peers: &str| {
            let text = format!(
                "[node]\nid = 1\nfolder = \"n\"\n[cluster]\nlisten = \"127.0.0.1:1\"\n{peers}\
                 [[volume]]\nid = 1\npath = \"v\"\n"
            );
            super::format_summary(
                &NodeConfig::parse(Path::new("/etc/n.toml"), &text).unwrap(),
                "good",
            )
        };
        let alone = summary(&peer(1));
        assert!(alone.starts_with("node 1, for clients on 0.0.0.0:445: good\n"), "{alone}");
        assert!(alone.contains("begins with this node alone, unless"), "{alone}");
        let several = summary(&(peer(1) + &peer(2)));
        assert!(several.contains("begins with nodes 1, 2; the settings of each"), "{several}");
    }

    #[test]
    fn what_this_host_lacks_is_warned_of() {
        let missing = |address: &str| {
            let text = format!(
                "[node]\nid = 1\nfolder = \"n\"\n[cluster]\nlisten = \"{address}\"\ncertificates = \"/nowhere/c\"\n\
                 [[cluster.peer]]\nid = 1\naddress = \"{address}\"\n[[volume]]\nid = 1\npath = \"/proc\"\n\
                 [[volume]]\nid = 2\npath = \"/nowhere/v\"\n[addresses]\ninterface = \"none0\"\n"
            );
            missing_on_this_host(&NodeConfig::parse(Path::new("/etc/n.toml"), &text).unwrap())
        };
        let warnings = missing("127.0.0.1:1");
        assert_eq!(warnings.len(), 3, "{warnings:#?}");
        assert!(
            warnings[0].starts_with("volume 2: there is no directory /nowhere/v"),
            "{warnings:#?}"
        );
        assert!(
            warnings[1].contains("/nowhere/c/node.pem") && warnings[2].contains("none0"),
            "{warnings:#?}"
        );
    }
}
