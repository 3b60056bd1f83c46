//! Explains refusals of the cluster to administrators.

use holdfast_cluster::handle::SubmitError;
use holdfast_cluster::outcome::Refusal;
use tonic::Status;

/// The message for a refusal. `who` names its subject, such as "user Jane".
pub(super) fn refused(refusal: Refusal, who: &str) -> Status {
    match refusal {
        Refusal::Exists => Status::already_exists(format!("{who} is there already")),
        Refusal::NotFound => Status::not_found(format!("there is no {who}")),
        Refusal::InUse => Status::failed_precondition(format!("{who} is in use")),
        Refusal::UnfitVolume => Status::failed_precondition(format!(
            "{who}: its volume failed an examination, so nothing on it can be continuously available. \
             `holdfast status` says why, and `holdfast doctor` examines it anew; \
             --not-continuously-available serves it without that promise"
        )),
        Refusal::OtherFencing => Status::failed_precondition(format!(
            "{who}: other shares reach the same files, for they lie on the same volume, and have another \
             --fencing (`holdfast share list`): all of them need the same"
        )),
        Refusal::OldVersion => Status::failed_precondition(format!(
            "{who}: not every node knows this yet. Update the others first; `holdfast status` names them"
        )),
        Refusal::InsufficientResources => {
            Status::resource_exhausted(format!("{who}: the cluster holds as many as it may"))
        }
        other => Status::failed_precondition(format!("{who}: the cluster refuses ({other:?})")),
    }
}

/// The message for a share that cannot be removed. If it is in use, this names the commands that
/// list and close its files.
pub(super) fn share_refused(refusal: Refusal, name: &str) -> Status {
    match refusal {
        Refusal::InUse => Status::failed_precondition(format!(
            "share \"{name}\" is in use: `holdfast file list {name}` tells who has what open there, and \
             `holdfast file close NUMBER` closes it"
        )),
        other => refused(other, &format!("share «{name}»")),
    }
}

/// The message for a command that the cluster has not answered.
pub(super) fn unanswered(error: SubmitError) -> Status {
    match error {
        SubmitError::Unknown => Status::unavailable(
            "the cluster has no quorum now, or is too slow; the change may still be carried out",
        ),
        SubmitError::Ended => Status::unavailable("this node is shutting down; ask another one"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_in_use_is_refused_with_commands_that_help() {
        let told = share_refused(Refusal::InUse, "data").message().to_owned();
        assert!(told.contains("file list data") && told.contains("file close NUMBER"), "{told}");
        assert_eq!(share_refused(Refusal::NotFound, "data").message(), "there is no share «data»");
    }
}
