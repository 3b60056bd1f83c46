//! Finds firewalls between this host and the others, in both directions.
//!
//! A refused connection has passed every firewall that drops packets or answers "prohibited". Only a host that is known to run can
//! be judged: one that is off does not answer either.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::bail;
use holdfast_admin::drill::MIRROR_PORT;
use holdfast_admin::pb::drill_step_reply::Outcome;
use holdfast_admin::{AdminClient, pb};
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::DataDirectory;
use holdfast_maintenance::tunnel;
use holdfast_mounter::drbd::creation::RESOURCE;
use holdfast_mounter::drbd::is_tunnel_address;
use holdfast_system::input::printable;
use holdfast_terminal::CommandResult;
use rustix::io::Errno;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::plan::{PEER_PORT, PlannedHost};
use super::record::SetupRecord;
use super::service::listens;

const SMB_PORT: u16 = 445;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// A node tries its missing members, and `holdfast invite` its new hosts, several times within this time.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Tests the ports that the node needs to join, before anything is installed.
pub async fn check_before_installation(record: &SetupRecord) -> CommandResult {
    let first = &record.plan.first_host;
    if record.node == first.node || !listens(first).await {
        return Ok(());
    }
    let own = record.plan.listen_address(record.host()?)?;
    // The installation's own checks explain an address that cannot be used.
    if let Ok(listener) = TcpListener::bind(own).await
        && timeout(CALL_TIMEOUT, listener.accept()).await.is_err()
    {
        let inviter =
            if record.joins_later { ", and keep `holdfast invite` running there" } else { "" };
        bail!(
            "{0} cannot connect to this host at {own}, although this host reaches it. Open TCP port {PEER_PORT} for {0} in \
             this host's firewall{inviter}. Then run `holdfast join` again, without the token",
            first.address
        );
    }
    Ok(())
}

/// Tests the mirror's port of the inviting server, at its address on the mirror's link.
pub async fn check_mirror(inviter: &PlannedHost, address: SocketAddr) -> CommandResult {
    let Some(problem) = outgoing(inviter, address).await else { return Ok(()) };
    let place = match address.ip() {
        ip if is_tunnel_address(ip) => format!(", for the interface {}", tunnel::INTERFACE),
        ip if ip != inviter.resolve()?.ip() => {
            ", and check the cable of the mirror's link".to_owned()
        }
        _ => String::new(),
    };
    bail!("{problem}{place}. Then run `holdfast join` again, without the token")
}

/// The firewalls that block the mirror or clients, once this host's node has a quorum.
pub async fn find_firewalls(
    record: &SetupRecord,
    config: &NodeConfig,
) -> anyhow::Result<Vec<String>> {
    let mut client = AdminClient::connect(&DataDirectory::at(&config.data_directory)).await?;
    let status = client.status().await?;
    let is_reached = |host: &&PlannedHost| {
        let node = status.nodes.iter().find(|node| node.id == host.node && node.id != status.node);
        node.is_some_and(|node| node.contact_state() == Some(pb::contact::State::Reached))
    };
    let own = record.plan.listen_address(record.host()?)?.ip();
    // Other nodes test only the address of this host's node. `holdfast join` has tested any other link.
    let mirrors_at_own = record.plan.mirror.is_some()
        && record.serves_clients()
        && RESOURCE.peer_addresses()?.is_some_and(|ends| ends.contains(&own));
    let mut problems = Vec::new();
    for host in record.plan.hosts().filter(is_reached) {
        if !host.is_arbiter {
            problems.extend(outgoing(host, SocketAddr::new(host.resolve()?.ip(), SMB_PORT)).await);
        }
        let has_mirror = mirrors_at_own && !host.is_arbiter;
        let ports = [SMB_PORT].into_iter().chain(has_mirror.then_some(MIRROR_PORT));
        for port in ports.filter(|_| record.serves_clients()) {
            problems.extend(incoming(&mut client, host, SocketAddr::new(own, port)).await?);
        }
    }
    Ok(problems)
}

async fn outgoing(host: &PlannedHost, address: SocketAddr) -> Option<String> {
    let cause = match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Err(error)) if error.kind() != io::ErrorKind::ConnectionRefused => error.to_string(),
        Ok(_) => return None,
        Err(_) => "no answer".to_owned(),
    };
    Some(format!(
        "this host cannot connect to {address} ({cause}). Open TCP port {} in the firewall of {}",
        address.port(),
        host.address
    ))
}

async fn incoming(
    client: &mut AdminClient,
    from: &PlannedHost,
    address: SocketAddr,
) -> anyhow::Result<Option<String>> {
    let request = pb::TestClientPortRequest { node: from.node, address: address.to_string() };
    let reply = client.test_client_port(request).await?;
    let is_blocked = reply.why.starts_with("no answer")
        || reply.why == io::Error::from(Errno::HOSTUNREACH).to_string();
    Ok((reply.outcome() == Outcome::Failed && is_blocked).then(|| {
        format!(
            "{} cannot connect to this host at {address} ({}). Open TCP port {} in this host's firewall",
            from.address,
            printable(&reply.why),
            address.port()
        )
    }))
}
