//! The storage that all nodes share. Each volume has a host of its own. Operations that were sent to it are
//! carried out even if their sender has ended. Every request and every effect is recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_cluster::command::NodeLife;
use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::gap::Gap;
use holdfast_cluster::sometimes;
use holdfast_proto::types::{FileTime, NodeId, OpenId, VolumeId};
use holdfast_vfs::memory::{
    Apply, Dropped, Latency, MemoryVolume, Observer, Operation, Queued, StorageControl, Submitted,
    World as StorageWorld,
};
use holdfast_vfs::{Issuer, VfsError};
use madsim::runtime::Handle;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::storage_paths::StoragePaths;
use super::{World, address, reply_faults};
use crate::event::{By, Event, StorageOp};
use crate::plan::Plan;
use crate::shared_recorder::SharedRecorder;

/// Capacity of a volume in bytes.
const CAPACITY: u64 = 1 << 30;
/// Wall clock time of the storage when the world begins.
const BEGIN: u64 = 134_000_000_000_000_000;

/// A volume, and the control of its storage.
pub struct Storage {
    pub id: VolumeId,
    pub volume: MemoryVolume,
    pub control: StorageControl,
    /// True once no operation is slow any more.
    mended: Arc<AtomicBool>,
    /// The paths from the nodes to the volume.
    pub(super) paths: Arc<StoragePaths>,
}

impl Storage {
    /// Ends the faults of this storage: its operations are quick again, and all nodes reach the volume.
    pub fn mend(&self) {
        self.mended.store(true, Ordering::Relaxed);
        self.paths.mend();
    }
}

/// Creates a volume and starts its service.
pub fn make(
    id: VolumeId,
    plan: &Plan,
    recorder: &Arc<SharedRecorder>,
    handle: &Handle,
    world: Weak<World>,
) -> Storage {
    let clock = Arc::new(|| {
        FileTime(BEGIN + madsim::time::TimeHandle::current().elapsed().as_nanos() as u64 / 100)
    });
    let (queued, service) = Queued::new(clock, Arc::new(|_| None));
    let mut random = SimRandom::new(plan.seed ^ 0x5702_a6e0 ^ (id.0 - 1));
    let (least, most) = plan.storage;
    let slow_one_in = plan.slow_storage_one_in;
    let slow = plan.slow_storage;
    let mended = Arc::new(AtomicBool::new(false));
    let quick = Arc::clone(&mended);
    let draw = move |_: &Submitted| {
        let spread = (most - least).as_micros() as u64;
        let mut until_applied = least + Duration::from_micros(random.below(spread + 1));
        if random.below(slow_one_in) == 0 && !quick.load(Ordering::Relaxed) {
            until_applied += slow;
        }
        let until_answered = Duration::from_micros(random.below(1_000));
        Latency { until_applied, until_answered }
    };
    let node = handle.create_node().name("storage").ip(address::storage_ip(id)).build();
    node.spawn(service.run(draw));
    let paths = Arc::new(StoragePaths::new(plan.seed ^ id.0));
    let watched = Watched {
        id,
        inner: Arc::new(queued),
        recorder: recorder.clone(),
        world,
        opened: Mutex::default(),
        recalls: Arc::default(),
        paths: Arc::clone(&paths),
    };
    let volume = MemoryVolume::in_world(id, CAPACITY, Arc::new(watched));
    let control = volume.control();
    if plan.has_host_caches() {
        control.enable_host_caches();
    }
    control.observe(Arc::new(Effects { id, recorder: recorder.clone() }));
    Storage { id, volume, control, mended, paths }
}

/// The queue of the storage, which records every request.
struct Watched {
    id: VolumeId,
    inner: Arc<Queued>,
    recorder: Arc<SharedRecorder>,
    world: Weak<World>,
    /// Opens that had a file descriptor, with their generations.
    opened: Mutex<BTreeSet<(OpenId, u64)>>,
    /// For operations that are not answered yet, by their numbers: the hosts from which they have recalled something.
    recalls: Arc<Mutex<BTreeMap<u64, BTreeSet<NodeId>>>>,
    paths: Arc<StoragePaths>,
}

impl Watched {
    fn is_mount_dead(&self, submitted: &Submitted) -> bool {
        let life = by(self.id, submitted.by).life;
        self.world.upgrade().is_some_and(|world| world.mounts.is_dead(life, self.id))
    }

    /// Passes an operation to the storage, after the end of a stall if there is one.
    fn send(&self, submitted: &Submitted, apply: Apply) -> BoxFuture<'static, ()> {
        let node = submitted.by.node.0;
        let Some(world) = self.world.upgrade().filter(|world| world.is_storage_stalled(node))
        else {
            return self.inner.submit(submitted, apply);
        };
        let (answer, answered) = oneshot::channel();
        let queue = Arc::clone(&self.inner);
        let submitted = submitted.clone();
        Arc::clone(&world).on_the_outside(async move {
            world.outwait_stall(node).await;
            queue.submit(&submitted, apply).await;
            // If the issuer is gone, nothing needs the result.
            let _ = answer.send(());
        });
        // The sender is dropped only with the world.
        Box::pin(answered.map(drop))
    }
}

impl StorageWorld for Watched {
    fn now(&self) -> FileTime {
        self.inner.now()
    }

