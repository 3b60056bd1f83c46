//! The texts that `holdfast dev` prints.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use holdfast_admin::pb;
use holdfast_host::fence::TERMINATION_MESSAGE;
use holdfast_proto::types::NodeId;
use holdfast_system::shell::{program_name, shell_quote};

use super::takeover::own_pid;
use crate::live::FaultControls;
use crate::local_cluster::layout::{ClusterLayout, node_ip};
use crate::local_cluster::supervisor::SupervisorEvent;

/// Prints a line. A test that has died reads no more of them, and its cluster must still end in order.
pub fn print_line(text: &str) {
    let _ = writeln!(io::stdout(), "{text}");
}

/// The text for the moment when every node serves.
pub fn welcome(
    controls: &FaultControls,
    statuses: &BTreeMap<NodeId, pb::StatusReply>,
    elapsed: Duration,
) -> String {
    let layout = &controls.layout;
    let login = &controls.cluster.login;
    // A node's own address is lost with that node, and the live page sees only the clients of the proxy.
    let address = controls.client_address();
    let root = layout.root().display();
    let share = &login.share;
    let user = &login.user;
    let password = login.password.as_deref();
    let password_text = password.unwrap_or("(the one you chose)");
    let mut text = format!(
        "\nHoldfast: {} {} in {:.1} s\n\n",
        format_node_count(statuses.len()),
        if layout.reopened { "again" } else { "ready" },
        elapsed.as_secs_f64()
    );
    for (node, status) in statuses {
        text += &format!(
            "  node {}    {}   pid {}{}{}\n",
            node.0,
            layout.address(*node),
            own_pid(status).unwrap_or_default(),
            if status.leader == node.0 { "   leads" } else { "" },
            if status.standby { "   standby" } else { "" }
        );
    }
    let credentials = match password {
        Some(password) => shell_quote(&format!("{user}%{password}")),
        None => shell_quote(user),
    };
    // A comma ends a mount option, so a password with a comma is passed in the environment.
    let (environment, options) = match password {
        Some(password) if password.contains(',') => {
            (format!("PASSWD={} ", shell_quote(password)), format!("username={user}"))
        }
        Some(password) => (String::new(), format!("username={user},password={password}")),
        None => (String::new(), format!("username={user}")),
    };
    text += &format!(
        "  any node  {}   a client that connects again reaches another node\n\
         \x20 watch     {}\n\
         \x20 console   {}\n\
         \x20 share     {share} (continuously available)\n\
         \x20 user      {user}\n\
         \x20 password  {password_text}\n\
         \x20 files     {root}/volume\n\
         \x20 logs      {root}/node1/log and so on\n\n\
         Connect:\n\
         \x20 smbclient {} -p {} -U {credentials}\n\
         \x20 sudo {environment}mount -t cifs {} /mnt -o {}\n\n",
        controls.proxy.address,
        controls.url,
        controls.console_url,
        shell_quote(&format!("//{}/{share}", address.ip())),
        address.port(),
        shell_quote(&format!("//{}/{share}", address.ip())),
        // Soft mounts, the default, return errors to programs. Hard mounts wait for the next node.
        shell_quote(&format!(
            "port={},vers=3.1.1,hard,persistenthandles,{options}",
            address.port()
        ))
    );
    if controls.proxy.address.ip().is_unspecified() {
        text +=
            &format!("On other machines, replace {} by an address of this host.\n\n", address.ip());
    }
    text + &suggestions(layout, statuses, &controls.url)
}

