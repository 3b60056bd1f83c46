//! A plan in sentences, for humans. Files have every setting.

use std::fmt;
use std::time::Duration;

use super::{
    ClientRole, Fault, GapFreeze, Plan, PlanOptions, ReplyFault, ReplyFaultEffect, SimDeviceKind,
    SimFencingMode, TargetNode,
};

impl Plan {
    fn describe_workload(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.histories {
            writeln!(f, "Each client plays histories, which the reference model judges.")?;
        }
        if self.races {
            writeln!(f, "Requests stall at a random step while others overtake them.")?;
        }
        if self.pairs {
            writeln!(
                f,
                "The histories are pairs of requests, of which the first stalls at each of its steps in turn."
            )?;
        }
        if let Some(case) = &self.options.failure_case {
            writeln!(
                f,
                "The histories are the failure case {case}, which loses a node at each of its steps in turn."
            )?;
        }
        if self.rules {
            writeln!(f, "The client checks random cases of single rules.")?;
        }
        if let Some(shortcut) = self.shortcut() {
            writeln!(f, "The cases dwell on the shortcut \"{shortcut}\".")?;
        }
        Ok(())
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes =
            if self.nodes == 1 { "1 node".to_owned() } else { format!("{} nodes", self.nodes) };
        writeln!(
            f,
            "Seed {}: {nodes} and {} clients. Things go wrong for {}; then everything has {} to finish.",
            self.seed,
            usize::from(self.clients) + self.options.roles.len(),
            time(self.fault_phase),
            time(self.recovery_timeout)
        )?;
        self.describe_workload(f)?;
        match self.device() {
            Some(SimDeviceKind::Reservation) => {
                writeln!(f, "Each volume moves between the nodes, on a disk with reservations.")?;
            }
            Some(SimDeviceKind::Replicated) => {
                writeln!(f, "Each volume moves between nodes 1 and 2, which have a copy each.")?;
            }
            None => {}
        }
        if let Some(bug) = self.planted {
            writeln!(f, "This mistake is planted: {}.", bug.name())?;
        }
        let fencing = match self.fencing {
            SimFencingMode::Kill => "killed",
            SimFencingMode::Storage => "refused by the storage",
            SimFencingMode::Time => "given up when its lease is over",
        };
        writeln!(f, "A lost node is {fencing}, which takes {}.", time(self.fence_duration))?;
        writeln!(
            f,
            "Packets take {} to {}, the storage takes {} to {}, and one in {} times {}.",
            time(self.network.0),
            time(self.network.1),
            time(self.storage.0),
            time(self.storage.1),
            self.slow_storage_one_in,
            time(self.slow_storage)
        )?;
        let options = describe_options(&self.options);
        if !options.is_empty() {
            writeln!(f, "Also: {}.", options.join("; "))?;
        }
        if self.faults.is_empty() {
            return writeln!(f, "There are no faults.");
        }
        for (at, fault) in &self.faults {
            writeln!(f, "  {:>6.1} s  {fault}", at.as_secs_f64())?;
        }
        Ok(())
    }
}

