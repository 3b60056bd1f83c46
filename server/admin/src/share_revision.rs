//! Keeps two administrators who change one share from undoing each other.
//!
//! A listing has a digest of what it shows. A change names that digest, and so the state that its author has seen. The command
//! carries that state into the log, where the state machine compares it in the order of all changes.

use std::fmt::Debug;

use holdfast_cluster::command::ClusterCommand;
use holdfast_cluster::state::{ClusterState, ShareRecord};
use holdfast_cluster::version;
use sha2::{Digest, Sha256};
use tonic::Status;

/// The beginning of the message for a change that has lost against another one.
pub const CHANGED_MEANWHILE: &str = "somebody else has changed";

/// The digest of the settings or the entries of a share. Never 0.
pub(crate) fn of(content: &impl Debug) -> u64 {
    let hash = Sha256::digest(format!("{content:?}"));
    u64::from_le_bytes(std::array::from_fn(|index| hash[index])).max(1)
}

/// Refuses a request whose author has seen another state than `content`. A request with the revision 0 has seen none.
pub(crate) fn ensure_seen(revision: u64, content: &impl Debug, share: &str) -> Result<(), Status> {
    if revision == 0 || revision == of(content) {
        return Ok(());
    }
    Err(changed_meanwhile(&format!("share \"{share}\"")))
}

pub(crate) fn changed_meanwhile(subject: &str) -> Status {
    Status::aborted(format!(
        "{CHANGED_MEANWHILE} {subject} meanwhile, so nothing was changed. Look at it again, and repeat your change"
    ))
}

/// The share of `state` that a command overwrites, if any.
fn overwritten_share<'s>(
    state: &'s ClusterState,
    command: &ClusterCommand,
) -> Option<&'s ShareRecord> {
    state.share_by_name(match command {
        ClusterCommand::PutShare { settings, replace: true }
        | ClusterCommand::ImportShare { settings, replace: true, .. } => &settings.name,
        ClusterCommand::ChangeShareAccess { share, .. } => share,
        _ => return None,
    })
}

/// Makes a change of a share depend on that share still being as in `seen`. Other commands are returned as they are, and so are all
/// commands while a node of release 0.5 is a member.
pub(crate) fn if_unchanged_since(seen: &ClusterState, command: ClusterCommand) -> ClusterCommand {
    match overwritten_share(seen, &command) {
        Some(share) if seen.version() >= version::RELEASE_0_6 => ClusterCommand::IfShareUnchanged {
            settings: share.settings.clone(),
            entries: share.access.clone(),
            command: Box::new(command),
        },
        _ => command,
    }
}
