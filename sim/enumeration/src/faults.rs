//! The parts of a cluster of two servers, what can go wrong with each, and its repair.

use std::fmt;
use std::time::Duration;

use holdfast_machine::command::{ClusterCommand, Command};
use holdfast_proto::types::NodeId;

use crate::kernel::drbd::commands;
use crate::kernel::drbd::metadata::Metadata;
use crate::kernel::{Disk, Health};
use crate::runtime::Process;
use crate::runtime::time::{sleep, timeout};
use crate::server;
use crate::world::{self, DeviceType, OWNER, SERVER_NAMES, STANDBY, World};

/// Longer than the timeouts of DRBD and of a lease, and shorter than a failover.
const BLINK_TIME: Duration = Duration::from_millis(1750);
/// Longer than a failover for a stall.
const HANG_TIME: Duration = Duration::from_secs(18);
/// How often the administrator repeats a command that has not helped yet.
const ADMINISTRATOR_INTERVAL: Duration = Duration::from_secs(3);
/// What the client writes in 20 s. A snapshot that lacks no more of its disk's writes may go unnoticed.
const RECENT_WRITES: u32 = 40;

/// A number is that of a server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Part {
    Host(usize),
    Node(usize),
    Helper(usize),
    /// The disk below DRBD.
    DataDisk(usize),
    LogDisk(usize),
    FileSystem(usize),
    /// All links of a server.
    Network(usize),
    /// A server's link to the other voters. DRBD or the shared storage stay reachable.
    ClusterLink(usize),
    StoragePath(usize),
    ReplicationLink,
    Arbiter,
    Switch,
    SharedStorage,
    Volume,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// Stays away until its repair. A disk fails each request, and a file system shuts down.
    Stops,
    /// Stops, and is back by itself in a moment. A process is restarted.
    Blinks,
    HangsAndReturns,
    HangsAndFails,
    IsSlow,
    IsFull,
    ReturnsEmpty,
    /// Returns with the content of an earlier generation, which is over a minute old, and nobody says so.
    ReturnsOlder,
    /// Returns with the content of a minute before the phase, in the same generation, and nobody says so.
    ReturnsMinuteOld,
    /// Returns with the content of a moment ago, and nobody says so.
    ReturnsSlightlyOlder,
    /// Returns with the content of an earlier generation, and gets new metadata as the manual demands.
    ReturnsInvalidated,
}

/// What a fault does to its part at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    Down,
    Hanging,
    Slow,
    Full,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Fault {
    pub part: Part,
    pub kind: Kind,
}

impl Part {
    fn all(device_type: DeviceType) -> Vec<Part> {
        use Part::*;
        let (storage, between): (fn(usize) -> Part, Part) = match device_type {
            DeviceType::Drbd => (DataDisk, ReplicationLink),
            DeviceType::SharedDisk => (StoragePath, SharedStorage),
        };
        let of_a_server = [Host, Node, Helper, storage, LogDisk, FileSystem, Network, ClusterLink];
        let of_servers = of_a_server.into_iter().flat_map(|part| [OWNER, STANDBY].map(part));
        of_servers.chain([between, Arbiter, Switch, Volume]).collect()
    }

    /// A kind is left out if another part has a fault with the same effect: a log disk that stops is a node that stops.
    fn kinds(self) -> &'static [Kind] {
        use Kind::*;
        match self {
            Part::Host(_) | Part::Node(_) => &[Stops, Blinks, HangsAndReturns, HangsAndFails],
            Part::Helper(_) => &[Stops, Blinks, HangsAndReturns, HangsAndFails, IsSlow],
            Part::DataDisk(_) => &[
                Stops,
                HangsAndReturns,
                HangsAndFails,
                IsSlow,
                ReturnsEmpty,
                ReturnsOlder,
                ReturnsMinuteOld,
                ReturnsSlightlyOlder,
                ReturnsInvalidated,
            ],
            Part::LogDisk(_) => &[ReturnsEmpty],
            Part::FileSystem(_) => &[Stops, HangsAndReturns],
            Part::Network(_) | Part::ClusterLink(_) | Part::ReplicationLink | Part::Switch => {
                &[Stops, Blinks]
            }
            Part::StoragePath(_) => &[Stops, Blinks, HangsAndReturns, HangsAndFails, IsSlow],
            Part::SharedStorage => &[
                Stops,
                HangsAndReturns,
                HangsAndFails,
                IsSlow,
                ReturnsEmpty,
                ReturnsOlder,
                ReturnsMinuteOld,
                ReturnsSlightlyOlder,
            ],
            Part::Arbiter => &[Stops],
            Part::Volume => &[IsFull],
        }
    }

    /// The server that has this part.
    pub fn host(self) -> Option<usize> {
        use Part::*;
        match self {
            Host(host) | Node(host) | Helper(host) | DataDisk(host) | LogDisk(host)
            | FileSystem(host) | Network(host) | ClusterLink(host) | StoragePath(host) => {
                Some(host)
            }
            ReplicationLink | Arbiter | Switch | SharedStorage | Volume => None,
        }
    }
}

