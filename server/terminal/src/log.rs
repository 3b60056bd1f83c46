//! The log of the commands that run as services.

use tracing_subscriber::EnvFilter;

use crate::journal::StandardError;

/// Log levels, unless the environment sets others. The two modules of openraft that are off report each call that meets a stopped
/// Raft as an error, also in an orderly stop. The cause of any other stop is logged where it occurs.
const DEFAULT_LOG_FILTER: &str =
    "info,openraft=error,openraft::raft=off,openraft::core::heartbeat=off";
/// Environment variable with the log levels.
const LOG_VARIABLE: &str = "HOLDFAST_LOG";
/// The crates that the log target `holdfast_server` includes, as `holdfast_NAME`.
const SERVER_CRATES: [&str; 15] = [
    "admin",
    "auth",
    "cli",
    "doctor",
    "host",
    "keeper",
    "keeper",
    "maintenance",
    "node",
    "rpc",
    "setup",
    "smb",
    "system",
    "terminal",
    "vfs",
];

/// Writes the log to standard error. No log line contains a secret.
pub fn log_to_stderr() {
    let requested = std::env::var(LOG_VARIABLE).unwrap_or_else(|_| DEFAULT_LOG_FILTER.to_owned());
    let filter = EnvFilter::try_new(expand_server_targets(&requested)).unwrap_or_else(|error| {
        eprintln!("{LOG_VARIABLE}=\"{requested}\": {error}; {DEFAULT_LOG_FILTER} is taken instead");
        EnvFilter::new(DEFAULT_LOG_FILTER)
    });
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(StandardError::detect())
        // Errors of the logger go to standard error, too. If that is closed, reporting them would
        // panic.
        .log_internal_errors(false)
        .with_ansi(false)
        .init();
}

/// Lets the documented target `holdfast_server` stand for all crates of the server, and `holdfast_server::smb` for
/// `holdfast_smb`.
fn expand_server_targets(filter: &str) -> String {
    let mut directives = Vec::new();
    for directive in filter.split(',') {
        directives.push(directive.to_owned());
        let Some(rest) = directive.strip_prefix("holdfast_server") else { continue };
        match rest.strip_prefix("::") {
            Some(module) => directives.push(format!("holdfast_{module}")),
            None => directives.extend(SERVER_CRATES.map(|name| format!("holdfast_{name}{rest}"))),
        }
    }
    directives.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_target_of_the_server_includes_its_crates() {
        assert_eq!(expand_server_targets(DEFAULT_LOG_FILTER), DEFAULT_LOG_FILTER);
        let whole = expand_server_targets("info,holdfast_server=debug");
        assert!(whole.starts_with("info,holdfast_server=debug,holdfast_admin=debug,"), "{whole}");
        assert!(whole.contains(",holdfast_smb=debug"), "{whole}");
        let module = expand_server_targets("holdfast_server::smb::dispatch=trace");
        assert!(module.ends_with(",holdfast_smb::dispatch=trace"), "{module}");
    }
}
