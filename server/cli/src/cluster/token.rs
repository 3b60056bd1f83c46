//! Creates and redeems join tokens, with which a new node fetches its certificate.

use std::fs;
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::Args;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::raft::fetch_parcel;
use holdfast_host::certificates::{
    CertificateAuthority, CertificateDirectory, CertificateParcel, JoinToken, NODE_VALIDITY_DAYS,
    ParcelDirectory, parse_pem_certificates,
};
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::DataDirectory;
use holdfast_host::own_address;
use holdfast_host::random::HostRandom;
use holdfast_proto::types::{Guid, NodeId};
use holdfast_system::input::SizeLimit;
use holdfast_terminal::CommandResult;
use holdfast_terminal::argument_values::{parse_days, parse_hours, parse_new_node_id};
use holdfast_terminal::node_selector::ConfigFileArgument;
use zeroize::Zeroizing;

/// How long a token is valid by default.
pub const TOKEN_HOURS: u32 = 24;

/// Arguments of `holdfast cluster certificates token`.
#[derive(Args)]
pub struct TokenArguments {
    /// Directory of the cluster's CA
    #[arg(long, value_name = "DIR")]
    authority: PathBuf,
    /// Number of the new node
    #[arg(long, value_name = "NODE", value_parser = parse_new_node_id)]
    node: u64,
    #[command(flatten)]
    config: ConfigFileArgument,
    /// Hours for which the token is valid
    #[arg(long, value_name = "HOURS", default_value_t = TOKEN_HOURS, value_parser = parse_hours)]
    hours: u32,
    /// Days until the certificate expires
    #[arg(long, value_name = "DAYS", default_value_t = NODE_VALIDITY_DAYS, value_parser = parse_days)]
    days: u32,
}

/// Makes a certificate, stores it encrypted at a node, and prints the token that decrypts it.
pub fn create(arguments: TokenArguments) -> CommandResult {
    let authority = CertificateAuthority::open(&arguments.authority)?;
    let config = arguments.config.load()?;
    let Some(certificates) = &config.certificates else {
        bail!("the node's configuration names no certificates, so it cannot serve tokens");
    };
    // Otherwise the new node would get a certificate that this cluster does not accept.
    CertificateDirectory::at(certificates).credentials(authority.cluster_id(), config.id)?;
    let directory = DataDirectory::at(&config.data_directory);
    directory.check_initialized()?;
    let parcel = authority.issue_parcel(NodeId(arguments.node), arguments.days, &HostClock)?;
    let token = JoinToken::new(own_address::of_node(&config, None)?, &HostRandom);
    store_parcel(&directory, NodeId(arguments.node), &token, &parcel.to_bytes(), arguments.hours)?;
    eprintln!(
        "With this token, node {} can fetch its certificate from node {} once, within {} h. Anyone who has \
         it can become node {}, so keep it secret. Pass it to `holdfast cluster init --token`, with --join \
         if the cluster already runs",
        arguments.node, config.id.0, arguments.hours, arguments.node
    );
    println!("{token}");
    Ok(())
}

/// Encrypts `parcel` for `token`, and stores it where the node of `directory` hands it out. That node no longer
/// accepts an earlier token for `recipient`.
pub fn store_parcel(
    directory: &DataDirectory,
    recipient: NodeId,
    token: &JoinToken,
    parcel: &[u8],
    hours: u32,
) -> CommandResult {
    let lifetime = Duration::from_secs(60 * 60) * hours;
    let parcels = ParcelDirectory::at(directory.parcels(), Arc::new(HostClock));
    Ok(parcels.put(recipient, &token.parcel_id(), &token.seal(parcel), lifetime)?)
}

/// Fetches and decrypts the parcel of a token, which is used up by that. `renewal` says how to get another token.
pub async fn redeem(token: &JoinToken, renewal: &str) -> anyhow::Result<Zeroizing<Vec<u8>>> {
    let fetched = fetch_parcel(token.address, &token.parcel_id()).await;
    let sealed = fetched.map_err(|error| {
        anyhow!(
            "{}: no node hands out certificates there: {error}. Check that the node runs, and that no firewall blocks \
             this port",
            token.address
        )
    })?;
    let Some(sealed) = sealed else {
        bail!(
            "the token was used already, or has expired. A newer token for the same node, and that node's join, also end it. {renewal}"
        );
    };
    Ok(token.open(sealed)?)
}

/// Asks for a token, and fetches the node's certificate with it. Returns the cluster's id.
pub async fn fetch_certificate(config: &NodeConfig) -> anyhow::Result<Guid> {
    let Some(directory) = config.certificates.as_ref().map(CertificateDirectory::at) else {
        bail!(
            "the configuration names no directory for certificates: add certificates = \
                    \"/etc/holdfast/certificates\" to [cluster]"
        );
    };
    // An earlier run has used its token up.
    if fs::exists(directory.identity_path())? {
        let identity = Zeroizing::new(directory.read()?.0);
        return cluster_of(&identity, config.id).map_err(|name| {
            anyhow!(
                "{} is the certificate of {name}: move it away",
                directory.identity_path().display()
            )
        });
    }
    let token: JoinToken = read_token()?.parse()?;
    if token.invited_host.is_some() {
        bail!("this token is from `holdfast setup`: pass it to `holdfast join`");
    }
    let renewal = "`holdfast cluster certificates token` makes another one";
    let parcel = CertificateParcel::from_bytes(&redeem(&token, renewal).await?)?;
    let cluster_id = cluster_of(&parcel.identity, config.id).map_err(|name| {
        anyhow!(
            "the token is for {name}, but the configuration is for node {}. Create another token",
            config.id.0
        )
    })?;
    directory.install_parcel(&parcel)?;
    Ok(cluster_id)
}

/// The cluster in which the certificate `identity` speaks for `node`. The error is the name that it has instead.
fn cluster_of(identity: &str, node: NodeId) -> Result<Guid, String> {
    let certificates = parse_pem_certificates(identity.as_bytes()).unwrap_or_default();
    let name = certificates.into_iter().next().and_then(|own| own.dns_names.into_iter().next());
    let name = name.unwrap_or_else(|| "no node".to_owned());
    match parse_peer_name(&name) {
        Some((named, cluster_id)) if named == node => Ok(cluster_id),
        _ => Err(name),
    }
}

/// Asks for a token, or reads it from standard input. Every user of the host could read an argument.
pub fn read_token() -> io::Result<Zeroizing<String>> {
    if io::stdin().is_terminal() {
        return rpassword::prompt_password("Token: ").map(Zeroizing::new);
    }
    holdfast_system::input::read_line(io::stdin().lock(), SizeLimit::TOKEN)
        .map_err(|error| io::Error::other(format!("standard input: {error}")))
}

/// The node and the cluster that the name in a certificate stands for.
pub(super) fn parse_peer_name(name: &str) -> Option<(NodeId, Guid)> {
    let (node, rest) = name.strip_prefix("node-")?.split_once('.')?;
    let cluster = rest.strip_suffix(".holdfast")?;
    Some((NodeId(node.parse().ok()?), cluster.parse().ok()?))
}
