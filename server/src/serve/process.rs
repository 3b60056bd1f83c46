//! Settings of the node's process: its parent, its descriptors, and its restart.

use std::ffi::{CString, OsString};
use std::io;
use std::os::unix::ffi::OsStringExt;

use rustix::process::{
    Pid, Resource, Rlimit, Signal, getppid, getrlimit, set_parent_process_death_signal, setrlimit,
};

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
}
