//! `holdfast console`: tokens for the web console.

use anyhow::ensure;
use clap::Subcommand;
use holdfast_admin::pb;
use holdfast_cluster::version::{FIRST, RELEASE_0_6};
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::{CommandResult, block_on};
use serde_json::json;

pub const LONG_ABOUT: &str = "Manage tokens for the web console.\n\n\
    A node serves the console if its configuration file has a section [console]. A token is valid on all nodes, until it is \
    removed.";

/// Commands for the console.
#[derive(Subcommand)]
pub enum ConsoleCommand {
    /// Create a token, and print it
    AddToken {
        /// Name of the token, such as that of its holder. The audit log records it
        name: String,
        /// Do not allow it to drain nodes, close files and end sessions
        #[arg(long)]
        read_only: bool,
        /// Also allow it to manage users, groups, shares and snapshots, and to restore files
        #[arg(long, conflicts_with = "read_only")]
        administer: bool,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// List the names of the tokens
    ListTokens {
        #[command(flatten)]
        format: ListFormat,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Revoke a token
    RemoveToken {
        /// Name of the token
        name: String,
        #[command(flatten)]
        node: NodeSelector,
    },
}

const COLUMNS: TableColumns<'static, pb::ConsoleToken> =
    &[("NAME", |token| token.name.clone()), ("ROLE", |token| role(token).to_owned())];

pub fn run(command: ConsoleCommand) -> CommandResult {
    block_on(async {
        match command {
            ConsoleCommand::AddToken { name, read_only, administer, node } => {
                let mut client = node.connect().await?;
                if administer {
                    // A node of release 0.5 would ignore the option, and create a token without these rights.
                    let version = client.status().await?.active_machine_version;
                    ensure!(
                        !(FIRST..RELEASE_0_6).contains(&version),
                        "--administer needs this release on all nodes. Update them first; `holdfast status` names them"
                    );
                }
                let token = pb::ConsoleToken { name, read_only, administers: administer };
                let secret = client.add_console_token(token).await?;
                eprintln!("Keep this token secret. It cannot be shown again:");
                print_success(secret)
            }
            ConsoleCommand::ListTokens { format, node } => {
                let tokens = node.connect().await?.list_console_tokens().await?;
                format.print(
                    &tokens,
                    |token| json!({ "name": token.name, "read_only": token.read_only, "administers": token.administers }),
                    COLUMNS,
                    |token| format!("{}  {}", token.name, role(token)),
                );
                Ok(())
            }
            ConsoleCommand::RemoveToken { name, node } => {
                node.connect().await?.remove_console_token(name.clone()).await?;
                print_success(format_args!("Token \"{name}\" is removed."))
            }
        }
    })
}

fn role(token: &pb::ConsoleToken) -> &'static str {
    match token {
        pb::ConsoleToken { administers: true, .. } => "administrator",
        pb::ConsoleToken { read_only: true, .. } => "read-only",
        _ => "operator",
    }
}
