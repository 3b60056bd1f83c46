//! Finds the servers, and checks them before any history is played.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{anyhow, bail};
use holdfast_cluster::ports::RandomSource;
use holdfast_host::random::HostRandom;
use holdfast_model::campaign::HistoryCampaign;
use holdfast_model::deviation::ModelTolerances;
use holdfast_model::operation::ShareKind;
use holdfast_model::player::{DirectorySession, PlayerTimeouts, TargetServer, TargetShare};
use holdfast_terminal::share_address::ServerAddress;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::arguments::VerifyArguments;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A campaign whose directory does not exist yet.
pub async fn prepare_campaign(
    arguments: &VerifyArguments,
    password: String,
) -> anyhow::Result<HistoryCampaign> {
    let nodes = serving_addresses(&arguments.share.servers).await?;
    let (domain, user) = arguments.user.split_once('\\').unwrap_or(("", &arguments.user));
    let names = [&arguments.share.share].into_iter().chain(&arguments.second_share);
    let mut target = TargetServer {
        nodes,
        shares: names
            .map(|name| TargetShare {
                name: name.clone(),
                kind: ShareKind::default(),
                root: String::new(),
            })
            .collect(),
        user: user.to_owned(),
        domain: domain.to_owned(),
        password,
        fill_random: |bytes| HostRandom.fill(bytes),
        time_until_slow: None,
        timeouts: PlayerTimeouts {
            grace: Duration::from_millis(20),
            response: Duration::from_secs(if arguments.failures { 3 } else { 10 }),
            // Servers wait 35 s for the acknowledgement of a break ([MS-SMB2] 3.3.2.5).
            history: Duration::from_secs(30),
        },
    };
    for index in 0..target.shares.len() {
        let workspace = DirectorySession::connect(&target, 0, index).await;
        let workspace = workspace
            .map_err(|error| anyhow!("{error}; check the share, the user and the password"))?;
        let kind = workspace.share_kind();
        drop(workspace);
        target.shares[index].kind = kind;
    }
    let mut directory = format!("holdfast-verify-{:08x}", HostRandom.next_u64() as u32);
    if let Some(parent) = &arguments.directory {
        let path = parent.replace('/', "\\").trim_matches('\\').to_owned();
        if !DirectorySession::connect(&target, 0, 0).await?.list(&path).await?.is_empty() {
            bail!("the directory \"{parent}\" is not empty; name an empty one");
        }
        directory = format!("{path}\\{directory}").trim_start_matches('\\').to_owned();
        if arguments.nested {
            target.shares[1].root = path;
        }
    }
    let mut tolerances = ModelTolerances {
        failures: arguments.failures,
        server_is_holdfast: false,
        ..ModelTolerances::of_holdfast()
    };
    tolerances.deviations.extend(&arguments.allow);
    Ok(HistoryCampaign::new(target, tolerances, directory))
}

/// The addresses of the servers, without those that refuse connections as a standby does.
async fn serving_addresses(servers: &[ServerAddress]) -> anyhow::Result<Vec<SocketAddr>> {
    let mut addresses = Vec::new();
    let mut refusing = Vec::new();
    for server in servers {
        match connect(server).await {
            Ok(address) => addresses.push(address),
            Err(error)
                if error.kind() == io::ErrorKind::ConnectionRefused
                    && refusing.len() + 1 < servers.len() =>
            {
                refusing.push(server);
            }
            Err(error) => bail!("cannot connect to {server}: {error}; check the name and the port"),
        }
    }
    for server in refusing {
        eprintln!(
            "holdfast: {server} is left out, because it refuses connections, as a standby does. To follow a volume \
             that moves, name its floating address"
        );
    }
    Ok(addresses)
}

/// The first address of a server that accepts a connection.
async fn connect(server: &ServerAddress) -> io::Result<SocketAddr> {
    let connected = TcpStream::connect((server.host.as_str(), server.port));
    timeout(CONNECT_TIMEOUT, connected).await??.peer_addr()
}
