//! The side of the server that has the mirror: its offer, its calls, and the change of the mirror's peer.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use holdfast_admin::drill::MIRROR_PORT;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_mounter::drbd::MirrorEnds;

use super::channel::{self, PROBE_BYTES, PairingChannel, PairingMessage, TUNNEL_TIMEOUT};
use super::interface;
use super::settings::{
    Invitee, InviteeAnswer, SettingsLock, TunnelOffer, TunnelPeer, TunnelSettings, first_addresses,
    random_bytes,
};

const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than a token is valid, because a host can continue its join later.
const CALL_PERIOD: Duration = Duration::from_hours(7 * 24);

/// Has the helper call the host of a new server. A repetition makes the same offer, which that host may have already.
///
/// `clear_ends` is the mirror without a tunnel. With `is_due`, the answer takes effect without [`activate`].
pub fn offer_to(
    node: u64,
    pairing_address: SocketAddr,
    clear_ends: MirrorEnds,
    is_due: bool,
) -> anyhow::Result<TunnelOffer> {
    let lock = SettingsLock::acquire()?;
    let stored = TunnelSettings::load(&lock)?;
    if stored.is_none() {
        interface::remove()?;
    }
    let mut settings = stored.unwrap_or_else(|| TunnelSettings::new(first_addresses().0));
    let endpoint = clear_ends.own.ip();
    let calls_until = (HostClock.wall() + CALL_PERIOD).as_secs();
    let invitee = match settings.invitee.take() {
        Some(same) if same.node == node && same.pairing_address == pairing_address => {
            Invitee { clear_ends, calls_until, ..same }
        }
        _ => Invitee {
            node,
            pairing_address,
            secret: random_bytes(),
            address: settings.free_address(),
            clear_ends,
            allows_clear: settings.peer.is_none(),
            is_due,
            calls_until,
            answer: None,
        },
    };
    let Invitee { address, secret, allows_clear, .. } = invitee;
    settings.invitee = Some(invitee);
    settings.save(&lock)?;
    let public_key = interface::configure(&settings)?;
    let inviter = TunnelPeer { public_key, endpoint, address: settings.address };
    Ok(TunnelOffer { inviter, address, secret, allows_clear })
}

/// False while the host of this node has an offer that it has not answered.
pub fn has_answer(node: u64) -> anyhow::Result<bool> {
    let invitee = current_invitee()?;
    Ok(invitee.is_none_or(|invitee| invitee.node != node || invitee.answer.is_some()))
}

fn current_invitee() -> anyhow::Result<Option<Invitee>> {
    let Some(lock) = SettingsLock::acquire_existing()? else { return Ok(None) };
    Ok(TunnelSettings::load(&lock)?.and_then(|settings| settings.invitee))
}

/// Makes the invited server of this node the mirror's peer. The former peer loses its access to the tunnel.
pub fn activate(node: u64) -> anyhow::Result<()> {
    change_invitee(|invitee| invitee.is_due |= invitee.node == node)
}

/// Saves the change, and then carries out an answer that is due. Each step can be repeated.
fn change_invitee(change: impl FnOnce(&mut Invitee)) -> anyhow::Result<()> {
    let lock = SettingsLock::acquire()?;
    let Some(mut settings) = TunnelSettings::load(&lock)? else { return Ok(()) };
    let Some(invitee) = &mut settings.invitee else { return Ok(()) };
    change(invitee);
    let invitee = invitee.clone();
    let Some(answer) = invitee.answer.filter(|_| invitee.is_due) else {
        return settings.save(&lock);
    };
    settings.peer = invitee.as_peer(answer);
    settings.save(&lock)?;
    if answer == InviteeAnswer::Clear {
        invitee.clear_ends.apply()?;
        interface::remove()?;
        return TunnelSettings::remove(&lock);
    }
    interface::configure(&settings)?;
    Ok(invitee.clear_ends.between(settings.address.into(), invitee.address.into()).apply()?)
}

/// Pairs with the invited host, if `holdfast join` waits there.
pub(super) fn call_invitee() -> anyhow::Result<()> {
    let is_awaited = |invitee: &Invitee| HostClock.wall().as_secs() < invitee.calls_until;
    let Some(invitee) = current_invitee()?.filter(is_awaited) else { return Ok(()) };
    let opened = channel::call(invitee.pairing_address, CALL_TIMEOUT)
        .and_then(|stream| PairingChannel::open(stream, &invitee.secret, true));
    // The host is off, or `holdfast join` has not come this far.
    let Ok(mut channel) = opened else { return Ok(()) };
    let paired = pair(&mut channel, &invitee);
    let sent = channel.send(&match &paired {
        Ok(()) => PairingMessage::Committed,
        Err(error) => PairingMessage::Refused(format!("{error:#}")),
    });
    let host = invitee.pairing_address.ip();
    paired.and(sent.map_err(Into::into)).with_context(|| format!("{host} is not paired"))
}

fn pair(channel: &mut PairingChannel, invitee: &Invitee) -> anyhow::Result<()> {
    let PairingMessage::Propose(answer) = channel.receive()? else {
        bail!("it has proposed nothing")
    };
    let candidate = invitee.as_peer(answer);
    ensure!(candidate.is_some() || invitee.allows_clear, "the mirror is encrypted, and stays so");
    candidate.map(admit_for_test).transpose()?;
    channel.send(&PairingMessage::Ready)?;
    let tested = candidate.map(test_tunnel).transpose();
    ensure!(channel.receive()? == PairingMessage::Commit, "it has not confirmed its proposal");
    tested.context("large packets do not return through the tunnel: check the MTU of both hosts and of the switches")?;
    let mut is_current = false;
    change_invitee(|current| {
        is_current = current.secret == invitee.secret;
        current.answer = is_current.then_some(answer).or(current.answer);
    })?;
    ensure!(is_current, "another host has been invited meanwhile");
    // The calls end last, so that an interrupted pairing is repeated.
    change_invitee(|current| current.calls_until = 0)?;
    match answer {
        InviteeAnswer::Tunnel { .. } => {
            tracing::info!("node {} mirrors through the tunnel", invitee.node)
        }
        InviteeAnswer::Clear => tracing::warn!("node {} mirrors in clear", invitee.node),
    }
    Ok(())
}

/// The helper's next round removes the peer again, unless the settings have it by then.
fn admit_for_test(candidate: TunnelPeer) -> anyhow::Result<()> {
    let lock = SettingsLock::acquire()?;
    let settings = TunnelSettings::load(&lock)?.context("the invitation has been withdrawn")?;
    let mut peers = settings.peers();
    peers.retain(|peer| peer.address != candidate.address);
    peers.push(candidate);
    interface::configure_with(&settings, &peers).map(drop)
}

fn test_tunnel(peer: TunnelPeer) -> io::Result<()> {
    let mut stream = channel::call((peer.address, MIRROR_PORT).into(), TUNNEL_TIMEOUT)?;
    let mut probe = vec![0; PROBE_BYTES];
    stream.write_all(&probe)?;
    stream.read_exact(&mut probe)
}
