//! Turns one host off, confirms that, and turns it on again.
//!
//! The caller stops waiting as soon as any node has obtained a proof. Each power cycle therefore runs in a task of its
//! own: a cancelled cycle would leave the host off.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, oneshot};
use tokio::time::sleep;

use super::program::{AgentProgram, PowerState};
use crate::fence::error::{FenceMethodError, method_error};

const POWER_ON_ATTEMPTS: u32 = 5;

/// The delays before a fenced host is turned on again.
#[derive(Clone, Copy, Debug)]
pub(super) struct PowerOnDelays {
    /// Time for the proof to reach the log. Until then other nodes start power cycles, which would hit the host as it
    /// boots.
    pub after_proof: Duration,
    /// A failed attempt may still have turned the host off. A new cycle within this time takes over turning it on.
    pub after_failure: Duration,
    pub between_attempts: Duration,
}

impl PowerOnDelays {
    pub(super) const DEFAULT: PowerOnDelays = PowerOnDelays {
        after_proof: Duration::from_secs(5),
        after_failure: Duration::from_secs(30),
        between_attempts: Duration::from_secs(10),
    };
}

/// Switches the power of one host, one cycle at a time.
pub(super) struct PowerSwitch {
    pub program: AgentProgram,
    /// `None`: the host stays off.
    power_on_delays: Option<PowerOnDelays>,
    /// The number of cycles started so far, which is also the number of the latest one. Locked while the agent switches
    /// the power.
    cycles_started: Mutex<u64>,
}

impl PowerSwitch {
    pub(super) fn new(
        program: AgentProgram,
        power_on_delays: Option<PowerOnDelays>,
    ) -> PowerSwitch {
        PowerSwitch { program, power_on_delays, cycles_started: Mutex::new(0) }
    }

    /// Starts a power cycle, and succeeds once the host is confirmed to be off.
    pub(super) async fn turn_off(self: &Arc<Self>) -> Result<(), FenceMethodError> {
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(Arc::clone(self).run_power_cycle(sender));
        receiver.await.unwrap_or_else(|_| Err(method_error!("the node is shutting down")))
    }

    async fn run_power_cycle(
        self: Arc<Self>,
        result_sender: oneshot::Sender<Result<(), FenceMethodError>>,
    ) {
        let mut cycles_started = self.cycles_started.lock().await;
        if result_sender.is_closed() {
            return;
        }
        *cycles_started += 1;
        let cycle = *cycles_started;
        let result = self.turn_off_and_confirm().await;
        drop(cycles_started);
        let is_confirmed = result.is_ok();
        if result_sender.send(result).is_err() {
            tracing::debug!("the result of the fence agent is no longer needed");
        }
        if let Some(delays) = self.power_on_delays {
            sleep(if is_confirmed { delays.after_proof } else { delays.after_failure }).await;
            self.turn_on(cycle, delays.between_attempts).await;
        }
    }

    async fn turn_off_and_confirm(&self) -> Result<(), FenceMethodError> {
        self.program.set_power(PowerState::Off).await?;
        match self.program.power_state().await? {
            PowerState::Off => Ok(()),
            PowerState::On => {
                Err(method_error!("action \"off\" has succeeded, but the host is on"))
            }
        }
    }

    /// Turns the host on after the cycle with the number `cycle`. If a later cycle has started, the host is left to
    /// that one.
    async fn turn_on(&self, cycle: u64, retry_interval: Duration) {
        for attempt in 1..=POWER_ON_ATTEMPTS {
            let cycles_started = self.cycles_started.lock().await;
            if *cycles_started != cycle {
                return;
            }
            match self.program.set_power(PowerState::On).await {
                Ok(()) => return tracing::info!("the fence agent has turned the host on again"),
                Err(error) => tracing::warn!(attempt, %error, "cannot turn a fenced host on again"),
            }
            drop(cycles_started);
            sleep(retry_interval).await;
        }
        tracing::error!("a fenced host may be off: turn it on by hand");
    }
}
