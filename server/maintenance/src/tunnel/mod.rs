//! The WireGuard tunnel of a mirror that has no link of its own. `docs/design/mirror-tunnel.md` has the reasons.
//!
//! The server that has the mirror invites the other one with a [`TunnelOffer`]. Its mount helper then calls the invited
//! host, where `holdfast join` answers with its public key. Each private key stays in the settings of its own host.

mod channel;
mod interface;
mod invitee;
mod inviter;
mod settings;

use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

pub use interface::{INTERFACE, check_host};
pub use invitee::accept_offer;
pub use inviter::{activate, has_answer, offer_to};
use settings::{SettingsLock, TunnelSettings};
pub use settings::{TunnelOffer, first_addresses};

const KEEP_INTERVAL: Duration = Duration::from_secs(2);

/// Gives the first server a new key and the interface, without a peer.
pub fn create() -> anyhow::Result<()> {
    let lock = SettingsLock::acquire()?;
    let settings = TunnelSettings::new(first_addresses().0);
    settings.save(&lock)?;
    interface::recreate(&settings).map(drop)
}

/// Makes the interface match the settings, if this host has any.
pub fn bring_up() -> anyhow::Result<()> {
    let Some(lock) = SettingsLock::acquire_existing()? else { return Ok(()) };
    TunnelSettings::load(&lock)?
        .map_or(Ok(()), |settings| interface::configure(&settings).map(drop))
}

/// Removes the interface and the settings, if this host has any.
pub fn remove() -> anyhow::Result<()> {
    let Some(lock) = SettingsLock::acquire_existing()? else { return Ok(()) };
    interface::remove()?;
    TunnelSettings::remove(&lock)
}

/// The mount helper's part: keeps the interface, and calls an invited server. Nothing removes the interface at a stop,
/// because DRBD runs on without the helper.
pub async fn keep() -> ! {
    let mut reported = None;
    loop {
        let round = spawn_blocking(|| bring_up().and_then(|()| inviter::call_invitee())).await;
        let problem = round.map_err(anyhow::Error::from).flatten().err();
        let problem = problem.map(|error| format!("{error:#}"));
        if let Some(problem) = problem.as_ref().filter(|_| problem != reported) {
            tracing::error!("the tunnel of the mirror: {problem}");
        }
        reported = problem;
        sleep(KEEP_INTERVAL).await;
    }
}
