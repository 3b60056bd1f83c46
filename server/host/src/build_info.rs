//! Which program this process runs.

use std::sync::OnceLock;

/// The release, such as `0.4.0`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Set at run time. As a constant of this crate, it would recompile most of the server after each commit.
static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Records the commit from which the program was built. Only the first call has an effect.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// The commit from which the program was built. Empty in tests and in the simulator.
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or_default()
}

/// A program as people see it. Programs before 0.4.0 report no commit.
pub fn describe(version: &str, commit: &str, machine_version: u32) -> String {
    match commit {
        "" => format!("{version} (state machine {machine_version})"),
        _ => format!("{version} (commit {commit}, state machine {machine_version})"),
    }
}