    fn submit(&self, submitted: &Submitted, apply: Apply) -> BoxFuture<'static, ()> {
        if let (Operation::Open { .. }, Some(open)) = (&submitted.operation, submitted.by.open)
            && !self.opened.lock().insert(open)
        {
            self.recorder.count("descriptors_opened_again", 1);
        }
        if let Some(world) = self.world.upgrade().filter(|_| is_judged(submitted)) {
            let by = by(self.id, submitted.by);
            let node = by.life.node.0;
            let rights = match node {
                0 => None,
                node => world.machine(node).rights(by.life),
            };
            // A node that has not joined yet has no node lease.
            let lease_held = rights.is_none_or(|(held, _)| held);
            let excused = world.freezer.excuses(node, Gap::GateToStorage, self.recorder.now());
            let number = submitted.number;
            let op = op(&submitted.operation);
            self.recorder.record(Event::Submitted { number, by, op, lease_held, excused });
        }
        let answered = self.send(submitted, apply);
        let volume = self.id;
        let recalls = Arc::clone(&self.recalls);
        let world = self.world.clone();
        let submitted = submitted.clone();
        let paths = Arc::clone(&self.paths);
        Box::pin(async move {
            answered.await;
            let recalled = recalls.lock().remove(&submitted.number);
            if let (Some(hosts), Some(world)) = (recalled, world.upgrade()) {
                world.outwait_recall(volume, hosts).await;
            }
            if let Some(timeout) = paths.lose_answer(&submitted) {
                sleep(timeout).await;
            }
            reply_faults::passed(&world, &submitted.operation).await;
        })
    }

    fn fault(&self, submitted: &Submitted) -> Option<VfsError> {
        if self.is_mount_dead(submitted) {
            return Some(match submitted.operation {
                Operation::Probe => {
                    VfsError::Io { operation: "probe", reason: "the mount is dead".to_owned() }
                }
                _ => VfsError::Unavailable,
            });
        }
        let is_lost = self.paths.loses_request(submitted);
        is_lost.then_some(VfsError::Unavailable).or_else(|| self.inner.fault(submitted))
    }

    fn recalled(&self, submitted: &Submitted, hosts: BTreeSet<NodeId>) {
        self.recalls.lock().insert(submitted.number, hosts);
    }

    fn loses_answer(&self, submitted: &Submitted) -> bool {
        let is_lost = self.paths.has_lost_answer(submitted);
        self.recorder.count("storage_answers_lost", u64::from(is_lost));
        is_lost || is_judged(submitted) && self.is_mount_dead(submitted)
    }
}

/// Records the effects of operations on the storage.
struct Effects {
    id: VolumeId,
    recorder: Arc<SharedRecorder>,
}

impl Observer for Effects {
    fn applied(&self, submitted: &Submitted, result: Result<(), &VfsError>, _at: FileTime) {
        if !is_judged(submitted) {
            return;
        }
        let number = submitted.number;
        let by = by(self.id, submitted.by);
        let op = op(&submitted.operation);
        self.recorder.record(Event::Applied { number, by, op, ok: result.is_ok() });
    }

    fn dropped(&self, submitted: &Submitted, why: Dropped, _at: FileTime) {
        if !is_judged(submitted) {
            return;
        }
        let why = match why {
            Dropped::Fenced => {
                sometimes!("zombie_is_refused_by_the_storage");
                sometimes!("zombies_change_is_refused", submitted.operation.is_change());
                "fenced"
            }
            Dropped::PowerCut => "power_cut",
            Dropped::Fault => "fault",
        };
        self.recorder.record(Event::Dropped {
            number: submitted.number,
            by: by(self.id, submitted.by),
            why,
        });
    }
}

/// False for probes, which touch nothing that a client can see.
fn is_judged(submitted: &Submitted) -> bool {
    submitted.operation != Operation::Probe
}

fn by(volume: VolumeId, issuer: Issuer) -> By {
    let life = NodeLife { node: issuer.node, incarnation: issuer.incarnation };
    By { life, volume, open: issuer.open }
}

fn op(operation: &Operation) -> StorageOp {
    match operation {
        Operation::Look | Operation::Open { .. } => StorageOp::Look,
        Operation::Read { key, offset, len } => {
            StorageOp::Read { file: *key, offset: *offset, length: u64::from(*len) }
        }
        Operation::Write { key, offset, data, stable } => StorageOp::Write {
            file: *key,
            offset: *offset,
            length: data.len() as u64,
            stable: *stable,
        },
        Operation::Sync { key } => StorageOp::Sync { file: *key },
        Operation::Resize { key, .. } => StorageOp::Resize { file: *key },
        Operation::Overwrite { key, streams_in_use } => {
            StorageOp::Overwrite { file: *key, streams_in_use: streams_in_use.clone() }
        }
        Operation::Create { dir, name } => {
            StorageOp::Named { file: None, dir: *dir, name: name.clone() }
        }
        Operation::PutInPlace { key, dir, name, .. } => {
            StorageOp::Named { file: Some(*key), dir: *dir, name: name.clone() }
        }
        Operation::Rename { key, from, to } => {
            StorageOp::Moved { file: *key, from: from.clone(), to: to.clone() }
        }
        Operation::Remove { key, dir, name } => {
            StorageOp::Removed { file: *key, dir: *dir, name: name.clone() }
        }
        _ => StorageOp::Change,
    }
}
