//! Turns one host off, confirms that, and turns it on again.
//!
//! The caller stops waiting as soon as any node has brought a proof. Each cycle therefore runs in a task of its own:
//! one that was interrupted would leave the host off.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, oneshot};
use tokio::time::sleep;

use super::program::{AgentProgram, PowerState};
use crate::fence::error::{FenceMethodError, method_error};

const POWER_ON_ATTEMPTS: u32 = 5;

/// When a host is turned on again.
#[derive(Clone, Copy, Debug)]
pub(super) struct PowerOnDelays {
    /// Lets the proof reach the log first. Until then other nodes begin cycles, which would hit the host as it boots.
    pub after_proof: Duration,
    /// A failed attempt may have turned the host off all the same. A further attempt within this time takes over.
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

/// The power of one host.
pub(super) struct PowerSwitch {
    pub program: AgentProgram,
    /// `None`: the host stays off.
    power_on_delays: Option<PowerOnDelays>,
    /// The number of cycles that have begun. Locked while the agent switches the power.
    cycles_started: Mutex<u64>,
}

impl PowerSwitch {
    pub(super) fn new(
        program: AgentProgram,
        power_on_delays: Option<PowerOnDelays>,
    ) -> PowerSwitch {
        PowerSwitch { program, power_on_delays, cycles_started: Mutex::new(0) }
    }

    /// Succeeds once the host was seen to be off.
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

    /// Turns the host on, unless a cycle after `run_power_cycle` has begun. That one does it then.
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
