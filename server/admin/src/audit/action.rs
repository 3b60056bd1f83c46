//! Describes administrative actions for the audit log. No description contains a secret.

use std::fmt::Display;
use std::time::Duration;

use holdfast_cluster::command::{
    ClusterCommand, DomainSettings, ShareEntry, UserSettings, VolumeStep,
};
use holdfast_cluster::state::ClusterState;
use holdfast_host::audit::{AuditEvent, AuditKind, AuditRecord};
use holdfast_node::Node;
use holdfast_node::access::{SHARE_CHANGE, SHARE_READ};
use holdfast_proto::types::{AccessMask, SessionId, Sid};

use super::actor::AuditActor;
use super::{event_and_detail, names_from_mask};
use crate::share_access::PrincipalResolver;
use crate::{files, pb, settings};

/// One administrative action. Empty fields are omitted from the log.
#[derive(Clone, Debug, Default)]
pub struct AdminAction {
    pub(crate) event: &'static str,
    /// The name or number of the command's subject.
    pub(crate) detail: String,
    share: String,
    /// The users, groups or nodes that the action affects.
    target: String,
    /// The new settings or rights.
    change: String,
}

/// The `outcome` field of an audit record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ActionOutcome {
    Done,
    /// The action takes several steps, and the first one has been taken.
    Started,
    /// The cluster did not reply, or the request was cancelled. The action may have taken effect.
    Unknown,
}

impl AdminAction {
    pub fn new(event: &'static str, detail: String) -> AdminAction {
        AdminAction { event, detail, ..AdminAction::default() }
    }

    pub fn target(self, target: impl Display) -> AdminAction {
        AdminAction { target: target.to_string(), ..self }
    }

    pub fn change(self, change: impl Display) -> AdminAction {
        AdminAction { change: change.to_string(), ..self }
    }

    /// Builds the record for the audit log. `time` is since the Unix epoch.
    pub fn to_audit_record(
        &self,
        actor: &AuditActor,
        outcome: ActionOutcome,
        time: Duration,
    ) -> AuditRecord {
        let event = AuditEvent {
            kind: AuditKind::Administration,
            event: self.event,
            time,
            user: actor.user.clone(),
            client: actor.client.clone(),
            share: self.share.clone(),
            path: String::new(),
            detail: self.detail.clone(),
        };
        let outcome = match outcome {
            ActionOutcome::Done => "done",
            ActionOutcome::Started => "begun",
            ActionOutcome::Unknown => "unknown",
        };
        let fields = vec![
            ("target", self.target.clone()),
            ("change", self.change.clone()),
            ("outcome", outcome.to_owned()),
            ("uid", comma_separated(actor.uid)),
            ("pid", comma_separated(actor.pid)),
            ("login_user", actor.login_user.clone()),
        ];
        AuditRecord { event, fields }
    }

