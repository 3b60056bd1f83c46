//! `holdfast privilege`: what users and groups may do regardless of access control lists.

use clap::{Args, Subcommand};
use holdfast_admin::pb;
use holdfast_proto::types::Privileges;
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::{CommandResult, block_on};
use serde_json::json;

#[derive(Subcommand)]
pub enum PrivilegeCommand {
    /// Give privileges to a user or group
    Grant(PrivilegeChange),
    /// Take privileges from a user or group. Sessions keep them until they end
    Revoke(PrivilegeChange),
    /// List who has been given privileges. Administrators have all of them
    List {
        #[command(flatten)]
        format: ListFormat,
        #[command(flatten)]
        node: NodeSelector,
    },
}

#[derive(Args)]
pub struct PrivilegeChange {
    /// Name or SID of a user or group, of the cluster or its domain
    account: String,
    /// The privileges. backup-operator is the membership in Backup Operators: backup, restore and shadow copies
    #[arg(required = true, value_delimiter = ',', value_parser = Privileges::NAMES.map(|(name, _)| name))]
    privileges: Vec<String>,
    #[command(flatten)]
    node: NodeSelector,
}

const COLUMNS: TableColumns<'static, pb::PrivilegeGrant> = &[
    ("ACCOUNT", |grant| grant.account.clone()),
    ("PRIVILEGES", |grant| grant.privileges.join(",")),
];

pub fn run(command: PrivilegeCommand) -> CommandResult {
    block_on(async {
        match command {
            PrivilegeCommand::Grant(PrivilegeChange { account, privileges, node }) => {
                let message = format!(
                    "Granted to \"{account}\": {}. This applies from the next logon.",
                    privileges.join(", ")
                );
                let request = pb::ChangePrivilegesRequest {
                    account,
                    granted: privileges,
                    revoked: Vec::new(),
                };
                node.connect().await?.change_privileges(request).await?;
                print_success(message)
            }
            PrivilegeCommand::Revoke(PrivilegeChange { account, privileges, node }) => {
                revoke(&account, privileges, &node).await
            }
            PrivilegeCommand::List { format, node } => {
                format.print_columns(
                    &node.connect().await?.list_privileges().await?,
                    |grant| json!({ "account": grant.account, "sid": grant.sid, "privileges": grant.privileges }),
                    COLUMNS,
                );
                Ok(())
            }
        }
    })
}

async fn revoke(account: &str, revoked: Vec<String>, node: &NodeSelector) -> CommandResult {
    let names = revoked.join(", ");
    let mut client = node.connect().await?;
    let before = client.list_privileges().await?;
    let request =
        pb::ChangePrivilegesRequest { account: account.to_owned(), granted: Vec::new(), revoked };
    client.change_privileges(request).await?;
    if client.list_privileges().await? == before {
        return print_success(format_args!(
            "Nothing was revoked: \"{account}\" has not been granted {names}. `holdfast privilege list` shows who has."
        ));
    }
    print_success(format_args!(
        "Revoked from \"{account}\": {names}. This applies from the next logon."
    ))
}
