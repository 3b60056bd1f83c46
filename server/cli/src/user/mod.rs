//! `holdfast user`: manages the users who may log on.

pub mod import;
pub(crate) mod old_homes;

use anyhow::{anyhow, bail};
use clap::{Args, Subcommand};
use holdfast_admin::{check_stored_user_name, check_user_name, pb};
use holdfast_proto::types::FoldedName;
use holdfast_terminal::argument_values::parse_yes_or_no;
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::{CommandResult, block_on, password};
use serde_json::{Value, json};

use self::import::ImportUsersArguments;

/// Commands for users.
#[derive(Subcommand)]
pub enum UserCommand {
    /// Add a user. The password is asked for, or read as one line from standard input
    #[command(alias = "create")]
    Add {
        /// Name of the user
        name: String,
        #[command(flatten)]
        sids: SidArguments,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Change the password of a user. It is asked for, or read as one line from standard input
    #[command(alias = "password")]
    Passwd {
        /// Name of the user
        name: String,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Show or change the SID and the groups of a user in access control lists
    #[command(
        long_about = "Show or change the SID and the groups of a user in access control lists.\n\n\
        Without options, this shows both. --group changes only the groups, and --sid only the SID.\n\n\
        Every user has a SID of this cluster. Access control lists that Samba or Windows wrote contain other SIDs. \
        Give each user the SID that the user had there. `pdbedit -v` and `wbinfo -n` show it.\n\n\
        Administrators are in the group S-1-5-32-544. `holdfast group members Administrators` changes only that.\n\n\
        A change applies from the next logon. After it, clients cannot get back files that they opened persistently \
        before."
    )]
    Sid {
        /// Name of the user
        name: String,
        #[command(flatten)]
        change: SidChange,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// List the users, with their SIDs
    #[command(alias = "ls")]
    List {
        #[command(flatten)]
        format: ListFormat,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Remove a user, and end their sessions
    #[command(aliases = ["delete", "rm"])]
    Remove {
        /// Name of the user
        name: String,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Show one user. Without a name, all of them
    Show {
        /// Name of the user
        name: Option<String>,
        #[command(flatten)]
        format: ListFormat,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Change settings of a user. Settings that you do not name stay as they are
    #[command(aliases = ["change", "modify"])]
    Set {
        /// Name of the user
        name: String,
        #[command(flatten)]
        changes: UserChanges,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Keep a user out. Open sessions end within seconds, and what the user has open is closed
    Disable {
        /// Name of the user
        name: String,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Let a user log on again
    Enable {
        /// Name of the user
        name: String,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Add users of a Samba server with their passwords, from the output of `pdbedit -Lw`
    #[command(
        long_about = import::LONG_ABOUT,
        after_help = "Example, on the Samba server and then here:\n  \
        pdbedit -Lw > users.txt\n  holdfast user import users.txt"
    )]
    Import(ImportUsersArguments),
}

/// What `user set` changes.
#[derive(Args)]
#[group(required = true, multiple = true)]
pub struct UserChanges {
    /// SID of the user in access control lists from other servers, such as S-1-5-21-1-2-3-1000, or
    /// own for the SID of this cluster
    #[arg(long)]
    sid: Option<String>,
    /// SID of a group of the user, which replaces all groups that are named by SID. Can be given
    /// several times. Write none for no group
    #[arg(long, value_name = "SID")]
    group: Vec<String>,
    /// Keep the user out. With no, let the user log on
    #[arg(long, value_name = "yes|no", num_args = 0..=1, default_missing_value = "true", value_parser = parse_yes_or_no)]
    disabled: Option<bool>,
}

/// The SIDs by which access control lists from elsewhere refer to a user.
#[derive(Args)]
pub struct SidArguments {
    /// SID of the user in access control lists from other servers, such as S-1-5-21-1-2-3-1000
    #[arg(long)]
    sid: Option<String>,
    /// SID of a group of the user in access control lists. Can be given several times
    #[arg(long, value_name = "SID")]
    group: Vec<String>,
}

impl SidArguments {
    fn into_proto(self) -> pb::Sids {
        pb::Sids { user: self.sid.unwrap_or_default(), groups: self.group }
    }
}

/// Argument that removes a SID from elsewhere: the cluster's own is used again.
const OWN_SID: &str = "own";
/// Argument for an empty list of groups.
const NO_GROUPS: &str = "none";

/// What `user sid` changes.
#[derive(Args)]
pub struct SidChange {
    /// SID of the user in access control lists from other servers, such as S-1-5-21-1-2-3-1000, or
    /// own for the SID of this cluster
    #[arg(long)]
    sid: Option<String>,
    /// SID of a group of the user, which replaces all groups. Can be given several times. Write
    /// none for no group
    #[arg(long, value_name = "SID")]
    group: Vec<String>,
}

impl SidChange {
    /// The user's SIDs after this change of `current`. None if nothing is to change.
    fn apply_to(self, current: &pb::User) -> anyhow::Result<Option<pb::Sids>> {
        if self.sid.is_none() && self.group.is_empty() {
            return Ok(None);
        }
        let user = match self.sid {
            Some(sid) if sid == OWN_SID => String::new(),
            Some(sid) => sid,
            None => current.sid.clone(),
        };
        let groups = match self.group.iter().any(|group| group == NO_GROUPS) {
            true if self.group.len() > 1 => {
                bail!("--group {NO_GROUPS} cannot be given together with a group");
            }
            true => Vec::new(),
            false if self.group.is_empty() => current.groups.clone(),
            false => self.group,
        };
        Ok(Some(pb::Sids { user, groups }))
    }
}

pub fn run(command: UserCommand) -> CommandResult {
    block_on(async {
        match command {
            UserCommand::Add { name, sids, node } => {
                let has_sids = sids.sid.is_some() || !sids.group.is_empty();
                let sids = has_sids.then(|| sids.into_proto());
                put_with_password(pb::Put::Add, &name, sids, &node).await?;
                print_success(format_args!("User \"{name}\" is added."))
            }
            UserCommand::Passwd { name, node } => {
                put_with_password(pb::Put::Change, &name, None, &node).await?;
                print_success(format_args!("The password of \"{name}\" is changed."))
            }
            UserCommand::Sid { name, change, node } => {
                show_or_change_sids(&name, change, &node).await
            }
            UserCommand::List { format, node } => {
                let users = node.connect().await?.users().await?;
                format.print(&users, user_json, COLUMNS, format_user);
                Ok(())
            }
            UserCommand::Show { name, format, node } => {
                let mut users = node.connect().await?.users().await?;
                if let Some(name) = name {
                    users = vec![find_user(users, &name)?];
                }
                format.print(&users, user_json, COLUMNS, format_user);
                Ok(())
            }
            UserCommand::Set { name, changes, node } => set(&name, changes, &node).await,
            UserCommand::Disable { name, node } => {
                node.connect().await?.change_user(&name, None, Some(true)).await?;
                print_success(format_args!("User \"{name}\" is disabled. Open sessions end now."))
            }
            UserCommand::Enable { name, node } => {
                node.connect().await?.change_user(&name, None, Some(false)).await?;
                print_success(format_args!("User \"{name}\" may log on."))
            }
            UserCommand::Import(arguments) => import::run(arguments).await,
            UserCommand::Remove { name, node } => {
                node.connect().await?.remove_user(&name).await?;
                print_success(format_args!("User \"{name}\" is removed."))
            }
        }
    })
}

async fn put_with_password(
    put: pb::Put,
    name: &str,
    sids: Option<pb::Sids>,
    node: &NodeSelector,
) -> CommandResult {
    match put {
        pb::Put::Change => check_stored_user_name(name)?,
        pb::Put::Add => check_user_name(name)?,
    }
    let mut client = node.connect().await?;
    let password = password::read_new(name)?;
    client.put_user(put, name, &password, sids).await?;
    if put == pb::Put::Add {
        old_homes::warn(&mut client, &[name.to_owned()]).await;
    }
    Ok(())
}

async fn show_or_change_sids(name: &str, change: SidChange, node: &NodeSelector) -> CommandResult {
    let mut client = node.connect().await?;
    let current = find_user(client.users().await?, name)?;
    let Some(sids) = change.apply_to(&current)? else {
        return print_success(format_user(&current));
    };
    client.change_user(name, Some(sids), None).await?;
    let changed = find_user(client.users().await?, name)?;
    print_success(format_args!("Changed: {}", format_user(&changed)))
}

async fn set(name: &str, changes: UserChanges, node: &NodeSelector) -> CommandResult {
    let mut client = node.connect().await?;
    let UserChanges { sid, group, disabled } = changes;
    let sids = SidChange { sid, group }.apply_to(&find_user(client.users().await?, name)?)?;
    client.change_user(name, sids, disabled).await?;
    let changed = find_user(client.users().await?, name)?;
    print_success(format_args!("Changed: {}", format_user(&changed)))
}

fn find_user(users: Vec<pb::User>, name: &str) -> anyhow::Result<pb::User> {
    let requested = FoldedName::new(name);
    let mut users = users.into_iter();
    users
        .find(|user| FoldedName::new(&user.name) == requested)
        .ok_or_else(|| anyhow!("there is no user \"{name}\"; `holdfast user list` lists them"))
}

const COLUMNS: TableColumns<'static, pb::User> = &[
    ("NAME", |user| user.name.clone()),
    ("SID", |user| user.sid.clone()),
    ("GROUPS", |user| all_groups(user).join(", ")),
    ("STATE", |user| if user.disabled { "disabled" } else { "enabled" }.to_owned()),
];

/// The cluster's groups by name, and all others by SID.
fn all_groups(user: &pb::User) -> Vec<&str> {
    user.member_of.iter().chain(&user.groups).map(String::as_str).collect()
}

fn user_json(user: &pb::User) -> Value {
    json!({
        "name": user.name,
        "sid": user.sid,
        "groups": user.groups,
        "member_of": user.member_of,
        "disabled": user.disabled,
    })
}

fn format_user(user: &pb::User) -> String {
    let groups = match &all_groups(user)[..] {
        [] => String::new(),
        groups => format!("  in {}", groups.join(", ")),
    };
    let disabled = if user.disabled { "  (disabled)" } else { "" };
    format!("{}  {}{groups}{disabled}", user.name, user.sid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_an_option_names_is_changed() {
        let current = pb::User {
            name: "Bob".to_owned(),
            sid: "S-1-5-21-1-2-3-1000".to_owned(),
            groups: vec!["S-1-5-32-545".to_owned()],
            ..pb::User::default()
        };
        let change = |sid: Option<&str>, groups: &[&str]| {
            let group = groups.iter().map(|group| (*group).to_owned()).collect();
            SidChange { sid: sid.map(str::to_owned), group }.apply_to(&current).ok()
        };
        let sids = |user: &str, groups: &[&str]| {
            let groups = groups.iter().map(|group| (*group).to_owned()).collect();
            Some(Some(pb::Sids { user: user.to_owned(), groups }))
        };
        assert_eq!(change(None, &[]), Some(None));
        let administrators = "S-1-5-32-544";
        assert_eq!(change(None, &[administrators]), sids(&current.sid, &[administrators]));
        assert_eq!(change(None, &["none"]), sids(&current.sid, &[]));
        let other = "S-1-5-21-1-2-3-1001";
        assert_eq!(change(Some(other), &[]), sids(other, &["S-1-5-32-545"]));
        assert_eq!(change(Some("own"), &["none"]), sids("", &[]));
        assert!(change(None, &["none", administrators]).is_none());

        assert_eq!(find_user(vec![current.clone()], "bob").unwrap(), current);
        assert!(find_user(Vec::new(), "bob").is_err());
    }
}