/// What is special about a run.
fn describe_options(options: &PlanOptions) -> Vec<String> {
    let mut descriptions = Vec::new();
    for (role, description) in [
        (ClientRole::NameChanger, "create, rename and remove files"),
        (ClientRole::Watcher, "watch directories"),
        (ClientRole::DirectoryPoller, "show directories"),
        (ClientRole::ForeignReclaimer, "try to reclaim files of others"),
        (ClientRole::AppInstanceMover, "move applications between clients"),
        (ClientRole::NameContender, "change the same names as others"),
        (ClientRole::Reader, "read one file again and again"),
        (ClientRole::Prober, "test what one node knows of changes through another"),
    ] {
        if options.roles.contains(&role) {
            descriptions.push(format!("some clients {description}"));
        }
    }
    for (is_on, description) in [
        (options.torn_frames, "frames arrive in pieces"),
        (options.half_open, "some clients leave without a word"),
        (options.virtual_machines, "the nodes are virtual machines"),
        (options.linux, "every second client behaves like Linux"),
        (options.write_back, "clients write late what they cache"),
        (options.hot_files, "clients use the same file at the same time"),
        (options.links, "files have second names"),
        (options.aggressive_clients, "clients hurry back to nodes that they have left"),
        (options.short_segments, "the files of the log are short"),
        (options.cancels_lock_waits, "clients give up soon when they wait for a lock"),
        (options.new_names, "removed names are not used again"),
        (options.renames_in_use, "files are renamed while they are in use"),
        (options.host_caches, "each host has a cache of the storage"),
        (options.remount_delay.is_some(), "a fence ends the mount of its node"),
        (options.recycle_bin, "the shares have a recycle bin"),
        (options.home_directories, "each client has a home directory"),
        (options.scale_out, "the share is a scale-out share"),
        (options.nested_share, "one share is nested in the other"),
        (options.backups, "the nodes take snapshots and shadow copies"),
        (options.machine_password, "the cluster changes its machine password"),
        (options.floating_addresses, "the cluster has floating addresses"),
        (options.handovers, "connections move with their floating address"),
        (options.jitter, "some steps of all nodes take longer"),
        (
            options.delegation.is_some(),
            "nodes get delegations of directories that no other node uses",
        ),
    ] {
        descriptions.extend(is_on.then(|| description.to_owned()));
    }
    if options.fences_fail_percent > 0 {
        descriptions.push(format!("{} % of all fences fail at first", options.fences_fail_percent));
    }
    descriptions
}

/// A time with its unit, short enough to be read at a glance.
pub fn time(time: Duration) -> String {
    match time.as_micros() {
        0..1_000 => format!("{} us", time.as_micros()),
        1_000..1_000_000 => format!("{} ms", time.as_millis()),
        _ => format!("{:.1} s", time.as_secs_f64()).replace(".0 s", " s"),
    }
}

impl fmt::Display for TargetNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TargetNode::Node(node) => write!(f, "node {node}"),
            TargetNode::Leader => f.write_str("the leader"),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::PartNodes { a, b, one_way, lasts } => {
                let way = if *one_way { "from" } else { "between" };
                let and = if *one_way { "to" } else { "and" };
                write!(f, "no packet passes {way} node {a} {and} node {b} for {}", time(*lasts))
            }
            Fault::NodesApart { lasts } => {
                write!(f, "no node reaches another one for {}", time(*lasts))
            }
            Fault::Isolate { node, with_clients, one_way, lasts } => {
                let clients =
                    if *with_clients { "with its clients" } else { "without its clients" };
                let way = if *one_way { ", in one direction" } else { "" };
                write!(f, "{node} is cut off from the others, {clients}{way}, for {}", time(*lasts))
            }
            Fault::PartClient { client, node, lasts, .. } => {
                write!(f, "client {client} does not reach node {node} for {}", time(*lasts))
            }
            Fault::Freeze { node, lasts } => write!(f, "{node} freezes for {}", time(*lasts)),
            Fault::Pause { node, lasts } => {
                write!(f, "{node} and its clock are paused for {}", time(*lasts))
            }
            Fault::FreezeAtGap(GapFreeze { lasts, .. }) => {
                write!(f, "a node freezes between two steps of its work for {}", time(*lasts))
            }
            Fault::FreezeAtMark { lasts, .. } => {
                write!(f, "a node freezes in a rare situation for {}", time(*lasts))
            }
            Fault::AfterReply(fault) => fmt_reply_fault(f, fault),
            Fault::AppliesLate { node, by, lasts } => {
                write!(f, "{node} applies changes {} late for {}", time(*by), time(*lasts))
            }
            Fault::SlowTasks { node, by, lasts, .. } => {
                write!(f, "steps of {node} take up to {} longer for {}", time(*by), time(*lasts))
            }
            Fault::SlowKinds { by, lasts, .. } => {
                write!(
                    f,
                    "some kinds of steps take up to {} longer for {}",
                    time(*by),
                    time(*lasts)
                )
            }
            Fault::LosesReplies { one_in, lasts } => {
                write!(f, "one in {one_in} replies between nodes is lost for {}", time(*lasts))
            }
            _ => self.fmt_storage(f),
        }
    }
}

