//! What the subcommands of `holdfast` share: argument parsers, prompts, signals and JSON output.

pub mod argument_values;
pub mod confirmation;
pub mod fence_wait;
mod journal;
pub mod json;
pub mod listing;
pub mod log;
pub mod node_account;
pub mod node_selector;
pub mod password;
pub mod plural;
pub mod progress_poller;
pub mod share_address;
pub mod share_lookup;
pub mod stop_signal;

/// Result of a command. `main` prints the error, if there is one.
pub type CommandResult = anyhow::Result<()>;

/// Runs a short command on a single-threaded runtime.
pub fn block_on<T>(command: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(command)
}
