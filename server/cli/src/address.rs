//! `holdfast address`: manages addresses that the cluster moves between nodes.

use clap::Subcommand;
use holdfast_admin::pb;
use holdfast_terminal::argument_values::{parse_floating_address, parse_node_id, parse_volume_id};
use holdfast_terminal::json;
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::{CommandResult, block_on};
use serde_json::{Value, json};

/// Introduction of `holdfast address --help`.
pub const LONG_ABOUT: &str = "Manage floating addresses, which move between nodes.\n\n\
    Clients connect to a floating address instead of a node's own address. The cluster assigns each floating address \
    to one node. If that node fails or is drained, another node takes the address over. It announces the address to \
    the network (ARP, IPv6 neighbour advertisements) and resets old connections, so that clients reconnect at once.\n\n\
    A node takes addresses if its configuration file names a network interface for them (section [addresses], see \
    `holdfast config check --help`). The addresses must be unused, and belong to the network of this interface. \
    Without floating addresses, give clients a DNS name with the addresses of all nodes. Macs do not fail \
    over by such a name.\n\n\
    A node that returns gets only addresses that no session uses. Addresses in use stay where they are until \
    `holdfast address spread` or `holdfast address move`.";

/// Commands for floating addresses.
#[derive(Subcommand)]
pub enum AddressCommand {
    /// Add a floating address, if nothing in the network uses it yet
    Add {
        /// IPv4 or IPv6 address, without a prefix length
        #[arg(value_parser = parse_floating_address)]
        address: String,
        /// Add the address even if another host uses it, it belongs to another network than the
        /// interface, or the network cannot be asked
        #[arg(long)]
        force: bool,
        /// The moving volume that the address follows. Default: the first one, unless the cluster has shared volumes
        #[arg(long, value_name = "VOLUME", value_parser = parse_volume_id)]
        volume: Option<u64>,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// List the addresses with their nodes and numbers of sessions
    #[command(aliases = ["show", "ls"])]
    List {
        #[command(flatten)]
        format: ListFormat,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Move an address to another node. Its clients reconnect
    Move {
        /// The floating address
        #[arg(value_parser = parse_floating_address)]
        address: String,
        /// Number of the new node
        #[arg(value_name = "NODE", value_parser = parse_node_id)]
        to: u64,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Distribute the addresses evenly over the nodes in service. Clients of moved addresses
    /// reconnect
    Spread {
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Remove a floating address. Its clients are disconnected
    #[command(aliases = ["delete", "rm"])]
    Remove {
        /// The floating address
        #[arg(value_parser = parse_floating_address)]
        address: String,
        #[command(flatten)]
        node: NodeSelector,
    },
}

pub fn run(command: AddressCommand) -> CommandResult {
    block_on(async {
        match command {
            AddressCommand::Add { address, force, volume, node } => {
                let volume = volume.unwrap_or_default();
                let request = pb::AddressRequest { address: address.clone(), force, volume };
                node.connect().await?.add_address(request).await?;
                print_success(format_args!("The cluster holds {address}."))
            }
            AddressCommand::List { format, node } => {
                let addresses = node.connect().await?.addresses().await?;
                format.print(&addresses, address_json, COLUMNS, |address| {
                    format_address(address).trim_end().to_owned()
                });
                Ok(())
            }
            AddressCommand::Move { address, to, node } => {
                node.connect().await?.move_address(&address, to).await?;
                print_success(format_args!("{address} goes to node {to}."))
            }
            AddressCommand::Spread { node } => {
                node.connect().await?.spread_addresses().await?;
                print_success("The addresses are spread evenly.")
            }
            AddressCommand::Remove { address, node } => {
                node.connect().await?.remove_address(&address).await?;
                print_success(format_args!("The cluster does not hold {address} any more."))
            }
        }
    })
}

const COLUMNS: TableColumns<'static, pb::Address> = &[
    ("ADDRESS", |address| address.address.clone()),
    ("NODE", |address| if address.node == 0 { String::new() } else { address.node.to_string() }),
    ("SESSIONS", |address| address.clients.to_string()),
    ("NOTE", |address| address.detail.clone()),
];

/// An address as JSON. `node` is null if no node has the address.
pub fn address_json(address: &pb::Address) -> Value {
    json!({
        "address": address.address,
        "node": json::nonzero(address.node),
        "sessions": address.clients,
        "detail": address.detail,
        "volume": json::nonzero(address.volume),
    })
}

/// A line for each address.
pub fn format_addresses(addresses: &[pb::Address]) -> String {
    addresses.iter().map(format_address).collect()
}

fn format_address(address: &pb::Address) -> String {
    let holder = match address.node {
        0 => "nobody".to_owned(),
        node => format!("node {node}"),
    };
    let clients = match address.clients {
        0 => String::new(),
        1 => ", 1 session".to_owned(),
        count => format!(", {count} sessions"),
    };
    let volume = match address.volume {
        0 => String::new(),
        volume => format!("; follows volume {volume}"),
    };
    let detail = if address.detail.is_empty() { "" } else { "; " };
    format!("address {}  {holder}{clients}{volume}{detail}{}\n", address.address, address.detail)
}
