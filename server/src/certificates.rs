//! `holdfast cluster certificates`: manages the certificates by which nodes authenticate each
//! other.

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use holdfast_cli::CommandResult;
use holdfast_cli::argument_values::{days, new_node};
use holdfast_cli::json::Json;
use holdfast_cli::node_selector::{ConfigFile, done};
use holdfast_cluster::ports::Clock;
use holdfast_host::certificates::{
    AUTHORITY_DAYS, Authority, CertificateFolder, Described, NODE_DAYS, date, describe,
};
use holdfast_host::clock::HostClock;
use holdfast_host::cluster_identity::new_cluster_id;
use holdfast_host::config::NodeConfig;
use holdfast_host::random::HostRandom;
use holdfast_proto::types::{Guid, NodeId};

use super::cluster::parse_id;
use super::token;

/// Introduction of `holdfast cluster certificates --help`.
pub const LONG_ABOUT: &str = "Create and replace the certificates with which nodes authenticate each other.\n\n\
    Nodes on different hosts communicate over TLS 1.3. Each node has a certificate with its number and the cluster's \
    id, issued by the cluster's authority. Without certificates, nodes communicate in plain text, and only over \
    loopback.\n\n\
    The authority is a folder with a private key. Everybody who has the key can create nodes. Keep the folder where \
    you administer the cluster, with a backup, and not on a node.\n\n\
    The configuration file of a node names the folder of its certificates:\n  \
    [cluster]\n  certificates = \"/etc/holdfast/certificates\"\n\n\
    This folder contains two files:\n  \
    node.pem         private key and certificate of the node (mode 0600)\n  \
    authorities.pem  the authorities that the node trusts\n\n\
    A running node reads replaced files within 5 s, or at once on SIGHUP, and logs it. It ignores files that it \
    cannot use. Open connections continue as long as a trusted authority has issued the other node's certificate.";

/// Examples at the end of `holdfast cluster certificates --help`.
pub const EXAMPLES: &str = "New cluster, with the configuration files of all nodes on this host:\n  \
    holdfast cluster init --config node1.toml --authority AUTHORITY\n  \
    holdfast cluster init --config node2.toml --authority AUTHORITY\n\n\
    A node on another host: issue its certificate, and copy the folder there:\n  \
    holdfast cluster certificates issue --authority AUTHORITY --node 2 --out node2\n  \
    scp -pr node2 root@host2:/etc/holdfast/certificates\n\n\
    Or use a token. Node 1 must run, and the authority must be on its host:\n  \
    holdfast cluster certificates token --authority AUTHORITY --node 2 --config node1.toml\n  \
    holdfast cluster init --config node2.toml --token    # on the new node's host; asks for the token\n\n\
    To add a node to an existing cluster, also pass --join to `holdfast cluster init`.\n\n\
    To renew a certificate, issue it again and replace the node's files. `holdfast status` shows when it expires.\n\n\
    To replace the authority while the cluster runs:\n  \
    1. holdfast cluster certificates rotate --authority AUTHORITY\n  \
    2. Copy AUTHORITY/trusted.pem to every node as its authorities.pem. The nodes then trust both authorities.\n  \
    3. Issue a new certificate for every node, and replace its files.\n  \
    4. holdfast cluster certificates rotate --authority AUTHORITY --finish\n  \
    5. Copy AUTHORITY/trusted.pem to every node again. The nodes then trust only the new authority, and disconnect \
    nodes without a new certificate.\n\
    Finish each step on every node before you begin the next one. `holdfast cluster certificates trust` does steps 2 \
    and 5 for folders on this host.";

