//! The side of a new server: `holdfast join` answers the offer, and tests the tunnel.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use holdfast_admin::drill::MIRROR_PORT;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_system::input::printable;

use super::channel::{self, PROBE_BYTES, PairingChannel, PairingMessage, TUNNEL_TIMEOUT};
use super::interface::{self, INTERFACE};
use super::settings::{InviteeAnswer, SettingsLock, TunnelOffer, TunnelSettings};

/// The inviter's helper calls several times within this time.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns when the inviter has this host's answer. `own` is the address of this host's node, which does not run yet.
pub fn accept_offer(offer: &TunnelOffer, own: SocketAddr, uses_tunnel: bool) -> anyhow::Result<()> {
    let inviter = offer.inviter.endpoint;
    let mut answer = InviteeAnswer::Clear;
    let mut test_listener = None;
    if uses_tunnel {
        let lock = SettingsLock::acquire()?;
        let settings =
            TunnelSettings { peer: Some(offer.inviter), ..TunnelSettings::new(offer.address) };
        settings.save(&lock)?;
        answer = InviteeAnswer::Tunnel { public_key: interface::recreate(&settings)? };
        test_listener = Some(listen((offer.address, MIRROR_PORT).into())?);
    }
    let stream = channel::await_call(&listen(own)?, HostClock.boot() + CALL_TIMEOUT)?;
    let stream = stream.with_context(|| {
        format!(
            "the mount helper of {inviter} has not called this host at {own}. Check that holdfast-mount runs there, and \
             repeat `holdfast setup` or `holdfast invite` there"
        )
    })?;
    let mut channel = PairingChannel::open(stream, &offer.secret, false)?;
    let mut exchange =
        |message, expected| match channel.send(&message).and_then(|()| channel.receive()) {
            Ok(reply) if reply == expected => Ok(()),
            Ok(PairingMessage::Refused(reason)) => {
                Err(anyhow!("{inviter} refuses: {}", printable(&reason)))
            }
            Ok(other) => Err(anyhow!("{inviter} has sent {other:?} instead of {expected:?}")),
            Err(error) => Err(anyhow!("the pairing with {inviter} has failed: {error}")),
        };
    exchange(PairingMessage::Propose(answer), PairingMessage::Ready)?;
    test_listener.map(|listener| test_tunnel(&listener, offer)).transpose()?;
    exchange(PairingMessage::Commit, PairingMessage::Committed)
}

fn listen(address: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).map_err(|error| anyhow!("cannot listen at {address}: {error}"))
}

/// Returns the inviter's probe to it.
fn test_tunnel(listener: &TcpListener, offer: &TunnelOffer) -> anyhow::Result<()> {
    let inviter = offer.inviter.endpoint;
    let Some(mut stream) = channel::await_call(listener, HostClock.boot() + TUNNEL_TIMEOUT)? else {
        if interface::has_shaken_hands()? {
            bail!(
                "{inviter} cannot connect to this host through the tunnel. Open TCP port {MIRROR_PORT} for the interface \
                 {INTERFACE} in this host's firewall"
            );
        }
        let alternative =
            if offer.allows_clear { ", or do without encryption by --mirror-in-clear" } else { "" };
        bail!(
            "WireGuard gets no answer from {inviter}. Open UDP port {MIRROR_PORT} in the firewalls of both servers{alternative}"
        );
    };
    channel::set_timeouts(&stream, TUNNEL_TIMEOUT)?;
    let mut probe = vec![0; PROBE_BYTES];
    stream.read_exact(&mut probe).and_then(|()| stream.write_all(&probe)).map_err(|_| {
        anyhow!(
            "large packets from {inviter} do not pass the tunnel. Give both hosts an MTU that the network between them carries"
        )
    })
}