/// `HangsAndFails` as `hangs-and-fails`, and `DataDisk(0)` as `data-disk`.
pub fn kebab_case(value: impl fmt::Debug) -> String {
    let mut name = String::new();
    for letter in format!("{value:?}").chars().take_while(char::is_ascii_alphabetic) {
        name.extend((letter.is_ascii_uppercase() && !name.is_empty()).then_some('-'));
        name.push(letter.to_ascii_lowercase());
    }
    name
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        if let Some(host) = self.part.host() {
            write!(formatter, "{}-", SERVER_NAMES[host])?;
        }
        write!(formatter, "{}:{}", kebab_case(self.part), kebab_case(self.kind))
    }
}

/// The content of both data disks and of the shared disk, at three earlier moments.
#[derive(Clone, Default)]
pub struct Snapshots {
    pub older: [Disk; 3],
    pub minute_old: [Disk; 3],
    pub slightly_older: [Disk; 3],
}

pub fn take_snapshots() -> [Disk; 3] {
    world::with(|world| {
        [&world.hosts[OWNER].disk, &world.hosts[STANDBY].disk, &world.shared.disk].map(Disk::clone)
    })
}

/// A fault that has struck. Dropping it begins the repair.
pub struct ActiveFault {
    _repair: tokio::sync::oneshot::Sender<()>,
}

impl Fault {
    pub fn all(device_type: DeviceType) -> Vec<Fault> {
        let faults_of = |part: Part| part.kinds().iter().map(move |&kind| Fault { part, kind });
        Part::all(device_type).into_iter().flat_map(faults_of).collect()
    }

    /// Takes effect before any other task runs.
    pub fn strike(self, snapshots: &Snapshots) -> ActiveFault {
        let Fault { part, kind } = self;
        world::with(|world| world.trace(format_args!("FAULT {self}")));
        let mut effect = Effect::begin(
            part,
            match kind {
                Kind::HangsAndReturns | Kind::HangsAndFails => Condition::Hanging,
                Kind::IsSlow => Condition::Slow,
                Kind::IsFull => Condition::Full,
                _ => Condition::Down,
            },
        );
        let replacement = self.replacement_disk(snapshots);
        let generation = world::with(|world| world.log.volume().and_then(|it| it.generation));
        let (_repair, mut repair) = tokio::sync::oneshot::channel();
        Process::current().spawn(async move {
            let is_process = matches!(part, Part::Node(_) | Part::Helper(_));
            let is_repair_due = match kind {
                Kind::Blinks => {
                    sleep(if is_process { Duration::ZERO } else { BLINK_TIME }).await;
                    true
                }
                Kind::HangsAndFails => {
                    let is_repair_due = timeout(HANG_TIME, &mut repair).await.is_ok();
                    world::with(|world| world.trace(format_args!("FAULT {self}: it fails")));
                    std::mem::replace(&mut effect, Effect::begin(part, Condition::Down)).end();
                    sleep(BLINK_TIME).await;
                    is_repair_due
                }
                _ => false,
            };
            if !is_repair_due {
                repair.await.expect_err("the sender is only dropped");
            }
            world::with(|world| world.trace(format_args!("REPAIR {self}")));
            if let Some(disk) = replacement {
                world::with(|world| world.replace_disk(part, disk, generation));
            }
            self.repair(effect).await;
        });
        ActiveFault { _repair }
    }

    fn replacement_disk(self, snapshots: &Snapshots) -> Option<Disk> {
        let at = match self.part {
            Part::DataDisk(host) => host,
            Part::SharedStorage => 2,
            _ => return None,
        };
        let written = take_snapshots()[at].content.written;
        let restore = |disks: &[Disk; 3]| Disk {
            is_recent_snapshot: disks[at].content.count_missing(written) <= RECENT_WRITES,
            ..disks[at].clone()
        };
        match self.kind {
            Kind::ReturnsEmpty => Some(Disk::default()),
            Kind::ReturnsOlder => Some(restore(&snapshots.older)),
            Kind::ReturnsMinuteOld => Some(restore(&snapshots.minute_old)),
            Kind::ReturnsSlightlyOlder => Some(restore(&snapshots.slightly_older)),
            Kind::ReturnsInvalidated => {
                Some(Disk { metadata: Some(Metadata::default()), ..snapshots.older[at].clone() })
            }
            _ => None,
        }
    }

    async fn repair(self, effect: Effect) {
        match self.part {
            Part::LogDisk(host) => replace_node(host, effect).await,
            Part::DataDisk(host) => {
                effect.end();
                follow_advice(host).await;
            }
            _ => effect.end(),
        }
    }
}

/// A condition of a part, while it lasts.
pub struct Effect {
    part: Part,
    condition: Condition,
    frozen: Vec<Process>,
}

