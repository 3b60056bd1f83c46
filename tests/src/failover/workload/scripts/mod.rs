//! Scripts: what two clients do in turn, and which responses they must get, whichever node dies meanwhile.

mod durable;
mod lease;
mod lock;
mod replay;

use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use clap::ValueEnum;
use holdfast_proto::types::LeaseState;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::super::history::HandleId;
use super::handle::HandlePurpose;
use super::worker::WorkloadClient;

/// Time limit for a client to receive a lease break, failover included.
const LEASE_BREAK_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// What is played.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
pub enum Script {
    /// A persistent open outlives its connection and its session, is nobody else's, and ends with CLOSE
    Durable,
    /// Leases are granted, broken and granted again as two clients open, read and write a file
    Lease,
    /// A byte-range lock keeps the other client out, and passes to the client that waits for it
    Lock,
    /// Requests whose answers were lost are sent again, and take effect once
    Replay,
}

impl Script {
    pub const ALL: [Script; 4] = [Script::Durable, Script::Lease, Script::Lock, Script::Replay];

    /// Name of the script on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Script::Durable => "durable",
            Script::Lease => "lease",
            Script::Lock => "lock",
            Script::Replay => "replay",
        }
    }

    /// Plays the script once, on a new file. The error describes the first wrong response.
    pub async fn play(self, clients: &mut ScriptClients, turn: u64) -> anyhow::Result<()> {
        let file = clients.a.workload.scripted_file(turn);
        match self {
            Script::Durable => durable::play(clients, file).await,
            Script::Lease => lease::play(clients, file).await,
            Script::Lock => lock::play(clients, file).await,
            Script::Replay => replay::play(clients, file).await,
        }
    }
}

/// The two clients of a script.
pub struct ScriptClients {
    pub a: WorkloadClient,
    pub b: WorkloadClient,
}

impl ScriptClients {
    /// Both clients close their handles and disconnect.
    pub async fn finish(&mut self) {
        self.a.finish().await;
        self.b.finish().await;
    }
}

/// Lets one client act while the other stays connected and receives lease breaks.
async fn act<T>(
    actor: &mut WorkloadClient,
    other: &mut WorkloadClient,
    action: impl AsyncFnOnce(&mut WorkloadClient) -> T,
) -> T {
    let done = Notify::new();
    let acting = async {
        let result = action(actor).await;
        done.notify_one();
        result
    };
    tokio::join!(acting, other.stay_connected_until(&done)).0
}

/// Opens a file with one client while the other stays connected.
async fn open(
    actor: &mut WorkloadClient,
    other: &mut WorkloadClient,
    file: &str,
    lease: LeaseState,
) -> anyhow::Result<HandleId> {
    let opened = act(actor, other, async |actor| {
        actor.open(file.to_owned(), HandlePurpose::Shared, lease).await
    });
    opened.await.ok_or_else(|| anyhow!("{file} is not opened"))
}

/// Waits until the client's lease has the state `expected`.
async fn await_lease_state(
    worker: &WorkloadClient,
    handle: HandleId,
    expected: LeaseState,
) -> anyhow::Result<()> {
    let started_at = Instant::now();
    loop {
        let state = worker.lease_of(handle);
        if state == expected {
            return Ok(());
        }
        if started_at.elapsed() > LEASE_BREAK_TIMEOUT {
            bail!("a lease is {state:?}, and should be {expected:?}");
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn expect(condition: bool, failure: &str) -> anyhow::Result<()> {
    ensure!(condition, "{failure}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_the_command_line() {
        for script in Script::ALL {
            let value = script.to_possible_value().expect("not hidden");
            assert_eq!(value.get_name(), script.name());
        }
    }
}
