//! `holdfast session`: lists and closes the sessions of clients.

use clap::Subcommand;
use holdfast_admin::pb;
use holdfast_terminal::argument_values::{parse_node_id, parse_session_id};
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::{CommandResult, block_on};
use serde_json::{Value, json};

/// Commands for sessions.
#[derive(Subcommand)]
pub enum SessionCommand {
    /// List the sessions of clients, with their addresses
    #[command(aliases = ["show", "ls"])]
    List {
        #[command(flatten)]
        format: ListFormat,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// End a session and close its files. Data that the client has not written yet is lost
    #[command(
        long_about = "End a session and close its files. Data that the client has not written yet is lost.\n\n\
        The client can log on again at once. To keep a user out, remove the user first."
    )]
    Close {
        /// Numbers from `holdfast session list`
        #[arg(required = true, value_name = "NUMBER", value_parser = parse_session_id)]
        sessions: Vec<u64>,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Ask the client of a session to use another node, without an interruption of its work
    #[command(
        long_about = "Ask the client of a session to use another node, without an interruption of its work.\n\n\
        Only clients that have registered with the witness service can be asked, for example Windows with a share that \
        is continuously available. `holdfast session list` shows with which node each has registered."
    )]
    Move {
        /// Numbers from `holdfast session list`
        #[arg(required = true, value_name = "NUMBER", value_parser = parse_session_id)]
        sessions: Vec<u64>,
        /// Number of the node that the client is to use
        #[arg(long, value_name = "NODE", value_parser = parse_node_id)]
        to: u64,
        #[command(flatten)]
        node: NodeSelector,
    },
}

pub fn run(command: SessionCommand) -> CommandResult {
    block_on(async {
        match command {
            SessionCommand::List { format, node } => {
                let sessions = node.connect().await?.sessions().await?;
                format.print(&sessions, session_json, COLUMNS, format_session);
                Ok(())
            }
            SessionCommand::Move { sessions, to, node } => {
                let mut client = node.connect().await?;
                for session in sessions {
                    client.move_session(session, to).await?;
                    print_success(format_args!(
                        "The client of session {session} was asked to use node {to}."
                    ))?;
                }
                Ok(())
            }
            SessionCommand::Close { sessions, node } => {
                let mut client = node.connect().await?;
                for session in sessions {
                    client.close_session(session).await?;
                    print_success(format_args!("Session {session} is closed."))?;
                }
                Ok(())
            }
        }
    })
}

const COLUMNS: TableColumns<'static, pb::Session> = &[
    ("NUMBER", |session| session.id.to_string()),
    ("USER", |session| session.user.clone()),
    ("CLIENT", |session| session.address.clone()),
    ("NODE", |session| session.node.to_string()),
    ("SMB", |session| format_dialect(session.dialect)),
    ("OPEN FILES", |session| session.opens.to_string()),
    ("WITNESS", |session| witness_node(session).map(|node| node.to_string()).unwrap_or_default()),
];

fn format_session(session: &pb::Session) -> String {
    let address = if session.address.is_empty() { "-" } else { &session.address };
    let witness = witness_node(session).map(|node| format!("  witness {node}")).unwrap_or_default();
    format!(
        "{}  {}  {address}  node {}  SMB {}  opens {}{witness}",
        session.id,
        session.user,
        session.node,
        format_dialect(session.dialect),
        session.opens
    )
}

fn session_json(session: &pb::Session) -> Value {
    json!({
        "id": session.id,
        "user": session.user,
        "client": session.address,
        "node": session.node,
        "dialect": format_dialect(session.dialect),
        "opens": session.opens,
        "witness": witness_node(session),
    })
}

/// The node with which the client has registered.
fn witness_node(session: &pb::Session) -> Option<u64> {
    Some(session.witness).filter(|node| *node != 0)
}

/// A dialect as people write it: 0x0311 is 3.1.1.
fn format_dialect(revision: u32) -> String {
    let major = revision >> 8;
    let minor = revision >> 4 & 0xf;
    let patch = revision & 0xf;
    match patch {
        0 => format!("{major}.{minor}"),
        _ => format!("{major}.{minor}.{patch}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_are_listed_with_client_and_dialect() {
        let session = pb::Session {
            id: 7,
            user: "jane".to_owned(),
            node: 2,
            address: "192.0.2.7".to_owned(),
            dialect: 0x0311,
            opens: 3,
            witness: 0,
        };
        assert_eq!(format_session(&session), "7  jane  192.0.2.7  node 2  SMB 3.1.1  opens 3");
        let known = format_session(&pb::Session { witness: 1, ..session });
        assert!(known.ends_with("opens 3  witness 1"), "{known}");
        assert_eq!(
            [format_dialect(0x0202), format_dialect(0x0210), format_dialect(0x0300)],
            ["2.0.2", "2.1", "3.0"]
        );
    }
}
