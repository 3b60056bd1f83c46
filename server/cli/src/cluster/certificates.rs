//! `holdfast cluster certificates`: manages the certificates by which nodes authenticate each
//! other.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{anyhow, bail};
use clap::{Args, Subcommand};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::certificates::{
    CA_VALIDITY_DAYS, CertificateAuthority, CertificateDirectory, CertificateInfo,
    NODE_VALIDITY_DAYS, format_date, parse_pem_certificates,
};
use holdfast_host::cluster_identity::new_cluster_id;
use holdfast_host::config::NodeConfig;
use holdfast_host::random::HostRandom;
use holdfast_proto::types::{Guid, NodeId};
use holdfast_terminal::CommandResult;
use holdfast_terminal::argument_values::parse_cluster_id;
use holdfast_terminal::argument_values::{parse_days, parse_new_node_id};
use holdfast_terminal::json;
use holdfast_terminal::node_selector::{ConfigFileArgument, print_success};
use serde_json::{Value, json};

use super::token::{self, parse_peer_name};

/// Introduction of `holdfast cluster certificates --help`.
pub const LONG_ABOUT: &str = "Create and replace the certificates with which nodes authenticate each other.\n\n\
    Nodes on different hosts communicate over TLS 1.3. Each node has a certificate with its number and the cluster's \
    id, issued by the cluster's certificate authority (CA). Without certificates, nodes communicate in plain text, and only over \
    loopback.\n\n\
    The CA is a directory with a private key, which can issue node certificates. Keep the directory where \
    you administer the cluster, with a backup, and not on a node.\n\n\
    The configuration file of a node names the directory of its certificates:\n  \
    [cluster]\n  certificates = \"/etc/holdfast/certificates\"\n\n\
    This directory contains two files:\n  \
    node.pem         private key and certificate of the node (mode 0600)\n  \
    authorities.pem  the CAs that the node trusts\n\n\
    A running node reads replaced files within 5 s, or at once on SIGHUP, and logs it. It ignores files that it \
    cannot use. Open connections continue as long as a trusted CA has issued the other node's certificate.";

/// Examples at the end of `holdfast cluster certificates --help`.
pub const EXAMPLES: &str = "New cluster, with the configuration files of all nodes on this host:\n  \
    holdfast cluster init --config node1.toml --authority AUTHORITY\n  \
    holdfast cluster init --config node2.toml --authority AUTHORITY\n\n\
    A node on another host: issue its certificate, and copy the files there:\n  \
    holdfast cluster certificates issue --authority AUTHORITY --node 2 --out node2\n  \
    scp -p node2/* root@host2:/etc/holdfast/certificates/\n  \
    ssh root@host2 chown -R holdfast: /etc/holdfast/certificates\n\n\
    Or use a token. Node 1 must run, and the CA must be on its host:\n  \
    holdfast cluster certificates token --authority AUTHORITY --node 2 --config node1.toml\n  \
    holdfast cluster init --config node2.toml --token    # on the new node's host; asks for the token\n\n\
    To add a node to an existing cluster, also pass --join to `holdfast cluster init`.\n\n\
    To renew a certificate, issue it again and replace the node's files. `holdfast status` shows when it expires.\n\n\
    To replace the CA while the cluster runs:\n  \
    1. holdfast cluster certificates rotate --authority AUTHORITY\n  \
    2. Copy AUTHORITY/trusted.pem to every node as its authorities.pem. The nodes then trust both CAs.\n  \
    3. Issue a new certificate for every node, and replace its files.\n  \
    4. holdfast cluster certificates rotate --authority AUTHORITY --finish\n  \
    5. Copy AUTHORITY/trusted.pem to every node again. The nodes then trust only the new CA, and disconnect \
    nodes without a new certificate.\n\
    Finish each step on every node before you begin the next one. `holdfast cluster certificates trust` does steps 2 \
    and 5 for directories on this host.";

