//! Ends of storage steps for which no client waits. They travel in the entry of this node's next command.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

use crate::command::Command;
use crate::sometimes;
use crate::state::NameHolder;

/// How long an end waits for a command. Clients of other nodes may wait for its name meanwhile.
const DEFERRAL: Duration = Duration::from_millis(5);
/// How long the command that carries an end gets for its commit.
const COMMIT_ALLOWANCE: Duration = Duration::from_millis(200);

#[derive(Default)]
pub struct DeferredEnds(Mutex<Vec<NameHolder>>);

impl DeferredEnds {
    /// Offers the end of `step` to the next command, from this call on. The future resolves once the step has either ended
    /// or needs an entry of its own.
    pub fn offer(self: &Arc<Self>, step: NameHolder) -> impl Future<Output = ()> + use<> {
        self.0.lock().push(step);
        let ends = Arc::clone(self);
        async move {
            sleep(DEFERRAL).await;
            let is_carried = ends.0.lock().extract_if(.., |offered| *offered == step).count() == 0;
            if is_carried {
                sleep(COMMIT_ALLOWANCE).await;
            }
        }
    }

    /// Waits until the ends that are offered now have been submitted.
    pub async fn wait_until_submitted(&self) {
        if !self.0.lock().is_empty() {
            sleep(2 * DEFERRAL).await;
        }
    }

    /// Adds the offered ends to `command`, if it can carry them.
    pub fn attach_to(&self, command: Command) -> Command {
        let mut steps = self.0.lock();
        if steps.is_empty() || !command.may_carry_step_ends() {
            return command;
        }
        sometimes!("command_carries_the_end_of_a_step");
        let mut intents = Vec::new();
        let mut duties = Vec::new();
        for step in steps.drain(..) {
            match step {
                NameHolder::Intent(intent) => intents.push(intent),
                NameHolder::Duty(duty) => duties.push(duty),
            }
        }
        Command::AfterSteps { intents, duties, command: Box::new(command) }
    }
}
