//! Settings of the node's process: its parent, its descriptors, its log, and its restart.

use std::ffi::{CString, OsString};
use std::io;
use std::os::unix::ffi::OsStringExt;

use rustix::process::{
    Pid, Resource, Rlimit, Signal, getppid, getrlimit, set_parent_process_death_signal, setrlimit,
};
use tracing_subscriber::EnvFilter;

use super::journal::StandardError;

/// Log levels, unless the environment sets others. The two modules of openraft that are off report each call that meets a stopped
/// Raft as an error, also in an orderly stop. The cause of any other stop is logged where it occurs.
const DEFAULT_LOG_FILTER: &str =
    "info,openraft=error,openraft::raft=off,openraft::core::heartbeat=off";
/// Environment variable with the log levels.
const LOG_VARIABLE: &str = "HOLDFAST_LOG";
/// The crates that the log target `holdfast_server` includes, as `holdfast_NAME`.
const SERVER_CRATES: [&str; 8] = ["admin", "auth", "doctor", "host", "node", "rpc", "smb", "vfs"];

/// Has the kernel kill this process when its parent exits. Must be called on the main thread, which
/// lives as long as the process.
pub fn exit_with_parent(parent: u32) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    // The parent may have exited before the death signal was set.
    let current_parent = getppid().map(Pid::as_raw_nonzero).map(|pid| pid.get());
    if current_parent != i32::try_from(parent).ok() {
        return Err(io::Error::other("the process that started this one is gone"));
    }
    Ok(())
}

/// Re-executes the program with the same arguments. This releases the node's locks and descriptors
/// like an exit, but its supervisor notices nothing. Returns only on failure.
pub fn re_exec() -> io::Error {
    let program = match std::env::current_exe() {
        Ok(program) if program.exists() => program,
        // The program's file was replaced by an update, or removed.
        _ => "/proc/self/exe".into(),
    };
    let Err(error) = exec(program.into(), std::env::args_os());
    error
}

/// Replaces this process, and leaves SIGPIPE ignored. `Command::exec` would first restore its default action, and another
/// thread's write to a closed connection could then kill the process.
fn exec(program: OsString, arguments: impl Iterator<Item = OsString>) -> io::Result<!> {
    let to_c_string = |text: OsString| CString::new(text.into_vec());
    let arguments = arguments.map(to_c_string).collect::<Result<Vec<_>, _>>()?;
    nix::unistd::execv(&to_c_string(program)?, &arguments).map_err(Into::into)
}

/// The part of this process's file descriptors that clients may use. The others are for the log, and for files that are opened
/// briefly.
#[derive(Clone, Copy)]
pub struct DescriptorLimits {
    pub opens: usize,
    pub opens_and_connections: usize,
}

/// Raises this process's limit of file descriptors to the maximum, and divides it.
pub fn raise_descriptor_limit() -> DescriptorLimits {
    let limit = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    if let Err(error) = raised {
        tracing::warn!(%error, "cannot raise the limit of file descriptors");
    }
    let all = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let all = usize::try_from(all).unwrap_or(usize::MAX);
    let opens = all / 2;
    tracing::info!(total = all, for_open_files = opens, "limit of file descriptors");
    DescriptorLimits { opens, opens_and_connections: all - all / 8 }
}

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
    use std::io::Write;

    use super::*;

    #[test]
    fn a_broken_pipe_stays_an_error_during_an_exec() {
        let Err(error) = exec("/nonexistent".into(), std::iter::empty());
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
        let (reader, mut writer) = io::pipe().unwrap();
        drop(reader);
        // A child that another test has just forked may hold the reading end for a moment.
        let error = std::iter::repeat_with(|| writer.write(b"x")).find_map(Result::err).unwrap();
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
    }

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
