//! One server: its power, its kernel, and the service manager that restarts its node and its helper.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use crate::faults::Part;
use crate::helper::{self, Helper};
use crate::kernel::Disk;
use crate::kernel::drbd::Resource;
use crate::kernel::mounts::FileSystem;
use crate::node;
use crate::runtime::Process;
use crate::runtime::time::{sleep, timeout};
use crate::world::{self, World};

/// `RestartSec` of the units, and the start of the program.
const NODE_RESTART_TIME: Duration = Duration::from_millis(300);
const HELPER_RESTART_TIME: Duration = Duration::from_millis(500);
/// How long the service manager waits for a unit that is to stop.
const STOP_TIME_LIMIT: Duration = Duration::from_secs(30);

pub struct Server {
    pub kernel: Process,
    pub node: Process,
    pub helper: Process,
    pub boot_id: u64,
    /// The disk below DRBD.
    pub disk: Disk,
    /// `None` while the resource is down.
    pub drbd: Option<Resource>,
    pub file_system: Option<FileSystem>,
    /// How many writes to the volume's block device have ended.
    pub completed_writes: u64,
    /// The files below /run.
    pub run_files: BTreeMap<PathBuf, String>,
    /// The state of the helper that has started last.
    pub helper_state: Option<Rc<Helper>>,
    /// System calls of the node that have not returned. A killed process holds its data directory until they do.
    pub node_calls: u32,
    pub is_shutting_down: bool,
}

impl Server {
    pub fn new() -> Server {
        Server {
            kernel: Process::ended(),
            node: Process::ended(),
            helper: Process::ended(),
            boot_id: 0,
            disk: Disk::default(),
            drbd: None,
            file_system: None,
            completed_writes: 0,
            run_files: BTreeMap::new(),
            helper_state: None,
            node_calls: 0,
            is_shutting_down: false,
        }
    }

    pub fn processes(&self) -> [Process; 3] {
        [self.kernel, self.node, self.helper]
    }
}

/// Switches the server on or off, as its conditions demand.
pub fn apply_power(host: usize) {
    let (is_down, processes @ [kernel, ..]) =
        world::with(|world| (world.is_down(Part::Host(host)), world.hosts[host].processes()));
    if is_down {
        processes.into_iter().for_each(Process::kill);
        world::with(|world| {
            let disk = std::mem::take(&mut world.hosts[host].disk);
            world.hosts[host] = Server { disk, ..Server::new() };
        });
    } else if !kernel.is_alive() {
        let kernel = Process::start(Some(host));
        world::with(|world| {
            (world.hosts[host].kernel, world.hosts[host].boot_id) = (kernel, world.new_number());
            world.step(host, format_args!("boots"));
        });
        kernel.spawn(keep_helper_running(host));
        kernel.spawn(keep_node_running(host));
    }
}

pub fn kill(process: Process) {
    process.kill();
    world::announce_change();
}

async fn keep_helper_running(host: usize) {
    let may_start = |world: &mut World| {
        !world.is_down(Part::Helper(host)) && !world.hosts[host].is_shutting_down
    };
    loop {
        world::until(may_start).await;
        let process = Process::start(Some(host));
        world::with(|world| {
            (world.hosts[host].helper, world.hosts[host].helper_state) = (process, None);
        });
        process.spawn(helper::run(host));
        world::until(|_| !process.is_alive()).await;
        sleep(HELPER_RESTART_TIME).await;
    }
}

async fn keep_node_running(host: usize) {
    let may_start = |world: &mut World| {
        let Server { node_calls, is_shutting_down, .. } = world.hosts[host];
        let is_down = world.is_down(Part::Node(host)) || world.is_down(Part::LogDisk(host));
        node_calls == 0 && !is_shutting_down && !is_down
    };
    loop {
        sleep(NODE_RESTART_TIME).await;
        world::until(may_start).await;
        let process = Process::start(Some(host));
        world::with(|world| world.hosts[host].node = process);
        process.spawn(async move {
            node::run(host).await;
            world::with(|world| world.step(host, format_args!("the node exits")));
            kill(process);
        });
        world::until(|_| !process.is_alive()).await;
    }
}

/// Tells the node and then the helper to stop, as before a reboot. The future is ready when both have ended.
pub fn stop_services(host: usize) -> impl Future<Output = ()> {
    let [_, node, helper] = world::with(|world| {
        world.hosts[host].is_shutting_down = true;
        world.step(host, format_args!("shuts down"));
        world.hosts[host].processes()
    });
    async move {
        for process in [node, helper] {
            if timeout(STOP_TIME_LIMIT, world::until(|_| !process.is_alive())).await.is_err() {
                kill(process);
            }
        }
    }
}