fn suggestions(
    layout: &ClusterLayout,
    statuses: &BTreeMap<NodeId, pb::StatusReply>,
    url: &str,
) -> String {
    let root = layout.root().display();
    let mut text = "Try:\n".to_owned();
    if let Some(volume) = statuses.values().find_map(|status| status.moving_volumes.first()) {
        text += &format!(
            "  Kill the node that has the volume, and watch a standby take over:\n\
             \x20   kill -9 $(cat {root}/node{}/pid)\n\
             \x20 Move the volume in order:\n\
             \x20   {} volume move 1 --node-dir {root}/node1\n",
            volume.owner,
            program_name()
        );
    } else if statuses.len() >= 3 {
        text += &format!(
            "  Kill node 1 and watch: the others prove it dead and take over what it served,\n\
             \x20 and clients of the address for any node go on:\n\
             \x20   kill -9 $(cat {root}/node1/pid)\n\
             \x20 Freeze node 2: it is dead before anybody else touches what was open there:\n\
             \x20   kill -STOP $(cat {root}/node2/pid)\n"
        );
    }
    text += &format!(
        "  Kill the node that gets the next WRITE through the address for any node:\n\
         \x20   {0} fault inject crash --on write --url {url}\n\
         \x20 Ask a node about its cluster:\n    {0} status --node-dir {root}/node{1}\n\n\
         Ctrl-C ends all nodes.",
        program_name(),
        statuses.len()
    );
    text
}

/// Content of the ready file.
pub fn ready_file_content(
    layout: &ClusterLayout,
    statuses: &BTreeMap<NodeId, pb::StatusReply>,
) -> String {
    statuses
        .iter()
        .map(|(node, status)| {
            let pid = own_pid(status).unwrap_or_default();
            format!("node {} {} pid {pid}\n", node.0, layout.address(*node))
        })
        .collect()
}

/// The line for a node that has exited or could not be started.
pub fn format_event(layout: &ClusterLayout, event: &SupervisorEvent) -> String {
    match event {
        SupervisorEvent::Exited { node, pid, status, restart_delay } => {
            let next_step = match restart_delay {
                Some(after) => format!("starting it again in {:.1} s", after.as_secs_f64()),
                None => "it stays down (--no-respawn)".to_owned(),
            };
            let log_tail = last_log_line(layout, *node);
            let by_itself = status.signal().is_none() || log_tail.contains(TERMINATION_MESSAGE);
            let reason = if by_itself { log_tail } else { String::new() };
            format!(
                "node {} (pid {pid}) ended: {}; {next_step}{reason}",
                node.0,
                format_exit_status(*status)
            )
        }
        SupervisorEvent::StartFailed { node, reason } => {
            format!("node {} cannot be started: {reason}", node.0)
        }
    }
}

/// The line for a fence proof that node `by` has obtained.
pub fn format_proof(by: NodeId, fencing: &pb::Fencing) -> String {
    let (state, at) = match &fencing.command {
        Some(run) => ("is cut off", run.ended_micros),
        None => ("is dead", fencing.lock_dropped_micros),
    };
    let elapsed = at.saturating_sub(fencing.asked_micros);
    format!(
        "node {} has the proof that node {} (pid {}) {state}, {:.1} ms after it was asked for: \
         what was open there can go on at any other node",
        by.0,
        fencing.node,
        fencing.pid,
        elapsed as f64 / 1000.0
    )
}

/// The line for a node that is in service again.
pub fn format_node_back(status: &pb::StatusReply) -> String {
    let node = status.node;
    let pid = own_pid(status).unwrap_or_default();
    match status.serving {
        true => format!("node {node} serves again at {} (pid {pid})", node_ip(NodeId(node))),
        false => format!("node {node} is a standby again (pid {pid})"),
    }
}

fn format_node_count(nodes: usize) -> String {
    if nodes == 1 { "1 node".to_owned() } else { format!("{nodes} nodes") }
}

fn format_exit_status(status: ExitStatus) -> String {
    match (status.signal(), status.code()) {
        (Some(9), _) => "killed (signal 9)".to_owned(),
        (Some(6), _) => "it gave up (signal 6)".to_owned(),
        (Some(signal), _) => format!("signal {signal}"),
        (None, Some(code)) => format!("exit status {code}"),
        (None, None) => "unknown".to_owned(),
    }
}

/// The last line of a node's log, which may explain why the node has exited.
fn last_log_line(layout: &ClusterLayout, node: NodeId) -> String {
    let log = layout.log_path(node);
    let text = fs::read_to_string(&log).unwrap_or_default();
    match text.lines().last() {
        Some(line) => format!("\n  {}: {line}", log.display()),
        None => format!("\n  see {}", log.display()),
    }
}
