//! Settings of the audit log, and the records of administrative actions.

mod action;
mod actor;
mod forwarded_actor;

use holdfast_cluster::command::{ClusterCommand, VolumeStep};
use holdfast_cluster::state::ClusterState;
use holdfast_host::audit::AuditKind;
use tonic::Status;

use super::pb;
pub use action::{ActionOutcome, AdminAction, access_name};
pub use actor::AuditActor;
pub(super) use actor::PeerCredentialsService;

/// A name that is not one of the kinds of events.
#[derive(Debug, thiserror::Error)]
#[error("there are no events \"{0}\"; there are {known}", known = AuditKind::ALL.map(AuditKind::name).join(", "))]
pub(crate) struct UnknownAuditKind(String);

impl From<UnknownAuditKind> for Status {
    fn from(error: UnknownAuditKind) -> Status {
        Status::invalid_argument(error.to_string())
    }
}

/// The command that chooses the events to record.
pub(super) fn set_command(request: pb::SetAuditRequest) -> Result<ClusterCommand, Status> {
    let kinds = mask_from_names(&request.kinds)?;
    let share = (!request.share.is_empty()).then_some(request.share);
    Ok(ClusterCommand::SetAudit { share, kinds })
}

/// The bit mask for kinds of events.
pub(super) fn mask_from_names(names: &[String]) -> Result<u32, UnknownAuditKind> {
    let bit = |name: &String| {
        let kind = AuditKind::ALL.into_iter().find(|kind| kind.name() == name);
        kind.map(AuditKind::bit).ok_or_else(|| UnknownAuditKind(name.clone()))
    };
    names.iter().try_fold(0, |all, name| Ok(all | bit(name)?))
}

/// The names of the kinds in a bit mask.
pub(super) fn names_from_mask(kinds: u32) -> Vec<String> {
    let selected = AuditKind::ALL.into_iter().filter(|kind| kinds & kind.bit() != 0);
    selected.map(|kind| kind.name().to_owned()).collect()
}

/// The recorded kinds of the cluster and of each share.
pub(super) fn list(state: &ClusterState) -> pb::AuditList {
    let setting = |share: &str, kinds: u32| pb::AuditSetting {
        share: share.to_owned(),
        kinds: names_from_mask(kinds),
    };
    let all = setting("", state.cluster().map_or(0, |cluster| cluster.audit));
    let shares = state.shares().map(|share| setting(&share.settings.name, share.audit));
    pb::AuditList { settings: std::iter::once(all).chain(shares).collect() }
}

/// The fields `event` and `detail` of a command in the audit log. Programs that read the log rely
/// on them.
fn event_and_detail(command: &ClusterCommand) -> (&'static str, String) {
    match command {
        ClusterCommand::PutUser { settings, replace: false } => ("add user", settings.name.clone()),
        ClusterCommand::PutUser { settings, .. } => ("change user", settings.name.clone()),
        ClusterCommand::ImportUsers { users, .. } => ("import users", users.len().to_string()),
        ClusterCommand::RemoveUser { name } => ("remove user", name.clone()),
        ClusterCommand::PutGroup { name } => ("add group", name.clone()),
        ClusterCommand::RemoveGroup { name } => ("remove group", name.clone()),
        ClusterCommand::ChangeMembers { group, added, removed } => {
            let added = added.join(", ");
            let removed = removed.join(", ");
            ("change group", format!("{group}: added {added}; removed {removed}"))
        }
        ClusterCommand::PutShare { settings, replace: false } => {
            ("add share", settings.name.clone())
        }
        ClusterCommand::PutShare { settings, .. } => ("change share", settings.name.clone()),
        ClusterCommand::ImportShare { settings, .. } => ("import share", settings.name.clone()),
        ClusterCommand::ImportGroup { name, .. } => ("import group", name.clone()),
        ClusterCommand::SetDomain { settings: Some(settings) } => {
            ("change domain", settings.realm.clone())
        }
        ClusterCommand::SetDomain { settings: None } => ("leave domain", String::new()),
        ClusterCommand::UpdateMachineAccount { .. } => ("request machine password", String::new()),
        ClusterCommand::RemoveShare { name } => ("remove share", name.clone()),
        ClusterCommand::RenameShare { name, .. } => ("rename share", name.clone()),
        ClusterCommand::ChangeShareAccess { share, .. } => {
            ("change access to share", share.clone())
        }
        ClusterCommand::SetAudit { share, .. } => {
            ("change audit", share.clone().unwrap_or_default())
        }
        ClusterCommand::SetEncryption { .. } => ("change encryption", String::new()),
        ClusterCommand::AddAddress { address, .. } => ("add address", address.to_string()),
        ClusterCommand::RemoveAddress { address } => ("remove address", address.to_string()),
        ClusterCommand::MoveAddress { address, .. } => ("move address", address.to_string()),
        ClusterCommand::ChangeVolume { volume, step, .. } => {
            let event = match step {
                VolumeStep::Force { .. } => "force volume",
                VolumeStep::Forget => "forget volume",
                _ => "move volume",
            };
            (event, volume.0.to_string())
        }
        ClusterCommand::AddConsoleToken { token } => ("add console token", token.name.clone()),
        ClusterCommand::RemoveConsoleToken { name } => ("remove console token", name.clone()),
        ClusterCommand::ChangePrivileges { sid, .. } => ("change privileges", sid.to_string()),
        ClusterCommand::SetSnapshotSchedule { schedule } => {
            ("change snapshot schedule", format!("volume {}", schedule.volume.0))
        }
        _ => ("change cluster", String::new()),
    }
}
