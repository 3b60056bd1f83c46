//! `holdfast acl`: the access control list of a file or directory.

mod propagation;

use anyhow::Context;
use clap::{Args, Subcommand};
use holdfast_admin::access_name;
use holdfast_admin::pb::{self, acl_change::Base};
use holdfast_node::access::{SHARE_CHANGE, SHARE_READ};
use holdfast_proto::types::AccessMask;
use holdfast_proto::types::security_descriptor::AceFlags;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::{CommandResult, block_on, json};
use serde_json::{Value, json};

use crate::file::paths;

/// Commands for access control lists.
#[derive(Subcommand)]
pub enum AclCommand {
    /// Show the owner and the entries
    Show(AclPath),
    /// Change the owner or entries. An entry replaces those that its user or group had; the others stay
    ///
    /// Everything below a directory inherits the change, as on Windows, and keeps its own entries. The command names what
    /// does not follow: protected lists, files with several hard links, and files that their Unix mode restricts.
    #[command(after_help = "Examples:\n  \
        holdfast acl set projects/payroll --replace --full Administrators --change accounting\n  \
        holdfast acl set projects/plan.odt --read joe --remove Everyone")]
    Set {
        #[command(flatten)]
        target: AclPath,
        #[command(flatten)]
        changes: AclChanges,
        /// Do not ask before --recursive
        #[arg(long)]
        yes: bool,
    },
}

/// A file or directory, and how to print its list.
#[derive(Args)]
pub struct AclPath {
    /// SHARE/PATH, a UNC path, or a path on this host
    path: String,
    #[command(flatten)]
    format: ListFormat,
    #[command(flatten)]
    node: NodeSelector,
}

/// How a list changes.
#[derive(Args)]
#[group(required = true, multiple = true)]
pub struct AclChanges {
    /// Allow these users and groups everything
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    full: Vec<String>,
    /// Allow everything but changes of permissions and owners
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    change: Vec<String>,
    /// Allow reading
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    read: Vec<String>,
    /// Deny everything, whatever other entries allow
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    deny: Vec<String>,
    /// Remove their entries
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    remove: Vec<String>,

    /// The new owner, who may always change the list
    #[arg(long, value_name = "NAME")]
    owner: Option<String>,
    /// Start with an empty list
    #[arg(long)]
    replace: bool,
    /// Start with the entries that the parent directory passes on
    #[arg(long, conflicts_with = "replace")]
    inherit: bool,
    /// Also drop the own entries of everything below the directory, so that it has only what it inherits. The owners stay
    #[arg(long, short = 'R')]
    recursive: bool,
    /// Pass the list on although it does not change, as after an interruption
    #[arg(long, conflicts_with = "recursive")]
    propagate: bool,
}

impl AclChanges {
    fn into_request(self) -> pb::AclChange {
        let mut entries = Vec::new();
        for (names, access, denied) in [
            (self.full, AccessMask::FILE_ALL, false),
            (self.change, SHARE_CHANGE, false),
            (self.read, SHARE_READ, false),
            (self.deny, AccessMask::FILE_ALL, true),
        ] {
            entries.extend(names.into_iter().map(|name| pb::AclEntry {
                name,
                access: access.0,
                denied,
                ..Default::default()
            }));
        }
        let base = if self.replace {
            Base::Empty
        } else if self.inherit {
            Base::Inherited
        } else {
            Base::Current
        };
        pb::AclChange { base: base.into(), entries, removed: self.remove, owner: self.owner }
    }
}

pub fn run(command: AclCommand) -> CommandResult {
    block_on(async {
        let (AclCommand::Show(target) | AclCommand::Set { target, .. }) = &command;
        let mut client = target.node.connect().await?;
        let paths =
            paths::to_share_paths(&target.path, &client.shares().await?, &target.node.volumes()?);
        let path = paths
            .into_iter()
            .next()
            .with_context(|| format!("no share leads to \"{}\"", target.path))?;
        let (target, changes, yes) = match command {
            AclCommand::Show(target) => {
                return print(&client.edit_acl(path, None).await?, &target.format);
            }
            AclCommand::Set { target, changes, yes } => (target, changes, yes),
        };
        let is_recursive = changes.recursive;
        if is_recursive {
            confirm(
                &format!("Everything below \"{path}\" loses its own access control list."),
                yes,
            )?;
        }
        let is_repetition = changes.propagate;
        let change = changes.into_request();
        let changes_list =
            change != pb::AclChange { owner: change.owner.clone(), ..Default::default() };
        let change = (!is_repetition || change != pb::AclChange::default()).then_some(change);
        let acl = client.edit_acl(path.clone(), change).await?;
        if acl.directory && (changes_list || is_recursive || is_repetition) {
            let former_descriptor = acl.former_descriptor.clone();
            let top = pb::PropagateAclRequest { path, after: None, former_descriptor };
            propagation::run(&mut client, top, is_recursive).await?;
        }
        print(&acl, &target.format)
    })
}

const COLUMNS: TableColumns<'static, pb::AclEntry> = &[
    ("TYPE", |entry| if entry.denied { "deny" } else { "allow" }.to_owned()),
    ("NAME", |entry| entry.name.clone()),
    ("RIGHTS", |entry| access_name(AccessMask(entry.access))),
    ("FLAGS", |entry| flag_names(entry).join(", ")),
];

fn print(acl: &pb::FileAcl, format: &ListFormat) -> CommandResult {
    let mode = acl.mode.map(|mode| format!("{mode:04o}"));
    if format.is_json() {
        json::print(
            &json!({ "owner": acl.owner, "mode": mode, "entries": json::array(&acl.entries, entry_json) }),
        );
        return Ok(());
    }
    println!("Owner: {}", holdfast_system::input::printable(&acl.owner));
    format.print(&acl.entries, entry_json, COLUMNS, |entry| {
        COLUMNS.iter().map(|(_, cell)| cell(entry)).collect::<Vec<_>>().join("  ")
    });
    mode.map_or(Ok(()), |mode| {
        print_success(format_args!(
            "No list is stored. This one follows from owner, mode {mode} and POSIX ACL."
        ))
    })
}

fn entry_json(entry: &pb::AclEntry) -> Value {
    json!({ "name": entry.name, "sid": entry.sid, "denied": entry.denied, "access": entry.access, "flags": flag_names(entry) })
}

fn flag_names(entry: &pb::AclEntry) -> Vec<&'static str> {
    let names = [
        (AceFlags::INHERITED, "inherited"),
        (AceFlags::OBJECT_INHERIT, "file-inherit"),
        (AceFlags::CONTAINER_INHERIT, "directory-inherit"),
        (AceFlags::INHERIT_ONLY, "inherit-only"),
        (AceFlags::NO_PROPAGATE_INHERIT, "no-propagate"),
    ];
    names
        .into_iter()
        .filter(|(flag, _)| entry.flags & u32::from(flag.0) != 0)
        .map(|(_, name)| name)
        .collect()
}
