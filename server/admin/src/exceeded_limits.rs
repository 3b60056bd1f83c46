//! Names the limit that a refused command has exceeded. The state machine reports only that there is one.

use holdfast_cluster::command::ClusterCommand;
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::limits;
use tonic::Status;

/// The status for a refusal that a limit has caused. None for other refusals.
pub(crate) fn status(command: &ClusterCommand, refusal: CommandRefusal) -> Option<Status> {
    match refusal {
        CommandRefusal::InsufficientResources => {
            full_table(command).map(Status::resource_exhausted)
        }
        CommandRefusal::InvalidParameter => oversized_part(command).map(Status::invalid_argument),
        _ => None,
    }
}

/// The table of the state that has no room for what the command adds.
fn full_table(command: &ClusterCommand) -> Option<String> {
    let (limit, items) = match command {
        ClusterCommand::PutUser { .. } | ClusterCommand::ImportUsers { .. } => {
            (limits::USERS, "users")
        }
        ClusterCommand::PutGroup { .. } | ClusterCommand::ImportGroup { .. } => {
            (limits::GROUPS, "groups")
        }
        ClusterCommand::PutShare { .. } | ClusterCommand::ImportShare { .. } => {
            (limits::SHARES, "shares")
        }
        ClusterCommand::AddAddress { .. } => (limits::ADDRESSES, "floating addresses"),
        ClusterCommand::AddConsoleToken { .. } => {
            (limits::CONSOLE_TOKENS, "tokens for the console")
        }
        ClusterCommand::ChangePrivileges { .. } => {
            (limits::PRIVILEGED_ACCOUNTS, "users and groups with privileges")
        }
        ClusterCommand::ChangeMembers { group, .. } => {
            return Some(format!(
                "a user can be in at most {} groups, and a new member of \"{group}\" is in that many already",
                limits::USER_GROUPS
            ));
        }
        ClusterCommand::SetSnapshotSchedule { .. } => {
            return Some(format!(
                "a cluster has at most {} schedules, which together keep at most {} snapshots",
                limits::SNAPSHOT_SCHEDULES,
                limits::SCHEDULED_SNAPSHOTS
            ));
        }
        _ => return None,
    };
    Some(format!("a cluster has at most {limit} {items}: remove one first"))
}

/// The part of the command that is too large in itself.
fn oversized_part(command: &ClusterCommand) -> Option<String> {
    let check = |count: usize, limit: usize, items: &str| {
        (count > limit).then(|| format!("there are {count} {items}, and the limit is {limit}"))
    };
    match command {
        ClusterCommand::PutShare { settings, .. }
        | ClusterCommand::ImportShare { settings, .. } => {
            [("comment", &settings.comment), ("path", &settings.path)].into_iter().find_map(
                |(key, text)| {
                    let items = format!("bytes in the {key} of share \"{}\"", settings.name);
                    check(text.len(), limits::TEXT_BYTES, &items)
                },
            )
        }
        ClusterCommand::PutUser { settings, .. } => {
            let items = format!("groups of user \"{}\"", settings.name);
            check(settings.groups.len(), limits::USER_GROUPS, &items)
        }
        ClusterCommand::ImportUsers { users, .. } => {
            check(users.len(), limits::IMPORTED_USERS, "users in one import")
        }
        ClusterCommand::ChangeMembers { added, removed, .. } => {
            check(added.len() + removed.len(), limits::CHANGED_MEMBERS, "members in one change")
        }
        ClusterCommand::SetDomain { settings: Some(domain) } => {
            check(domain.administrators.len(), limits::USER_GROUPS, "groups of administrators")
                .or_else(|| check(domain.keytab.0.len(), limits::KEYTAB_BYTES, "bytes of keys"))
        }
        _ => None,
    }
}