impl Fault {
    /// Formats a fault of the shared storage.
    fn fmt_storage(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::StorageLost { node: Some(node), volume, lasts, .. } => {
                write!(f, "{node} does not reach volume {volume} for {}", time(*lasts))
            }
            Fault::StorageLost { node: None, volume, lasts, .. } => {
                write!(f, "no node reaches volume {volume} for {}", time(*lasts))
            }
            Fault::StorageStalls { node: Some(node), lasts } => {
                write!(f, "the storage calls of {node} hang for {}", time(*lasts))
            }
            Fault::StorageStalls { node: None, lasts } => {
                write!(f, "the whole storage stalls for {}", time(*lasts))
            }
            Fault::MountDies { node, volume, lasts } => {
                write!(f, "{node} loses its mount of volume {volume} for {}", time(*lasts))
            }
            Fault::MoveVolume { volume } => write!(f, "volume {volume} is moved to a standby"),
            Fault::ReplicationLost { lasts } => {
                write!(f, "the replication link is down for {}", time(*lasts))
            }
            Fault::DataDiskHangs { node, lasts } => {
                write!(f, "the data disk of node {node} hangs for {}", time(*lasts))
            }
            Fault::DataDiskReplaced { node, .. } => {
                write!(f, "node {node} gets an empty data disk")
            }
            Fault::HelperStops { node, lasts } => {
                write!(f, "the mount helper of node {node} stops for {}", time(*lasts))
            }
            _ => self.fmt_loss(f),
        }
    }

    /// Formats a fault in which processes end, or disks lose something.
    fn fmt_loss(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Crash { node, power: true, down } => {
                write!(f, "the host of {node} loses power for {}", time(*down))
            }
            Fault::Crash { node, down, .. } => write!(f, "{node} crashes for {}", time(*down)),
            Fault::Stop { node, down } => {
                write!(f, "{node} is stopped gracefully, and starts again after {}", time(*down))
            }
            Fault::PowerCut { down } => {
                write!(f, "all nodes and the storage lose power for {}", time(*down))
            }
            Fault::PowerCutAtAnswer { down, .. } => {
                write!(
                    f,
                    "everything loses power for {} when a client gets a response",
                    time(*down)
                )
            }
            Fault::PowerCutAtVote { down, .. } => {
                write!(f, "a host loses power for {} just after a vote", time(*down))
            }
            Fault::PowerCutAtRemoval { down, .. } => {
                write!(f, "a host loses power for {} while it shortens its log", time(*down))
            }
            Fault::DiskStalls { node, lasts } => {
                write!(f, "the log disk of {node} hangs for {}", time(*lasts))
            }
            Fault::DiskFills { node, lasts } => {
                write!(f, "the log disk of {node} is full for {}", time(*lasts))
            }
            Fault::SyncFails { node } => write!(f, "the log disk of {node} fails"),
            Fault::LogRots { node } => write!(f, "a bit in the log of node {node} flips"),
            Fault::FolderLost { node } => write!(f, "node {node} loses its data directory"),
            Fault::FolderRestored { node, .. } => {
                write!(f, "node {node} gets an old copy of its data directory")
            }
            Fault::Update { node, down } => {
                write!(f, "node {node} is updated, which takes {}", time(*down))
            }
            Fault::HandsOver { node } => write!(f, "{node} hands its leadership over"),
            Fault::WallClockJumps { node, seconds } => {
                write!(f, "the clock of node {node} jumps by {seconds} s")
            }
            other => write!(f, "{other:?}"),
        }
    }
}

fn fmt_reply_fault(f: &mut fmt::Formatter<'_>, fault: &ReplyFault) -> fmt::Result {
    let description = match fault.effect {
        ReplyFaultEffect::Delay => "a task continues late",
        ReplyFaultEffect::Freeze => "a node freezes",
        ReplyFaultEffect::Crash => "a node crashes",
        ReplyFaultEffect::PowerLoss => "a host loses power",
        ReplyFaultEffect::CutOff => "a node is cut off from the others",
    };
    write!(f, "{description} just after it has got a reply, for {}", time(fault.lasts))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_are_told_in_sentences() {
        for seed in 1..300 {
            let text = Plan::from_seed(seed, None).to_string();
            assert!(!text.contains(['{', '_']), "{text}");
        }
    }

    #[test]
    fn times_have_one_unit() {
        let formatted =
            [90, 1_500, 2_000_000, 2_340_000].map(|micros| time(Duration::from_micros(micros)));
        assert_eq!(formatted, ["90 us", "1 ms", "2 s", "2.3 s"]);
    }
}
