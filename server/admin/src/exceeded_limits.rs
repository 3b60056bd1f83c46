//! Names the limit that a refused command has exceeded. The state machine reports only that there is one.

use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::limits;
use tonic::Status;

/// The status for a refusal that a limit has caused. None for other refusals.
pub(crate) fn status(command: &Command, refusal: CommandRefusal) -> Option<Status> {
    match refusal {
        CommandRefusal::InsufficientResources => {
            full_table(command).map(Status::resource_exhausted)
        }
        CommandRefusal::InvalidParameter => oversized_part(command).map(Status::invalid_argument),
        _ => None,
    }
}

/// The table of the state that has no room for what the command adds.
fn full_table(command: &Command) -> Option<String> {
    let (limit, items) = match command {
        Command::PutUser { .. } | Command::ImportUsers { .. } => (limits::USERS, "users"),
        Command::PutGroup { .. } | Command::ImportGroup { .. } => (limits::GROUPS, "groups"),
        Command::PutShare { .. } | Command::ImportShare { .. } => (limits::SHARES, "shares"),
        Command::AddAddress { .. } => (limits::ADDRESSES, "floating addresses"),
        Command::AddConsoleToken { .. } => (limits::CONSOLE_TOKENS, "tokens for the console"),
        Command::ChangePrivileges { .. } => {
            (limits::PRIVILEGED_ACCOUNTS, "users and groups with privileges")
        }
        Command::ChangeMembers { group, .. } => {
            return Some(format!(
                "a user can be in at most {} groups, and a new member of \"{group}\" is in that many already",
                limits::USER_GROUPS
            ));
        }
        Command::SetSnapshotSchedule { .. } => {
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
fn oversized_part(command: &Command) -> Option<String> {
    let check = |count: usize, limit: usize, items: &str| {
        (count > limit).then(|| format!("there are {count} {items}, and the limit is {limit}"))
    };
    match command {
        Command::PutShare { settings, .. } | Command::ImportShare { settings, .. } => {
            [("comment", &settings.comment), ("path", &settings.path)].into_iter().find_map(
                |(key, text)| {
                    let items = format!("bytes in the {key} of share \"{}\"", settings.name);
                    check(text.len(), limits::TEXT_BYTES, &items)
                },
            )
        }
        Command::PutUser { settings, .. } => {
            let items = format!("groups of user \"{}\"", settings.name);
            check(settings.groups.len(), limits::USER_GROUPS, &items)
        }
        Command::ImportUsers { users, .. } => {
            check(users.len(), limits::IMPORTED_USERS, "users in one import")
        }
        Command::ChangeMembers { added, removed, .. } => {
            check(added.len() + removed.len(), limits::CHANGED_MEMBERS, "members in one change")
        }
        Command::SetDomain { settings: Some(domain) } => {
            check(domain.administrators.len(), limits::USER_GROUPS, "groups of administrators")
                .or_else(|| check(domain.keytab.0.len(), limits::KEYTAB_BYTES, "bytes of keys"))
        }
        _ => None,
    }
}
