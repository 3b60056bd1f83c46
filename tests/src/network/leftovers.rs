//! Removes test networks of processes that were killed.

use std::fs;
use std::io;

use anyhow::anyhow;

use super::{NAMESPACE_PREFIX, command::ip};
use crate::cluster::ProcessHandle;

/// Removes the networks of processes that have ended. Returns the names of their namespaces.
pub fn remove_leftovers() -> anyhow::Result<Vec<String>> {
    let namespaces = match fs::read_dir("/run/netns") {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        read => read.map_err(|error| anyhow!("/run/netns: {error}"))?,
    };
    let mut removed = Vec::new();
    for namespace in namespaces {
        let namespace = namespace.map_err(|error| anyhow!("/run/netns: {error}"))?;
        let namespace = namespace.file_name().to_string_lossy().into_owned();
        if is_leftover(&namespace) {
            ip(&["netns", "delete", &namespace])?;
            removed.push(namespace);
        }
    }
    Ok(removed)
}

/// True if the process that created the namespace has ended. It need not be a runner: other test programs
/// create such namespaces, too.
fn is_leftover(namespace: &str) -> bool {
    let rest = namespace.strip_prefix(NAMESPACE_PREFIX).and_then(|rest| rest.split_once('-'));
    let creator = rest.and_then(|(pid, _)| pid.parse().ok());
    creator.is_some_and(|pid| !is_alive(pid))
}

fn is_alive(pid: u32) -> bool {
    ProcessHandle::open(pid).is_ok_and(|process| !process.has_exited().unwrap_or(false))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_namespace_is_left_over_once_its_creator_has_ended() {
        let mut creator = Command::new("sleep").arg("60").spawn().unwrap();
        let namespace = format!("{NAMESPACE_PREFIX}{}-addresses", creator.id());
        assert!(!is_leftover(&namespace));
        creator.kill().unwrap();
        creator.wait().unwrap();
        assert!(is_leftover(&namespace));
        assert!(!is_leftover("holdfast-of-somebody") && !is_leftover("another"));
    }
}
