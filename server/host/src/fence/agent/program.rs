//! Runs a fence agent: one action for one host, with `key=value` lines on standard input.
//!
//! Secrets are read from their files for each run, and are redacted from the agent's output before it is logged or
//! shown.

use std::fs::{self, File};
use std::io::BufReader;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use holdfast_system::input::SizeLimit;
use holdfast_system::program::ExternalCommand;
use holdfast_system::program::supervised::{Termination, run_with_input};
use zeroize::Zeroizing;

use super::metadata::AgentMetadata;
use crate::config::AgentParameters;
use crate::fence::error::{FenceMethodError, method_error};

/// The most output of an agent that is read, in bytes. Metadata have about 10 KiB.
const OUTPUT_MAX: usize = 256 << 10;
/// How many of the last characters of the output are shown. Agents print the reason of a failure last.
const OUTPUT_TAIL_MAX: usize = 500;
/// The shortest fragment of a secret that is redacted. Shorter ones occur in any text.
const SECRET_PART_MIN: usize = 3;
/// Exit status of the action `status` for a host that is off.
const EXIT_STATUS_OFF: i32 = 2;
/// What the library of the agents prints if it finds the host in the requested state.
const ALREADY_MESSAGE: &str = "Success: Already";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PowerState {
    On,
    Off,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SwitchOutcome {
    Switched,
    /// The agent has found the host in the requested state, and has done nothing.
    Unchanged,
}

/// An agent with the parameters for one host.
pub(super) struct AgentProgram {
    pub command: ExternalCommand,
    pub parameters: AgentParameters,
}

/// The result of one run of the agent.
struct ActionResult {
    action: &'static str,
    termination: Termination,
    /// The end of the agent's output, with secrets redacted.
    output: String,
}

impl ActionResult {
    fn into_error(self) -> FenceMethodError {
        method_error!("action \"{}\": {}: {}", self.action, self.termination, self.output)
    }
}

impl AgentProgram {
    /// Switches the power. The agent waits until the controller reports the new state.
    pub(super) async fn set_power(
        &self,
        state: PowerState,
    ) -> Result<SwitchOutcome, FenceMethodError> {
        let action = match state {
            PowerState::On => "on",
            PowerState::Off => "off",
        };
        let result = self.run(action).await?;
        match result.termination {
            Termination::Exited(0) if result.output.contains(ALREADY_MESSAGE) => {
                Ok(SwitchOutcome::Unchanged)
            }
            Termination::Exited(0) => Ok(SwitchOutcome::Switched),
            _ => Err(result.into_error()),
        }
    }

    pub(super) async fn power_state(&self) -> Result<PowerState, FenceMethodError> {
        let result = self.run("status").await?;
        match result.termination {
            Termination::Exited(0) => Ok(PowerState::On),
            Termination::Exited(EXIT_STATUS_OFF) => Ok(PowerState::Off),
            _ => Err(result.into_error()),
        }
    }

    /// Fails if every user of this host can read a secret.
    pub(super) fn check_secret_files(&self) -> Result<(), FenceMethodError> {
        for path in self.parameters.secret_files.values() {
            let shown = path.display();
            let metadata = fs::metadata(path).map_err(|error| unreadable_secret(path, &error))?;
            if metadata.mode() & 0o007 != 0 {
                return Err(method_error!(
                    "every user has access to the secret in {shown}: chmod o= {shown}"
                ));
            }
        }
        Ok(())
    }

    async fn run(&self, action: &'static str) -> Result<ActionResult, FenceMethodError> {
        let mut lines = Zeroizing::new(format!("action={action}\n"));
        for (name, value) in &self.parameters.values {
            lines.extend([name, "=", value, "\n"]);
        }
        let mut secrets = Vec::new();
        for (name, path) in &self.parameters.secret_files {
            let secret = read_secret(path)?;
            lines.extend([name, "=", &secret, "\n"]);
            secrets.push(secret);
        }
        let (termination, output) =
            run_with_input(&self.command, lines.as_bytes(), OUTPUT_MAX).await;
        let output = match output.complete_text() {
            Some(text) => output_tail(&redact(&text, &secrets)),
            // The truncation may have left a part of a secret, which `redact` would not find.
            None => "its output is too long to be shown".to_owned(),
        };
        Ok(ActionResult { action, termination, output })
    }
}

/// Runs an agent with `-o metadata`, and parses the actions and parameters that it lists.
pub(super) async fn read_metadata(
    agent: &ExternalCommand,
) -> Result<AgentMetadata, FenceMethodError> {
    let arguments = vec!["-o".to_owned(), "metadata".to_owned()];
    let command = ExternalCommand { arguments, ..agent.clone() };
    let (termination, output) = run_with_input(&command, &[], OUTPUT_MAX).await;
    let text = output.complete_text().unwrap_or_default();
    // Warnings of the interpreter may come first.
    let start = text.find("<resource-agent").filter(|_| termination == Termination::Exited(0));
    let Some(start) = start else {
        return Err(method_error!(
            "\"-o metadata\" describes no fence agent ({termination}: {}); name an agent of Pacemaker, or \
             use fence.command",
            output_tail(&text)
        ));
    };
    AgentMetadata::parse(&text[start..])
        .map_err(|error| method_error!("its metadata are not valid XML: {error}; install it again"))
}

fn read_secret(path: &Path) -> Result<Zeroizing<String>, FenceMethodError> {
    let file = File::open(path).map_err(|error| unreadable_secret(path, &error))?;
    let secret = holdfast_system::input::read_line(BufReader::new(file), SizeLimit::PASSWORD)
        .map_err(|error| method_error!("{}: {error}", path.display()))?;
    match secret.trim().is_empty() {
        true => {
            Err(method_error!("{} is empty; write the secret in its first line", path.display()))
        }
        false => Ok(secret),
    }
}

fn unreadable_secret(path: &Path, error: &std::io::Error) -> FenceMethodError {
    method_error!("{}: {error}; the node's user must be able to read this file", path.display())
}

fn redact(text: &str, secrets: &[Zeroizing<String>]) -> String {
    // Agents quote a secret for the shell, which changes its quotes and backslashes. The parts between these are
    // therefore removed, too, the longest first.
    let secrets = secrets.iter().map(|secret| secret.trim());
    let parts = secrets.clone().flat_map(|secret| secret.split(['\'', '"', '\\']));
    let mut parts: Vec<&str> =
        parts.filter(|part| part.len() >= SECRET_PART_MIN).chain(secrets).collect();
    parts.sort_by_key(|part| std::cmp::Reverse(part.len()));
    parts.into_iter().fold(text.to_owned(), |text, part| text.replace(part, "***"))
}

/// The end of a text, as one printable line.
fn output_tail(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let skipped = line.chars().count().saturating_sub(OUTPUT_TAIL_MAX);
    line.chars().skip(skipped).filter(|character| !character.is_control()).collect()
}