impl Effect {
    pub fn begin(part: Part, condition: Condition) -> Effect {
        let processes = world::with(|world| {
            world.conditions.push((part, condition));
            world.note_trouble();
            match part {
                Part::Host(host) => world.hosts[host].processes().to_vec(),
                Part::Node(host) | Part::LogDisk(host) => vec![world.hosts[host].node],
                Part::Helper(host) => vec![world.hosts[host].helper],
                _ => Vec::new(),
            }
        });
        let mut effect = Effect { part, condition, frozen: Vec::new() };
        match (condition, part) {
            (Condition::Down, Part::FileSystem(host)) => {
                world::with(|world| world.shut_file_system_down(host));
            }
            (Condition::Down, Part::LogDisk(host)) => {
                world::with(|world| world.log.is_member[host] = false);
                processes.into_iter().for_each(Process::kill);
            }
            (Condition::Down, _) => processes.into_iter().for_each(Process::kill),
            (Condition::Hanging, _) => effect.frozen = processes,
            (Condition::Slow | Condition::Full, _) => {}
        }
        effect.frozen.iter().for_each(|process| process.freeze());
        apply_conditions(part);
        effect
    }

    pub fn end(self) {
        world::with(|world| {
            world.note_trouble();
            let at = world.conditions.iter().position(|it| *it == (self.part, self.condition));
            world.conditions.remove(at.expect("the condition has begun"));
        });
        self.frozen.into_iter().for_each(Process::thaw);
        apply_conditions(self.part);
    }
}

/// Makes a part behave as its conditions demand.
fn apply_conditions(part: Part) {
    if let Part::Host(host) = part {
        server::apply_power(host);
    }
    world::with(|world| {
        let health = match () {
            () if world.is_down(part) => Health::Failing,
            () if world.has(part, Condition::Hanging) => Health::Hanging,
            () if world.has(part, Condition::Slow) => Health::Slow,
            () => Health::Working,
        };
        match part {
            Part::DataDisk(host) => world.hosts[host].disk.health = health,
            Part::StoragePath(host) => world.shared.paths[host] = health,
            Part::SharedStorage => world.shared.disk.health = health,
            Part::FileSystem(host) => {
                let file_system = world.hosts[host].file_system.iter_mut();
                file_system.for_each(|it| it.is_hanging = health == Health::Hanging);
            }
            _ => {}
        }
    });
    world::announce_change();
}

impl World {
    /// Whatever still uses the old disk notices that it is gone. The log had `generation` when that disk failed.
    fn replace_disk(&mut self, part: Part, disk: Disk, generation: Option<u64>) {
        let has_generation =
            generation.is_none_or(|it| disk.content.stamp.is_some_and(|stamp| stamp.covers(it)));
        self.oracles.is_restore_undetectable |= disk.is_recent_snapshot && has_generation;
        if let Part::DataDisk(host) = part {
            self.remove_disk_from_drbd(host);
            self.hosts[host].disk = disk;
        } else {
            (0..2).for_each(|host| self.shut_file_system_down(host));
            self.shared.disk = disk;
        }
        self.note_replaced_disk();
    }
}

/// Runs the commands that the host's obstacle in `holdfast status` names, from now on.
async fn follow_advice(host: usize) {
    loop {
        sleep(ADMINISTRATOR_INTERVAL).await;
        let (kernel, obstacle) = world::with(|world| {
            let record = world.log.volume().and_then(|it| it.host(world.log.node_ids[host]));
            (world.hosts[host].kernel, record.and_then(|it| it.report.obstacle.clone()))
        });
        let mut obstacle = obstacle.unwrap_or_default();
        if world::with(|world| world.attaches_by_hand) {
            obstacle = obstacle.replace("drbdadm down", "drbdadm attach");
        }
        let quoted = obstacle.split('`').skip(1).step_by(2);
        // Nobody overrules a copy by force, and the node keeps running. The model quotes a command that has failed, too.
        let is_advice = |it: &&str| {
            it.starts_with("drbdadm")
                && !it.contains("primary")
                && !obstacle.contains(&format!("`{it}`:"))
        };
        for command in quoted.filter(is_advice).map(str::to_owned) {
            let run = async move { commands::run(host, &Vec::from_iter(command.split(' '))).await };
            // A refusal shows in the trace, and the command is repeated.
            drop(kernel.call(run).await);
        }
    }
}

/// Gives a server whose log is lost a new node id, which takes a quorum, and removes the old one when that has ended.
async fn replace_node(host: usize, effect: Effect) {
    world::until(|world| world.has_quorum()).await;
    let old = world::with(|world| {
        world.log.is_member[host] = true;
        let new = NodeId(world.log.node_ids[host].0 + 2);
        std::mem::replace(&mut world.log.node_ids[host], new)
    });
    effect.end();
    while world::with(|world| !world.log.state.is_removed(old)) {
        sleep(ADMINISTRATOR_INTERVAL).await;
        world::with(|world| {
            if let Some((host, submitter)) = world.find_submitter(Some(old)) {
                world.commit(
                    host,
                    submitter,
                    Command::Cluster(ClusterCommand::RemoveNode { node: old }),
                );
            }
        });
    }
}
