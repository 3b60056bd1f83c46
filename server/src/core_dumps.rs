//! Prevents core dumps. They would contain keys of nodes and sessions, hashes of passwords, and
//! data of clients.

use std::fs;
use std::io;
use std::path::Path;

use holdfast_system::mounts::{MountEntry, MountTable};
use rustix::process::{
    DumpableBehavior, Resource, Rlimit, getrlimit, set_dumpable_behavior, setrlimit,
};

/// Stops the kernel from writing core dumps of this process, and from passing them to a program
/// that collects them.
///
/// # Errors
/// The operating system's.
pub fn disable() -> io::Result<()> {
    setrlimit(Resource::Core, Rlimit { current: Some(0), ..getrlimit(Resource::Core) })?;
    // A program that collects dumps is started whatever the limit is.
    match proc_has_hidepid(&MountTable::mounted().map_err(io::Error::other)?) {
        // `/proc` would hide a process that cannot be dumped from the other nodes of this host,
        // which have to see it end. So dumps are allowed, but contain no memory.
        true => fs::write("/proc/self/coredump_filter", "0"),
        false => Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?),
    }
}

/// True if `/proc` shows a process only to users who may trace it. A process that cannot be dumped
/// cannot be traced, either.
fn proc_has_hidepid(mounts: &MountTable) -> bool {
    let is_proc = |it: &&MountEntry| it.fs_type == "proc" && it.mount_point == Path::new("/proc");
    let mut options = mounts.entries().iter().filter(is_proc).flat_map(|mount| &mount.options);
    options.any(
        |option| matches!(option.strip_prefix("hidepid="), Some(value) if value != "0" && value != "off"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_processes_are_detected_from_the_mount_options() {
        let proc = "23 28 0:22 / /proc rw,nosuid,nodev,noexec,relatime shared:14 - proc proc rw";
        let hides =
            |more: &str| proc_has_hidepid(&MountTable::parse_mountinfo(&format!("{proc}{more}")));
        assert!(!hides("") && !hides(",hidepid=off"));
        assert!(hides(",gid=4,hidepid=invisible") && hides(",hidepid=2"));
    }
}
