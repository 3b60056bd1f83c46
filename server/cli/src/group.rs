//! `holdfast group`: manages groups of the cluster's users.

use anyhow::ensure;
use clap::Subcommand;
use holdfast_admin::{AdminClient, is_administrators, pb};
use holdfast_proto::types::{FoldedName, Sid};
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::{CommandResult, block_on};
use serde_json::{Value, json};

/// Commands for groups.
#[derive(Subcommand)]
pub enum GroupCommand {
    /// Add a group. `holdfast share allow` and access control lists can name it
    #[command(alias = "create")]
    Add {
        /// Name of the group
        name: String,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Remove a group. Its users stay
    #[command(aliases = ["delete", "rm"])]
    Remove {
        /// Name of the group
        name: String,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// List the groups, with their SIDs
    #[command(aliases = ["show", "ls"])]
    List {
        #[command(flatten)]
        format: ListFormat,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// List the users in a group, or change who is in it. A change applies from a user's next logon
    #[command(after_help = "Example:\n  holdfast group members staff --add jane --remove joe")]
    Members {
        /// Name of the group, or Administrators
        name: String,
        /// User to add. Can be given several times
        #[arg(long, value_name = "USER")]
        add: Vec<String>,
        /// User to remove. Can be given several times
        #[arg(long, value_name = "USER")]
        remove: Vec<String>,
        #[command(flatten)]
        format: ListFormat,
        #[command(flatten)]
        node: NodeSelector,
    },
}

pub fn run(command: GroupCommand) -> CommandResult {
    block_on(async {
        match command {
            GroupCommand::Add { name, node } => {
                node.connect().await?.add_group(&name).await?;
                print_success(format_args!("Group \"{name}\" is added."))
            }
            GroupCommand::Remove { name, node } => {
                node.connect().await?.remove_group(&name).await?;
                print_success(format_args!("Group \"{name}\" is removed."))
            }
            GroupCommand::List { format, node } => {
                let groups = node.connect().await?.groups().await?;
                format.print(&groups, group_json, COLUMNS, format_group);
                Ok(())
            }
            GroupCommand::Members { name, add: added, remove: removed, format, node } => {
                let mut client = node.connect().await?;
                if !added.is_empty() || !removed.is_empty() {
                    let group = name.clone();
                    client.change_group(pb::ChangeGroupRequest { group, added, removed }).await?;
                }
                let members = members_of(&mut client, &name).await?;
                let columns: TableColumns<'_, String> = &[("NAME", String::clone)];
                format.print(&members, |name| name.as_str().into(), columns, String::clone);
                Ok(())
            }
        }
    })
}

async fn members_of(client: &mut AdminClient, name: &str) -> anyhow::Result<Vec<String>> {
    let requested = FoldedName::new(name);
    let mut groups = client.groups().await?.into_iter();
    if let Some(group) = groups.find(|group| FoldedName::new(&group.name) == requested) {
        return Ok(group.members);
    }
    ensure!(
        is_administrators(name),
        "there is no group \"{name}\"; `holdfast group list` lists them"
    );
    let sid = Sid::administrators().to_string();
    let users = client.users().await?.into_iter();
    Ok(users.filter(|user| user.groups.contains(&sid)).map(|user| user.name).collect())
}

const COLUMNS: TableColumns<'static, pb::Group> = &[
    ("NAME", |group| group.name.clone()),
    ("SID", |group| group.sid.clone()),
    ("USERS", |group| group.members.len().to_string()),
];

fn format_group(group: &pb::Group) -> String {
    format!("{}  {}  {} users", group.name, group.sid, group.members.len())
}

fn group_json(group: &pb::Group) -> Value {
    json!({
        "name": group.name,
        "sid": group.sid,
        "members": group.members,
    })
}
