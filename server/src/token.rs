//! Tokens by which a new node gets its certificate: how they are made, and how they are used.

use std::fs;
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use holdfast_cli::CommandResult;
use holdfast_cli::argument_values::{days, hours, new_node};
use holdfast_cli::node_selector::ConfigFile;
use holdfast_cluster::raft::fetch_parcel;
use holdfast_host::certificates::{
    Authority, CertificateFolder, NODE_DAYS, ParcelFolder, Token, describe,
};
use holdfast_host::clock::HostClock;
use holdfast_host::config::NodeConfig;
use holdfast_host::folder::NodeFolder;
use holdfast_host::random::HostRandom;
use holdfast_input::SizeLimit;
use holdfast_proto::types::{Guid, NodeId};
use zeroize::Zeroizing;

use super::certificates::bearer;

/// Arguments of `holdfast cluster certificates token`.
#[derive(Args)]
pub struct TokenArguments {
    /// Folder of the cluster's authority
    #[arg(long, value_name = "DIR")]
    authority: PathBuf,
    /// Number of the new node
    #[arg(long, value_name = "NODE", value_parser = new_node)]
    node: u64,
    #[command(flatten)]
    config: ConfigFile,
    /// Hours for which the token is valid
    #[arg(long, value_name = "HOURS", default_value_t = 24, value_parser = hours)]
    hours: u32,
    /// Days until the certificate expires
    #[arg(long, value_name = "DAYS", default_value_t = NODE_DAYS, value_parser = days)]
    days: u32,
}

/// Makes a certificate, stores it encrypted at a node, and prints the token that decrypts it.
pub fn make(arguments: TokenArguments) -> CommandResult {
    let authority = Authority::open(&arguments.authority)?;
    let config = arguments.config.load()?;
    let Some(certificates) = &config.certificates else {
        return Err("the node's settings name no certificates: it hands none out".into());
    };
    // Otherwise the new node would get a certificate that this cluster does not accept.
    CertificateFolder::at(certificates).credentials(authority.cluster_id(), config.id)?;
    let folder = NodeFolder::at(&config.folder);
    folder.must_have_begun()?;
    let parcel = authority.pack(NodeId(arguments.node), arguments.days, &HostClock)?;
    let token = Token::new(config.peer_listen, &HostRandom);
    let good_for = Duration::from_secs(60 * 60) * arguments.hours;
    ParcelFolder::at(folder.parcels(), Arc::new(HostClock)).put(
        &token.parcel_id(),
        &token.seal(&parcel),
        good_for,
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
pub async fn fetch(config: &NodeConfig) -> Result<Guid, Box<dyn std::error::Error + Send + Sync>> {
    let Some(folder) = config.certificates.as_ref().map(CertificateFolder::at) else {
        return Err("the settings name no folder for certificates: add certificates = \
                    \"/etc/holdfast/certificates\" to [cluster]"
            .into());
    };
    if fs::exists(folder.identity())? {
        return Err(format!(
            "{}: there is a certificate already; say --cluster-id in place of --token",
            folder.identity().display()
        )
        .into());
    }
    let token: Token = read_token()?.parse()?;
    let fetched = fetch_parcel(token.address, &token.parcel_id()).await;
    let sealed = fetched.map_err(|error| {
        format!("{}: no node hands out certificates there: {error}", token.address)
    })?;
    let Some(sealed) = sealed else {
        return Err(
            "the token is not known there: it was used already, or its time is over; have \
                    another one made"
                .into(),
        );
    };
    let parcel = token.open(sealed)?;
    let names = describe(parcel.identity.as_bytes())?.into_iter().next().map(|own| own.names);
    let name = names.unwrap_or_default().into_iter().next().unwrap_or_default();
    match bearer(&name) {
        Some((node, cluster_id)) if node == config.id => {
            folder.unpack(&parcel)?;
            Ok(cluster_id)
        }
        _ => Err(format!(
            "the token is for {name}, and the settings are node {}'s; have another one made",
            config.id.0
        )
        .into()),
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
