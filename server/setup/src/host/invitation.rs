//! The parcel by which the first host passes the plan and a certificate to another one, and the steps that follow a set-up.

use std::path::Path;

use anyhow::{anyhow, bail};
use holdfast_cli::cluster::token::{self, TOKEN_HOURS};
use holdfast_cluster::clock::HostClock;
use holdfast_host::certificates::{CertificateAuthority, JoinToken, NODE_VALIDITY_DAYS};
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::DataDirectory;
use holdfast_host::own_address::{self, is_address_of_this_host};
use holdfast_host::random::HostRandom;
use holdfast_maintenance::tunnel::{self, TunnelOffer};
use serde::{Deserialize, Serialize};

use super::console;
use super::mirror::mirror_ends;
use super::mirror_link::MirrorLink;
use super::plan::{ClusterPlan, PEER_PORT, PlannedHost};
use super::record::{NodeOrigin, SetupRecord};

const FIRST_USE: &str = "  holdfast user add NAME\n  \
    holdfast share add NAME\n  \
    holdfast address add ADDRESS    # a free address, at which clients connect";
const DRILL: &str = "  holdfast drill                  # tests a failover";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Invitation {
    plan: ClusterPlan,
    node: u64,
    /// The bytes of a certificate parcel.
    certificate: Vec<u8>,
    /// For a server: the key and the certificate of the console, in PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    console_identity: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tunnel_offer: Option<TunnelOffer>,
    /// The cluster runs already.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_late: bool,
}

/// Redeems a token of `holdfast setup`. A token for another host is refused before it is used up.
pub async fn accept(token: &JoinToken) -> anyhow::Result<SetupRecord> {
    let Some(host) = token.invited_host else {
        bail!(
            "this token is from `holdfast cluster certificates token`: pass it to `holdfast cluster init --token`"
        );
    };
    if !is_address_of_this_host(host) {
        bail!(
            "this token is for the host {host}, and this host does not have that address. The token is still valid"
        );
    }
    let renewal = format!(
        "For a new one, run `holdfast setup` or `holdfast invite` on {} again",
        token.address.ip()
    );
    let parcel = token::redeem(token, &renewal).await?;
    let invitation = serde_json::from_slice(&parcel).map_err(|_| {
        anyhow!(
            "the first host has another version of Holdfast. Install the same one here. {renewal}"
        )
    })?;
    let Invitation { plan, node, certificate, console_identity, tunnel_offer, is_late } =
        invitation;
    let origin = NodeOrigin::Token(token.parcel_id());
    Ok(SetupRecord {
        plan,
        node,
        origin,
        certificate: Some(certificate),
        console_identity,
        tunnel_offer,
        is_paired: false,
        disk: None,
        joins_later: is_late,
        is_installed: false,
    })
}

/// What the administrator does next. On the first host, this makes a token for each of `absent_hosts`.
/// `standby` is that of the moving volume, if there is one.
pub fn next_steps(
    record: &SetupRecord,
    config: &NodeConfig,
    absent_hosts: &[PlannedHost],
    standby: Option<&PlannedHost>,
) -> anyhow::Result<String> {
    if record.joins_later {
        let inviter = &record.plan.first_host.address;
        return Ok(format!(
            "This host is a member. `holdfast invite` on {inviter} shows the remaining steps.\n"
        ));
    }
    if record.plan.other_hosts.is_empty() {
        return Ok(format!(
            "Next:\n{FIRST_USE}\n\nThis server has no standby until you add other hosts with `holdfast invite`. That \
             needs the CA's directory: keep it in a safe place, because its key can issue node certificates.\n"
        ));
    }
    if absent_hosts.is_empty() {
        // The hosts that were set up earlier were examined by themselves, and an arbiter cannot test the storage.
        let doctor = if config.is_arbiter() { "  holdfast doctor\n" } else { "" };
        let drill_host = standby.map(|host| format!("; run it on the standby, {}", host.address));
        let drill_host = drill_host.unwrap_or_default();
        return Ok(format!(
            "All hosts are set up. Next, on a host with storage:\n{doctor}{FIRST_USE}\n{DRILL}{drill_host}\n\n\
             Move the CA's directory from {} to a safe place: its key can issue node certificates.\n",
            record.plan.first_host.address
        ));
    }
    match &record.origin {
        NodeOrigin::Setup(choices) => {
            issue_tokens(&record.plan, &choices.authority(), config, absent_hosts, false)
        }
        NodeOrigin::Token(_) => {
            let addresses: Vec<String> =
                absent_hosts.iter().map(|host| host.address.to_string()).collect();
            Ok(format!(
                "No node runs on {} yet, or a firewall blocks TCP port {PEER_PORT}. Continue there.\n",
                addresses.join(", ")
            ))
        }
    }
}

/// Returns the commands for `hosts`. `is_late` says that the cluster runs already.
pub fn issue_tokens(
    plan: &ClusterPlan,
    authority: &Path,
    config: &NodeConfig,
    hosts: &[PlannedHost],
    is_late: bool,
) -> anyhow::Result<String> {
    let authority = CertificateAuthority::open(authority).map_err(|error| {
        anyhow!("{error}. Tokens need the cluster's CA: put its directory back")
    })?;
    if authority.cluster_id() != plan.cluster_id() {
        bail!("{} is of another cluster", authority.trust_bundle_path().display());
    }
    let directory = DataDirectory::at(&config.data_directory);
    let mut text = format!(
        "Each of these commands works once, within {TOKEN_HOURS} hours. Keep them secret. Earlier ones no longer work.\n"
    );
    let own_address = own_address::of_node(config, None)?;
    for host in hosts {
        let certificate = authority.issue_parcel(host.id(), NODE_VALIDITY_DAYS, &HostClock)?;
        let certificate = certificate.to_bytes().to_vec();
        let has_console = plan.has_console && !host.is_arbiter;
        let invitation = Invitation {
            plan: plan.clone(),
            node: host.node,
            certificate,
            console_identity: has_console.then(console::read_identity).transpose()?,
            tunnel_offer: offer_tunnel(plan, host, is_late)?,
            is_late,
        };
        let mut token = JoinToken::new(own_address, &HostRandom);
        token.invited_host = Some(host.resolve()?.ip());
        token::store_parcel(
            &directory,
            host.id(),
            &token,
            &serde_json::to_vec(&invitation)?,
            TOKEN_HOURS,
        )?;
        // A shell would take the brackets of an IPv6 address for a pattern.
        let quote = if token.address.is_ipv6() { "'" } else { "" };
        let (role, disk) = match plan.mirror.as_ref().filter(|_| !host.is_arbiter) {
            Some(mirror) => (", with its own empty disk", format!("--disk {} ", mirror.first_disk)),
            None => ("", String::new()),
        };
        text += &format!(
            "\nOn {}, as root{role}:\n  holdfast join {disk}{quote}{token}{quote}\n",
            host.address
        );
    }
    Ok(text)
}

/// In a running cluster, `holdfast invite` decides when the new server becomes the mirror's peer.
fn offer_tunnel(
    plan: &ClusterPlan,
    host: &PlannedHost,
    is_late: bool,
) -> anyhow::Result<Option<TunnelOffer>> {
    if host.is_arbiter
        || plan.mirror.as_ref().is_none_or(|mirror| mirror.link != MirrorLink::Tunnel)
    {
        return Ok(None);
    }
    let ends = mirror_ends(plan, plan.first_host.node)?;
    tunnel::offer_to(host.node, host.resolve()?, ends, !is_late).map(Some)
}
