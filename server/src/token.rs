//! Creates and redeems join tokens, with which a new node fetches its certificate.

use std::fs;
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::Args;
use holdfast_cli::CommandResult;
use holdfast_cli::argument_values::{parse_days, parse_hours, parse_new_node_id};
use holdfast_cli::node_selector::ConfigFileArgument;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::raft::fetch_parcel;
use holdfast_host::certificates::{
    CertificateAuthority, CertificateDirectory, JoinToken, NODE_VALIDITY_DAYS, ParcelDirectory,
    parse_pem_certificates,
};
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::DataDirectory;
use holdfast_host::random::HostRandom;
use holdfast_input::SizeLimit;
use holdfast_proto::types::{Guid, NodeId};
use zeroize::Zeroizing;

use super::certificates::parse_peer_name;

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
    #[arg(long, value_name = "HOURS", default_value_t = 24, value_parser = parse_hours)]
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
    let token = JoinToken::new(config.peer_listen, &HostRandom);
    let lifetime = Duration::from_secs(60 * 60) * arguments.hours;
    ParcelDirectory::at(directory.parcels(), Arc::new(HostClock)).put(
        &token.parcel_id(),
        &token.seal(&parcel),
        lifetime,
    )?;
    eprintln!(
        "With this token node {} can fetch its certificate from node {}, once, within {} h. Who has \
         it can become node {}: hand it over like a password, to `holdfast cluster init --token`, with \
         --join if the cluster is there already",
        arguments.node, config.id.0, arguments.hours, arguments.node
    );
    println!("{token}");
    Ok(())
}

/// Asks for a token, and fetches the node's certificate with it. Returns the cluster's id.
pub async fn fetch_certificate(config: &NodeConfig) -> anyhow::Result<Guid> {
    let Some(directory) = config.certificates.as_ref().map(CertificateDirectory::at) else {
        bail!(
            "the configuration names no directory for certificates: add certificates = \
                    \"/etc/holdfast/certificates\" to [cluster]"
        );
    };
    if fs::exists(directory.identity_path())? {
        bail!(
            "{}: there is a certificate already; pass --cluster-id in place of --token",
            directory.identity_path().display()
        );
    }
    let token: JoinToken = read_token()?.parse()?;
    let fetched = fetch_parcel(token.address, &token.parcel_id()).await;
    let sealed = fetched.map_err(|error| {
        anyhow!("{}: no node hands out certificates there: {error}", token.address)
    })?;
    let Some(sealed) = sealed else {
        bail!(
            "the token is not known there: it was used already, or its time is over; have \
                    another one made"
        );
    };
    let parcel = token.open(sealed)?;
    let names = parse_pem_certificates(parcel.identity.as_bytes())?
        .into_iter()
        .next()
        .map(|own| own.dns_names);
    let name = names.unwrap_or_default().into_iter().next().unwrap_or_default();
    match parse_peer_name(&name) {
        Some((node, cluster_id)) if node == config.id => {
            directory.install_parcel(&parcel)?;
            Ok(cluster_id)
        }
        _ => Err(anyhow!(
            "the token is for {name}, and the configuration is node {}'s; have another one made",
            config.id.0
        )),
    }
}

/// Reads a token. Tokens are never arguments, because every user of the host can read those.
fn read_token() -> io::Result<Zeroizing<String>> {
    if io::stdin().is_terminal() {
        return rpassword::prompt_password("Token: ").map(Zeroizing::new);
    }
    holdfast_input::read_line(io::stdin().lock(), SizeLimit::TOKEN)
        .map_err(|error| io::Error::other(format!("standard input: {error}")))
}