    /// An action on a node. `flags` are the command's options, and whether each is set.
    pub(crate) fn on_node(event: &'static str, node: u64, flags: &[(&str, bool)]) -> AdminAction {
        let set_flags = flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag);
        AdminAction::new(event, node.to_string())
            .target(format!("node {node}"))
            .change(comma_separated(set_flags))
    }

    /// An action on a session, whose user is the target.
    pub(crate) fn on_session(event: &'static str, state: &ClusterState, id: u64) -> AdminAction {
        let session = state.session(SessionId(id));
        AdminAction::new(event, id.to_string())
            .target(comma_separated(session.map(|session| &session.user)))
    }

    /// The closing of an open, whose user is the target.
    pub(crate) fn for_file_close(state: &ClusterState, id: u64) -> AdminAction {
        let action = AdminAction::new("close file", id.to_string());
        let Some((_, open)) = state.opens().find(|(_, open)| open.id.0 == id) else {
            return action;
        };
        let (share, path) = state.share_path(open);
        let names = files::user_names_by_sid(state);
        let user =
            names.get(&*open.owner).map_or(open.owner.to_string(), |name| (*name).to_owned());
        let share = share.unwrap_or_default().to_owned();
        AdminAction { share, ..action }.target(user).change(format!("close \"{path}\""))
    }

    pub(crate) fn for_member_change(request: &pb::ChangeMembersRequest) -> AdminAction {
        use pb::change_members_request::Change;
        match &request.change {
            Some(Change::Add(add)) => AdminAction::on_node("add node", add.node, &[])
                .change(format!("address = {}", add.address)),
            Some(Change::Remove(remove)) => AdminAction::on_node("remove node", remove.node, &[]),
            Some(Change::Replace(replace)) => {
                AdminAction::on_node("replace node", replace.old, &[])
                    .change(format!("by node {} at {}", replace.new, replace.address))
            }
            None => AdminAction::new("change cluster", String::new()),
        }
    }

    /// Describes a command before it is submitted, by comparing it with the node's state.
    pub(crate) fn for_command(node: &Node, command: &ClusterCommand) -> AdminAction {
        let state = node.cluster.state();
        let (event, detail) = event_and_detail(command);
        let action = AdminAction::new(event, detail);
        let on_share = |share: &str| AdminAction { share: share.to_owned(), ..action.clone() };
        match command {
            ClusterCommand::PutUser { settings, .. } => {
                let before = state.user_by_name(&settings.name).map(|user| &user.settings);
                action.target(&settings.name).change(describe_user_change(before, settings))
            }
            ClusterCommand::ImportUsers { users, replace } => action
                .target(comma_separated(users.iter().map(|user| &user.name)))
                .change(format!("replace = {replace}")),
            ClusterCommand::RemoveUser { name }
            | ClusterCommand::PutGroup { name }
            | ClusterCommand::RemoveGroup { name } => action.target(name),
            ClusterCommand::ImportGroup { name, sid } => {
                action.target(name).change(format!("sid = {sid}"))
            }
            ClusterCommand::ChangeMembers { added, removed, .. } => {
                action.target(comma_separated(added.iter().chain(removed)))
            }
            ClusterCommand::PutShare { settings, .. }
            | ClusterCommand::ImportShare { settings, .. } => {
                let name = &settings.name;
                on_share(name).change(settings::describe_share_change(&state, name, command))
            }
            ClusterCommand::RemoveShare { name } => on_share(name),
            ClusterCommand::RenameShare { name, new_name } => {
                on_share(name).change(format!("name = {new_name:?}"))
            }
            ClusterCommand::ChangeShareAccess { share, entries, removed, allow_everyone } => {
                let names = PrincipalResolver::new(&state, node).ok();
                let name_of = |sid: &Sid| names.as_ref().and_then(|names| names.resolve_sid(sid));
                on_share(share).with_access_change(entries, removed, *allow_everyone, name_of)
            }
            ClusterCommand::SetAudit { share, kinds } => {
                on_share(share.as_deref().unwrap_or_default())
                    .change(format!("events = [{}]", comma_separated(names_from_mask(*kinds))))
            }
            other => action.with_cluster_change(&state, other),
        }
    }

    /// Describes a command that concerns no account and no share.
    fn with_cluster_change(self, state: &ClusterState, command: &ClusterCommand) -> AdminAction {
        let action = self;
        match command {
            ClusterCommand::SetEncryption { required, accept_unencrypted, marked_shares_only } => {
                action.change(format!(
                    "required = {required}; accept_unencrypted = {accept_unencrypted}; \
                     marked_shares_only = {marked_shares_only}"
                ))
            }
            ClusterCommand::SetDomain { settings: Some(settings) } => {
                action.change(describe_domain_change(state.domain(), settings))
            }
            ClusterCommand::SetDomain { settings: None } => action.change(comma_separated(
                state.domain().map(|domain| format!("leave {}", domain.realm)),
            )),
            ClusterCommand::ChangePrivileges { granted, revoked, .. } => action.change(format!(
                "granted = {:?}; revoked = {:?}",
                granted.names(),
                revoked.names()
            )),
            ClusterCommand::SetSnapshotSchedule { schedule } => action.change(format!(
                "every = {} s; keep = {}",
                schedule.interval_seconds, schedule.keep
            )),
            ClusterCommand::AddConsoleToken { token } => {
                let administers = if token.administers { "; administers = true" } else { "" };
                action.change(format!("read_only = {}{administers}", token.read_only))
            }
            ClusterCommand::RemoveConsoleToken { .. }
            | ClusterCommand::ChangeVolume { step: VolumeStep::Forget, .. }
            | ClusterCommand::AddAddress { .. }
            | ClusterCommand::RemoveAddress { .. } => action,
            ClusterCommand::MoveAddress { to, .. }
            | ClusterCommand::ChangeVolume {
                step: VolumeStep::Move { to } | VolumeStep::Force { node: to },
                ..
            } => action.target(format!("node {}", to.0)),
            ClusterCommand::SpreadAddresses => action.change("spread addresses"),
            // The `Debug` form of a command shows no secrets.
            other => action.change(format!("{other:?}")),
        }
    }

    fn with_access_change(
        self,
        entries: &[ShareEntry],
        removed: &[Sid],
        is_opened_to_all: bool,
        name_of: impl Fn(&Sid) -> Option<String>,
    ) -> AdminAction {
        let added = entries.iter().map(|entry| {
            let verb = if entry.denied { "deny" } else { "allow" };
            (format!("{verb} {}", access_name(entry.access)), &entry.sid)
        });
        let revoked = removed.iter().map(|sid| ("revoke".to_owned(), sid));
        let mut targets = Vec::new();
        let mut changes = Vec::new();
        if is_opened_to_all {
            changes.push("revoke all entries: every user may use the share".to_owned());
        }
        for (change, sid) in added.chain(revoked) {
            let name = name_of(sid).unwrap_or_else(|| sid.to_string());
            changes.push(format!("{change}: {name} ({sid})"));
            targets.push(name);
        }
        self.target(comma_separated(targets)).change(changes.join("; "))
    }
}

