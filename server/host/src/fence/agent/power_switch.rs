//! Turns one host off, confirms that, and turns it on again.
//!
//! The caller stops waiting as soon as any node has obtained a proof. Each power cycle therefore runs in a task of its
//! own: a cancelled cycle would leave the host off.
//!
//! Agents for hypervisors report a suspended machine as off, and their `on` resumes its kernel with the writes that it
//! still holds. A host is therefore turned on only if this switch has turned it off.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, oneshot};
use tokio::time::sleep;

use super::program::{AgentProgram, PowerState, SwitchOutcome};
use crate::fence::error::{FenceMethodError, method_error};

const POWER_ON_ATTEMPTS: u32 = 5;
const FOUND_OFF_WARNING: &str = "the host was off already, so this node will not turn it on. If it is a suspended \
    virtual machine, discard its saved state: resuming it overwrites newer data";

/// The delays before a fenced host is turned on again.
#[derive(Clone, Copy, Debug)]
pub(super) struct PowerOnDelays {
    /// Time for the proof to reach the log. Until then other nodes start power cycles, which would hit the host as it
    /// boots.
    pub after_proof: Duration,
    /// For a host that was turned off without a confirmation. A new cycle within this time takes over turning it on.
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
    /// Locked while the agent runs.
    state: Mutex<SwitchState>,
}

#[derive(Default)]
struct SwitchState {
    /// The number of cycles started so far, which is also the number of the latest one.
    cycles_started: u64,
    /// This switch has turned the host off, and has not seen it on since.
    has_turned_off: bool,
}

type ResultSender = oneshot::Sender<Result<(), FenceMethodError>>;

impl PowerSwitch {
    pub(super) fn new(
        program: AgentProgram,
        power_on_delays: Option<PowerOnDelays>,
    ) -> PowerSwitch {
        PowerSwitch { program, power_on_delays, state: Mutex::default() }
    }

    /// Starts a power cycle, and succeeds once the host is confirmed to be off.
    pub(super) async fn turn_off(self: &Arc<Self>) -> Result<(), FenceMethodError> {
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(Arc::clone(self).run_power_cycle(sender));
        receiver.await.unwrap_or_else(|_| Err(method_error!("the node is shutting down")))
    }

    async fn run_power_cycle(self: Arc<Self>, result_sender: ResultSender) {
        let mut state = self.state.lock().await;
        if result_sender.is_closed() {
            return;
        }
        state.cycles_started += 1;
        let cycle = state.cycles_started;
        let result = self.turn_off_and_confirm(&mut state, &result_sender).await;
        drop(state);
        let is_confirmed = result.is_ok();
        if result_sender.send(result).is_err() {
            tracing::debug!("the result of the fence agent is no longer needed");
        }
        if let Some(delays) = self.power_on_delays {
            sleep(if is_confirmed { delays.after_proof } else { delays.after_failure }).await;
            self.turn_on(cycle, delays.between_attempts).await;
        }
    }

    async fn turn_off_and_confirm(
        &self,
        state: &mut SwitchState,
        result_sender: &ResultSender,
    ) -> Result<(), FenceMethodError> {
        if self.program.power_state().await? == PowerState::Off {
            if !state.has_turned_off {
                tracing::warn!("{FOUND_OFF_WARNING}");
            }
            return Ok(());
        }
        state.has_turned_off = false;
        // Controllers take seconds to answer. The node may have restarted meanwhile, and may serve already.
        if result_sender.is_closed() {
            return Err(method_error!("the fence is no longer needed"));
        }
        // An `off` that has failed does not count: a hypervisor refuses it while it suspends the machine.
        match self.program.set_power(PowerState::Off).await? {
            SwitchOutcome::Switched => state.has_turned_off = true,
            SwitchOutcome::Unchanged => tracing::warn!("{FOUND_OFF_WARNING}"),
        }
        if self.program.power_state().await? == PowerState::On {
            state.has_turned_off = false;
            return Err(method_error!("action \"off\" has succeeded, but the host is on"));
        }
        Ok(())
    }

    /// Turns the host on after the cycle with the number `cycle`. If a later cycle has started, the host is left to
    /// that one.
    async fn turn_on(&self, cycle: u64, retry_interval: Duration) {
        for attempt in 1..=POWER_ON_ATTEMPTS {
            let mut state = self.state.lock().await;
            if state.cycles_started != cycle || !state.has_turned_off {
                return;
            }
            // Once the host may be on, it may also be suspended before the next cycle.
            let result = self.program.set_power(PowerState::On).await;
            state.has_turned_off = result.is_err() && attempt < POWER_ON_ATTEMPTS;
            match result {
                Ok(_) => return tracing::info!("the fence agent has turned the host on again"),
                Err(error) => tracing::warn!(attempt, %error, "cannot turn a fenced host on again"),
            }
            drop(state);
            sleep(retry_interval).await;
        }
        tracing::error!("a fenced host may be off: turn it on by hand");
    }
}
