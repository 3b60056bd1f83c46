//! Explains refusals of the cluster to administrators.

use holdfast_cluster::handle::SubmitError;
use holdfast_cluster::outcome::CommandRefusal;
use tonic::Status;

/// The gRPC status for a refusal. `subject` is a phrase such as "user Jane".
pub(super) fn refusal_status(refusal: CommandRefusal, subject: &str) -> Status {
    match refusal {
        CommandRefusal::Exists => Status::already_exists(format!("{subject} already exists")),
        CommandRefusal::NotFound => Status::not_found(format!("there is no {subject}")),
        CommandRefusal::InUse => Status::failed_precondition(format!("{subject} is in use")),
        CommandRefusal::UnfitVolume => Status::failed_precondition(format!(
            "{subject}: its volume failed an examination, so nothing on it can be continuously available. \
             `holdfast status` shows why, and `holdfast doctor` tests it again; \
             --not-continuously-available serves it without that promise"
        )),
        CommandRefusal::OtherFencing => Status::failed_precondition(format!(
            "{subject}: other shares reach the same files, for they lie on the same volume, and have another \
             --fencing (`holdfast share list`): all of them need the same"
        )),
        CommandRefusal::OldVersion => Status::failed_precondition(format!(
            "{subject}: some nodes run an older version that does not support this. Update them first; `holdfast status` names them"
        )),
        CommandRefusal::InsufficientResources => {
            Status::resource_exhausted(format!("{subject}: the cluster holds as many as it may"))
        }
        CommandRefusal::NodeGone => Status::failed_precondition(format!(
            "{subject}: this node is an arbiter, or has left the cluster. Run the command on a host that serves clients"
        )),
        CommandRefusal::ChangedMeanwhile => crate::share_revision::changed_meanwhile(subject),
        other => Status::failed_precondition(format!("{subject}: the cluster refuses ({other:?})")),
    }
}

/// The message for a share that cannot be removed. If it is in use, this names the commands that
/// list and close its files.
pub(super) fn share_removal_status(refusal: CommandRefusal, name: &str) -> Status {
    match refusal {
        CommandRefusal::InUse => Status::failed_precondition(format!(
            "share \"{name}\" is in use: `holdfast file list {name}` shows who has what open there, and \
             `holdfast file close NUMBER` closes it"
        )),
        other => refusal_status(other, &format!("share \"{name}\"")),
    }
}

/// The gRPC status for a read that no leader has confirmed. Nothing was submitted.
pub(super) fn read_error_status(error: SubmitError) -> Status {
    match error {
        SubmitError::Unknown => Status::unavailable(
            "the cluster has no quorum now, or is too slow; `holdfast status` shows the cause",
        ),
        SubmitError::Ended => submit_error_status(error),
    }
}

/// The gRPC status for a command whose outcome is unknown.
pub(super) fn submit_error_status(error: SubmitError) -> Status {
    match error {
        SubmitError::Unknown => Status::unavailable(
            "the cluster has no quorum now, or is too slow; the change may still be carried out",
        ),
        SubmitError::Ended => {
            Status::unavailable("this node is shutting down: run the command on another host")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_in_use_is_refused_with_commands_that_help() {
        let message = share_removal_status(CommandRefusal::InUse, "data").message().to_owned();
        assert!(
            message.contains("file list data") && message.contains("file close NUMBER"),
            "{message}"
        );
        assert_eq!(
            share_removal_status(CommandRefusal::NotFound, "data").message(),
            "there is no share \"data\""
        );
    }
}