/// Commands for certificates.
#[derive(Subcommand)]
pub enum CertificatesCommand {
    /// Create the authority of a cluster
    Init {
        /// Folder for the new authority. It must not contain one yet
        #[arg(long, value_name = "DIR")]
        authority: PathBuf,
        /// Id of the cluster, if it exists already
        #[arg(long, value_name = "ID", value_parser = parse_id)]
        cluster_id: Option<Guid>,
        #[command(flatten)]
        good_for: AuthorityDays,
    },
    /// Issue a new key and certificate for a node
    Issue {
        /// Folder of the cluster's authority
        #[arg(long, value_name = "DIR")]
        authority: PathBuf,
        /// Number of the node
        #[arg(long, value_name = "NODE", value_parser = new_node)]
        node: u64,
        /// Folder for the node's certificates
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Days until the certificate expires
        #[arg(long, value_name = "DAYS", default_value_t = NODE_DAYS, value_parser = days)]
        days: u32,
    },
    /// Create a token with which a new node can fetch its certificate once
    Token(token::TokenArguments),
    /// Write the trusted authorities into the folder of a node's certificates
    Trust {
        /// Folder of the cluster's authority
        #[arg(long, value_name = "DIR")]
        authority: PathBuf,
        /// Folder of the node's certificates
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Replace the authority, in two steps
    Rotate {
        /// Folder of the cluster's authority
        #[arg(long, value_name = "DIR")]
        authority: PathBuf,
        /// Second step: trust only the new authority
        #[arg(long)]
        finish: bool,
        #[command(flatten)]
        good_for: AuthorityDays,
    },
    /// Show a node's certificate and authorities, and when they expire. The exit status is 1 if they are not valid
    Status {
        #[command(flatten)]
        config: ConfigFile,
        /// Folder of the node's certificates
        #[arg(long, value_name = "DIR", conflicts_with = "config")]
        dir: Option<PathBuf>,
        /// Print JSON, for programs
        #[arg(long)]
        json: bool,
    },
}

/// How long a new authority is good.
#[derive(Args)]
pub struct AuthorityDays {
    /// Days until the authority expires
    #[arg(long, value_name = "DAYS", default_value_t = AUTHORITY_DAYS, value_parser = days)]
    days: u32,
}

pub fn run(command: CertificatesCommand) -> CommandResult {
    match command {
        CertificatesCommand::Init { authority, cluster_id, good_for } => {
            let id = cluster_id.unwrap_or_else(|| new_cluster_id(&HostRandom));
            Authority::begin(&authority, id, good_for.days, &HostClock)?;
            done(format_args!(
                "Authority of cluster {id}: {}. Its key makes nodes: keep it off them.",
                authority.display()
            ))
        }
        CertificatesCommand::Issue { authority, node, out, days } => {
            let authority = Authority::open(&authority)?;
            let folder = CertificateFolder::at(&out);
            authority.issue(NodeId(node), &folder, days, &HostClock)?;
            done(format_args!(
                "Node {node} of cluster {}: {} and {}",
                authority.cluster_id(),
                folder.identity().display(),
                folder.authorities().display()
            ))
        }
        CertificatesCommand::Token(arguments) => token::make(arguments),
        CertificatesCommand::Trust { authority, out } => {
            let folder = CertificateFolder::at(&out);
            Authority::open(&authority)?.trust(&folder)?;
            done(format_args!("{}", folder.authorities().display()))
        }
        CertificatesCommand::Rotate { authority, finish, good_for } => {
            rotate(&authority, finish, good_for.days)
        }
        CertificatesCommand::Status { config, dir, json } => status(&config, dir, json),
    }
}

fn rotate(folder: &Path, finish: bool, days: u32) -> CommandResult {
    let authority = Authority::open(folder)?;
    if finish {
        authority.finish_replacement()?;
        return done(format_args!(
            "The new authority alone is to be trusted: {} to every node, as its authorities.pem",
            authority.trusted().display()
        ));
    }
    let new = authority.replace(days, &HostClock)?;
    done(format_args!(
        "A new authority issues from now on. Before it does: {0} to every node, as its \
         authorities.pem. Then `holdfast cluster certificates issue` for each, and once all have \
         theirs, `holdfast cluster certificates rotate --authority {1} --finish`",
        new.trusted().display(),
        folder.display()
    ))
}

fn status(config: &ConfigFile, dir: Option<PathBuf>, json: bool) -> CommandResult {
    let config = if dir.is_some() { None } else { Some(config.load()?) };
    let path = match (&config, dir) {
        (_, Some(dir)) => dir,
        (Some(NodeConfig { certificates: Some(path), .. }), None) => path.clone(),
        _ => {
            return Err("the settings name no certificates: the nodes talk in plain text, over \
                        loopback alone"
                .into());
        }
    };
    let folder = CertificateFolder::at(path);
    let (identity, authorities) = folder.read()?;
    let own = describe(identity.as_bytes())?;
    let trusted = describe(&authorities)?;
    match json {
        true => println!("{}", json_of(&own, &trusted)),
        false => print!("{}", text_of(&own, &trusted, HostClock.wall())),
    }
    let name = own.first().and_then(|own| own.names.first()).map_or("", String::as_str);
    let Some((node, cluster_id)) = bearer(name) else {
        return Err(format!("\"{name}\" is not the name of a node").into());
    };
    if let Some(config) = config.filter(|config| config.id != node) {
        return Err(format!("the settings are node {}'s", config.id.0).into());
    }
    folder.credentials(cluster_id, node)?;
    Ok(())
}

fn text_of(own: &[Described], trusted: &[Described], now: std::time::Duration) -> String {
    let mut text = String::new();
    for certificate in own {
        let names = certificate.names.join(", ");
        text += &format!("node       {names}  {}\n", validity(certificate, now));
    }
    for certificate in trusted {
        text += &format!("authority  {}  {}\n", certificate.serial, validity(certificate, now));
    }
    text
}

/// A node's certificates and the authorities that it trusts. Times are microseconds since 1970.
fn json_of(own: &[Described], trusted: &[Described]) -> Json {
    let list =
        |certificates: &[Described]| Json::List(certificates.iter().map(record_of).collect());
    Json::Record(vec![("certificates", list(own)), ("authorities", list(trusted))])
}

fn record_of(certificate: &Described) -> Json {
    let micros = |time: std::time::Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let names = certificate.names.iter().map(|name| name.as_str().into()).collect();
    Json::Record(vec![
        ("serial", certificate.serial.as_str().into()),
        ("names", Json::List(names)),
        ("valid_from", micros(certificate.not_before).into()),
        ("valid_until", micros(certificate.not_after).into()),
    ])
}

/// The node and the cluster that the name in a certificate stands for.
pub(super) fn bearer(name: &str) -> Option<(NodeId, Guid)> {
    let (node, rest) = name.strip_prefix("node-")?.split_once('.')?;
    let cluster = rest.strip_suffix(".holdfast")?;
    Some((NodeId(node.parse().ok()?), cluster.parse().ok()?))
}

fn validity(certificate: &Described, now: std::time::Duration) -> String {
    let until = date(certificate.not_after);
    match certificate.not_after.checked_sub(now) {
        None => format!("EXPIRED since {until}"),
        Some(left) => format!("good until {until}, {} days", left.as_secs() / 86_400),
    }
}

/// Checks the certificate arguments of `cluster init` against the settings. Returns the authority
/// that is to issue the node's certificate, if one is to.
///
/// # Errors
/// The arguments do not fit the settings.
pub fn for_init(
    config: &NodeConfig,
    authority: Option<&Path>,
    cluster_id: Option<Guid>,
) -> Result<Option<Authority>, Box<dyn std::error::Error + Send + Sync>> {
    match (&config.certificates, authority) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err("the settings name no folder for certificates: add certificates = \
                                \"/etc/holdfast/certificates\" to [cluster], or leave --authority \
                                out"
        .into()),
        (Some(_), Some(folder)) => {
            let new_id = || new_cluster_id(&HostRandom);
            Ok(Some(Authority::open_or_begin(folder, cluster_id, new_id, &HostClock)?))
        }
        (Some(folder), None) => {
            let Some(id) = cluster_id else {
                return Err(
                    "the settings name certificates: say --authority with the folder of the \
                            cluster's authority, which is made if there is none; --token; or, where the \
                            node's certificate was issued elsewhere, --cluster-id"
                        .into(),
                );
            };
            let folder = CertificateFolder::at(folder);
            if !fs::exists(folder.identity()).unwrap_or(false) {
                return Err(format!(
                    "{}: there is no certificate yet. Where the authority is, run `holdfast cluster \
                     certificates issue --node {}` and bring its folder here; or say --authority",
                    folder.identity().display(),
                    config.id.0
                )
                .into());
            }
            folder.credentials(id, config.id)?;
            Ok(None)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_certificate_identifies_its_node() {
        let id = Guid([9; 16]);
        let name = holdfast_cluster::raft::peer_name(id, 300);
        assert_eq!(bearer(&name), Some((NodeId(300), id)));
        for other in ["", "node-1", "node-x.y.holdfast", "node-1.example.holdfast"] {
            assert_eq!(bearer(other), None, "{other}");
        }
    }
}