/// Commands for certificates.
#[derive(Subcommand)]
pub enum CertificatesCommand {
    /// Create the certificate authority (CA) of a cluster
    Init {
        /// Directory for the new CA. It must not contain one yet
        #[arg(long, value_name = "DIR")]
        authority: PathBuf,
        /// Id of the cluster, if it exists already
        #[arg(long, value_name = "ID", value_parser = parse_cluster_id)]
        cluster_id: Option<Guid>,
        #[command(flatten)]
        good_for: CaValidityArgument,
    },
    /// Issue a new key and certificate for a node
    Issue {
        /// Directory of the cluster's CA
        #[arg(long, value_name = "DIR")]
        authority: PathBuf,
        /// Number of the node
        #[arg(long, value_name = "NODE", value_parser = parse_new_node_id)]
        node: u64,
        /// Directory for the node's certificates
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Days until the certificate expires
        #[arg(long, value_name = "DAYS", default_value_t = NODE_VALIDITY_DAYS, value_parser = parse_days)]
        days: u32,
    },
    /// Create a token with which a new node can fetch its certificate once
    Token(token::TokenArguments),
    /// Write the trusted CAs into the directory of a node's certificates
    Trust {
        /// Directory of the cluster's CA
        #[arg(long, value_name = "DIR")]
        authority: PathBuf,
        /// Directory of the node's certificates
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Replace the CA, in two steps
    Rotate {
        /// Directory of the cluster's CA
        #[arg(long, value_name = "DIR")]
        authority: PathBuf,
        /// Second step: trust only the new CA
        #[arg(long)]
        finish: bool,
        #[command(flatten)]
        good_for: CaValidityArgument,
    },
    /// Show a node's certificate and CAs, and when they expire. The exit status is 1 if they are
    /// not valid
    Status {
        #[command(flatten)]
        config: ConfigFileArgument,
        /// Directory of the node's certificates
        #[arg(long, value_name = "DIR", conflicts_with = "config")]
        dir: Option<PathBuf>,
        /// Print JSON, for programs
        #[arg(long)]
        json: bool,
    },
}

/// The validity period of a new CA.
#[derive(Args)]
pub struct CaValidityArgument {
    /// Days until the CA expires
    #[arg(long, value_name = "DAYS", default_value_t = CA_VALIDITY_DAYS, value_parser = parse_days)]
    days: u32,
}

pub fn run(command: CertificatesCommand) -> CommandResult {
    match command {
        CertificatesCommand::Init { authority, cluster_id, good_for } => {
            let id = cluster_id.unwrap_or_else(|| new_cluster_id(&HostRandom));
            CertificateAuthority::create(&authority, id, good_for.days, &HostClock)?;
            print_success(format_args!(
                "CA of cluster {id}: {}. Keep it off the nodes: its key can issue node certificates.",
                authority.display()
            ))
        }
        CertificatesCommand::Issue { authority, node, out, days } => {
            let authority = CertificateAuthority::open(&authority)?;
            let directory = CertificateDirectory::at(&out);
            authority.issue(NodeId(node), &directory, days, &HostClock)?;
            print_success(format_args!(
                "Node {node} of cluster {}: {} and {}",
                authority.cluster_id(),
                directory.identity_path().display(),
                directory.trust_bundle_path().display()
            ))
        }
        CertificatesCommand::Token(arguments) => token::create(arguments),
        CertificatesCommand::Trust { authority, out } => {
            let directory = CertificateDirectory::at(&out);
            CertificateAuthority::open(&authority)?.install_trust_bundle(&directory)?;
            print_success(format_args!("{}", directory.trust_bundle_path().display()))
        }
        CertificatesCommand::Rotate { authority, finish, good_for } => {
            rotate(&authority, finish, good_for.days)
        }
        CertificatesCommand::Status { config, dir, json } => print_status(&config, dir, json),
    }
}

fn rotate(directory: &Path, finish: bool, days: u32) -> CommandResult {
    let authority = CertificateAuthority::open(directory)?;
    if finish {
        authority.finish_rotation()?;
        return print_success(format_args!(
            "Only the new CA is trusted now. Copy {} to every node, as its authorities.pem",
            authority.trust_bundle_path().display()
        ));
    }
    let new = authority.begin_rotation(days, &HostClock)?;
    print_success(format_args!(
        "A new CA issues certificates from now on. First copy {0} to every node, as its \
         authorities.pem. Then `holdfast cluster certificates issue` for each, and once all have \
         theirs, `holdfast cluster certificates rotate --authority {1} --finish`",
        new.trust_bundle_path().display(),
        directory.display()
    ))
}

fn print_status(config: &ConfigFileArgument, dir: Option<PathBuf>, json: bool) -> CommandResult {
    let config = if dir.is_some() { None } else { Some(config.load()?) };
    let path = match (&config, dir) {
        (_, Some(dir)) => dir,
        (Some(NodeConfig { certificates: Some(path), .. }), None) => path.clone(),
        _ => {
            bail!(
                "the configuration names no certificates: the nodes communicate without encryption, and only \
                 over loopback"
            );
        }
    };
    let directory = CertificateDirectory::at(path);
    let (identity, authorities) = directory.read()?;
    let node_certificates = parse_pem_certificates(identity.as_bytes())?;
    let trusted = parse_pem_certificates(&authorities)?;
    match json {
        true => json::print(&certificates_json(&node_certificates, &trusted)),
        false => print!("{}", format_certificates(&node_certificates, &trusted, HostClock.wall())),
    }
    let name = node_certificates
        .first()
        .and_then(|node_certificates| node_certificates.dns_names.first())
        .map_or("", String::as_str);
    let Some((node, cluster_id)) = parse_peer_name(name) else {
        bail!("\"{name}\" is not the name of a node");
    };
    if let Some(config) = config.filter(|config| config.id != node) {
        bail!("the configuration is node {}'s", config.id.0);
    }
    directory.credentials(cluster_id, node)?;
    Ok(())
}

fn format_certificates(
    node_certificates: &[CertificateInfo],
    trusted: &[CertificateInfo],
    now: std::time::Duration,
) -> String {
    let mut text = String::new();
    for certificate in node_certificates {
        let names = certificate.dns_names.join(", ");
        text += &format!("node       {names}  {}\n", format_validity(certificate, now));
    }
    for certificate in trusted {
        text +=
            &format!("authority  {}  {}\n", certificate.serial, format_validity(certificate, now));
    }
    text
}

/// A node's certificates and the CAs that it trusts. Times are microseconds since the Unix epoch.
fn certificates_json(node_certificates: &[CertificateInfo], trusted: &[CertificateInfo]) -> Value {
    json!({
        "certificates": json::array(node_certificates, certificate_json),
        "authorities": json::array(trusted, certificate_json),
    })
}

fn certificate_json(certificate: &CertificateInfo) -> Value {
    let micros = |time: std::time::Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    json!({
        "serial": certificate.serial,
        "names": certificate.dns_names,
        "valid_from": micros(certificate.not_before),
        "valid_until": micros(certificate.not_after),
    })
}

fn format_validity(certificate: &CertificateInfo, now: std::time::Duration) -> String {
    let until = format_date(certificate.not_after);
    match certificate.not_after.checked_sub(now) {
        None => format!("EXPIRED since {until}"),
        Some(remaining) => format!("valid until {until}, {} days", remaining.as_secs() / 86_400),
    }
}

/// Checks the certificate arguments of `cluster init` against the configuration. Returns the CA if
/// it must issue the node's certificate.
///
/// # Errors
/// The arguments do not match the configuration.
pub fn issuer_for_init(
    config: &NodeConfig,
    authority: Option<&Path>,
    cluster_id: Option<Guid>,
) -> anyhow::Result<Option<CertificateAuthority>> {
    match (&config.certificates, authority) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(anyhow!(
            "the configuration names no directory for certificates: add certificates = \
                                \"/etc/holdfast/certificates\" to [cluster], or leave --authority \
                                out"
        )),
        (Some(_), Some(directory)) => {
            let new_id = || new_cluster_id(&HostRandom);
            Ok(Some(CertificateAuthority::open_or_create(
                directory, cluster_id, new_id, &HostClock,
            )?))
        }
        (Some(directory), None) => {
            let Some(id) = cluster_id else {
                bail!(
                    "the configuration needs a certificate. Pass --authority with the directory of the \
                     cluster's CA, which is created if it is missing, or --token. If the certificate was \
                     issued elsewhere, pass --cluster-id"
                );
            };
            let directory = CertificateDirectory::at(directory);
            if !fs::exists(directory.identity_path()).unwrap_or(false) {
                bail!(
                    "{}: there is no certificate yet. On the host of the CA, run `holdfast cluster \
                     certificates issue --node {}` and copy its directory here, or pass --authority",
                    directory.identity_path().display(),
                    config.id.0
                );
            }
            directory.credentials(id, config.id)?;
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
        assert_eq!(parse_peer_name(&name), Some((NodeId(300), id)));
        for other in ["", "node-1", "node-x.y.holdfast", "node-1.example.holdfast"] {
            assert_eq!(parse_peer_name(other), None, "{other}");
        }
    }
}