/// `read`, `change` or `full`, or else the mask in hexadecimal.
pub fn access_name(access: AccessMask) -> String {
    match access {
        SHARE_READ => "read".to_owned(),
        SHARE_CHANGE => "change".to_owned(),
        AccessMask::FILE_ALL => "full".to_owned(),
        other => format!("{:#x}", other.0),
    }
}

fn describe_user_change(before: Option<&UserSettings>, after: &UserSettings) -> String {
    let default = UserSettings::default();
    let before = before.unwrap_or(&default);
    let mut changes = Vec::new();
    if (before.nt_hash, &before.kerberos_keys) != (after.nt_hash, &after.kerberos_keys) {
        changes.push("new password".to_owned());
    }
    if before.disabled != after.disabled {
        changes.push(format!("disabled = {}", after.disabled));
    }
    if before.sid != after.sid {
        let sid = after.sid.as_ref().map_or("the cluster's own".to_owned(), Sid::to_string);
        changes.push(format!("sid = {sid}"));
    }
    if before.groups != after.groups {
        changes.push(format!("groups = [{}]", comma_separated(&after.groups)));
    }
    changes.join("; ")
}

fn describe_domain_change(before: Option<&DomainSettings>, after: &DomainSettings) -> String {
    let default = DomainSettings::default();
    let before = before.unwrap_or(&default);
    let mut changes = Vec::new();
    if before.realm != after.realm {
        changes.push(format!("join {}", after.realm));
    }
    if before.keytab != after.keytab {
        changes.push("new keytab".to_owned());
    }
    if before.password_days != after.password_days {
        changes.push(format!("password_days = {}", after.password_days));
    }
    if before.maps_names != after.maps_names {
        changes.push(format!("maps_names = {}", after.maps_names));
    }
    if before.ntlm != after.ntlm {
        changes.push(format!("ntlm = {}", settings::ntlm_rule_name(after.ntlm)));
    }
    if before.administrators != after.administrators {
        changes.push(format!("administrators = [{}]", comma_separated(&after.administrators)));
    }
    changes.join("; ")
}

fn comma_separated(items: impl IntoIterator<Item = impl Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
