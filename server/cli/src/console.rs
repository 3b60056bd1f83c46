//! `holdfast console`: tokens for the web console.

use clap::Subcommand;
use holdfast_admin::pb;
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
            ConsoleCommand::AddToken { name, read_only, node } => {
                let secret = node
                    .connect()
                    .await?
                    .add_console_token(pb::ConsoleToken { name, read_only })
                    .await?;
                eprintln!("Keep this token secret. It cannot be shown again:");
                print_success(secret)
            }
            ConsoleCommand::ListTokens { format, node } => {
                let tokens = node.connect().await?.list_console_tokens().await?;
                format.print(
                    &tokens,
                    |token| json!({ "name": token.name, "read_only": token.read_only }),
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
    if token.read_only { "read-only" } else { "administrator" }
}
