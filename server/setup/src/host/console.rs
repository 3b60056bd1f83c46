//! The console of a cluster that `holdfast setup` creates: its settings, its certificate, and its first token.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use holdfast_admin::{AdminClient, pb};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::peer_address::PeerHost;
use holdfast_host::certificates::{fingerprint, generate_console_identity, read_public};
use holdfast_host::config::{ConsoleCertificate, ConsoleSettings};
use holdfast_system::files::{with_path, write_atomically};
use holdfast_terminal::CommandResult;

pub const PORT: u16 = 9443;
/// The key and the certificate are in one file, so that they are replaced together.
const IDENTITY_FILE: &str = "/etc/holdfast/certificates/console.pem";
const TOKEN_NAME: &str = "setup";

/// The console listens on all addresses, which include the floating ones.
pub fn settings(host: &PeerHost) -> ConsoleSettings {
    let all: IpAddr = match host {
        PeerHost::Ip(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
        _ => Ipv4Addr::UNSPECIFIED.into(),
    };
    let tls = ConsoleCertificate { chain: IDENTITY_FILE.into(), key: IDENTITY_FILE.into() };
    ConsoleSettings { listen: SocketAddr::new(all, PORT), tls: Some(tls) }
}

/// Gives the first server a new certificate, which the others get with their tokens.
pub fn create_identity(cluster_name: &str, hosts: Vec<String>) -> CommandResult {
    install_identity(&generate_console_identity(cluster_name, hosts, &HostClock)?)
}

pub fn install_identity(pem: &str) -> CommandResult {
    let file = Path::new(IDENTITY_FILE);
    Ok(write_atomically(file, pem.as_bytes(), 0o600).map_err(|error| with_path(file, &error))?)
}

pub fn read_identity() -> anyhow::Result<String> {
    Ok(read_public(Path::new(IDENTITY_FILE))?)
}

pub fn url(host: &PeerHost) -> String {
    format!("https://{}/", host.with_port(PORT))
}

/// Where the console of this server is, and how to recognize it.
pub fn describe(host: &PeerHost) -> anyhow::Result<String> {
    let mut text =
        format!("\nThe console is at {}, and at this port of every floating address.\n", url(host));
    if let Some(fingerprint) = fingerprint(&read_identity()?) {
        text += &format!(
            "A browser asks whether to trust its certificate, whose SHA-256 fingerprint is\n  {fingerprint}\n"
        );
    }
    Ok(text)
}

/// The lines with a token that administers. A cluster that has a token gets no other.
pub async fn issue_first_token(
    client: &mut AdminClient,
    host: &PeerHost,
) -> anyhow::Result<String> {
    let token =
        pb::ConsoleToken { name: TOKEN_NAME.to_owned(), administers: true, ..Default::default() };
    if client.list_console_tokens().await?.is_empty() {
        match client.add_console_token(token).await {
            Ok(secret) => {
                return Ok(format!(
                    "\nThis address logs on to the console with the token \"{TOKEN_NAME}\", which administers the cluster. Keep it \
                     secret. It cannot be shown again:\n  {}#token={secret}\n",
                    url(host)
                ));
            }
            // Another host, which has joined at the same time, may have been faster.
            Err(error) if client.list_console_tokens().await?.is_empty() => {
                return Err(error.into());
            }
            Err(_) => {}
        }
    }
    Ok("\nThe console has a token already. `holdfast console add-token NAME --administer` prints another one.\n".to_owned())
}
