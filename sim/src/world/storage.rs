//! The storage that all nodes share. Each volume has a host of its own. Operations that were sent to it are
//! carried out even if their sender has ended. Every request and every effect is recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_cluster::command::NodeIncarnation;
use holdfast_cluster::gap::Gap;
use holdfast_cluster::sometimes;
use holdfast_proto::types::{FileTime, NodeId, OpenId, VolumeId};
use holdfast_vfs::memory::{
    ApplyFn, DropReason, MemoryVolume, QueuedEnvironment, StorageControl,
    StorageEnvironment as StorageWorld, StorageLatency, StorageObserver, StorageOperation,
    SubmittedOperation,
};
use holdfast_vfs::{IoIssuer, VfsError};
use madsim::runtime::Handle;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::call_faults::{CallFault, CallFaultInjector};
use super::snapshots::SimSnapshots;
use super::storage_paths::StoragePaths;
use super::{SimWorld, address, reply_faults};
use crate::event::{RecordedStorageOp, SimEvent, StorageIssuer};
use crate::plan::Plan;
use crate::random_stream::RandomStream;
use crate::shared_recorder::SharedRecorder;

/// Capacity of a volume in bytes.
const CAPACITY: u64 = 1 << 30;
/// Wall clock time of the storage when the world begins.
const INITIAL_FILE_TIME: u64 = 134_000_000_000_000_000;

/// A volume, and the control of its storage.
pub struct SimStorage {
    pub id: VolumeId,
    pub volume: MemoryVolume,
    pub control: StorageControl,
    pub call_faults: Arc<Mutex<CallFaultInjector>>,
    pub(super) snapshots: Arc<SimSnapshots>,
    /// True once no operation is slow any more.
    is_healed: Arc<AtomicBool>,
    /// The paths from the nodes to the volume.
    pub(super) paths: Arc<StoragePaths>,
}

impl SimStorage {
    /// Ends the faults of this storage: its operations are quick again, and all nodes reach the volume.
    pub fn heal(&self) {
        self.is_healed.store(true, Ordering::Relaxed);
        self.paths.heal();
    }
}

/// Creates a volume and starts its service.
pub fn create(
    id: VolumeId,
    plan: &Plan,
    recorder: &Arc<SharedRecorder>,
    handle: &Handle,
    world: Weak<SimWorld>,
) -> SimStorage {
    let clock = Arc::new(|| {
        FileTime(
            INITIAL_FILE_TIME
                + madsim::time::TimeHandle::current().elapsed().as_nanos() as u64 / 100,
        )
    });
    let (queued, service) = QueuedEnvironment::new(clock, Arc::new(|_| None));
    let mut random = RandomStream::StorageLatency.generator(plan.seed ^ (id.0 - 1));
    let (min, max) = plan.storage;
    let slow_one_in = plan.slow_storage_one_in;
    let slow = plan.slow_storage;
    let is_healed = Arc::new(AtomicBool::new(false));
    let is_fast = Arc::clone(&is_healed);
    let draw = move |_: &SubmittedOperation| {
        let spread = (max - min).as_micros() as u64;
        let mut until_applied = min + Duration::from_micros(random.below(spread + 1));
        if random.below(slow_one_in) == 0 && !is_fast.load(Ordering::Relaxed) {
            until_applied += slow;
        }
        let until_replied = Duration::from_micros(random.below(1_000));
        StorageLatency { until_applied, until_replied }
    };
    let node = handle.create_node().name("storage").ip(address::storage_ip(id)).build();
    node.spawn(service.run(draw));
    let paths = Arc::new(StoragePaths::new(plan.seed ^ id.0));
    let call_faults = Arc::default();
    let queue = RecordingQueue {
        id,
        inner: Arc::new(queued),
        recorder: recorder.clone(),
        world: world.clone(),
        opened: Mutex::default(),
        recalls: Arc::default(),
        paths: Arc::clone(&paths),
        call_faults: Arc::clone(&call_faults),
    };
    let volume = MemoryVolume::with_environment(id, CAPACITY, Arc::new(queue));
    let control = volume.control();
    if plan.has_host_caches() {
        control.enable_host_caches();
    }
    control.observe(Arc::new(EffectRecorder { id, recorder: recorder.clone() }));
    let snapshots = Arc::new(SimSnapshots::new(id, volume.control(), world));
    let volume = volume.with_snapshot_provider(snapshots.clone());
    SimStorage { id, volume, control, call_faults, snapshots, is_healed, paths }
}

/// The queue of the storage, which records every request.
struct RecordingQueue {
    id: VolumeId,
    inner: Arc<QueuedEnvironment>,
    recorder: Arc<SharedRecorder>,
    world: Weak<SimWorld>,
    /// Opens that had a file descriptor, with their generations.
    opened: Mutex<BTreeSet<(OpenId, u64)>>,
    /// For operations that have no reply yet, by their numbers: the hosts from which they have recalled something.
    recalls: Arc<Mutex<BTreeMap<u64, BTreeSet<NodeId>>>>,
    paths: Arc<StoragePaths>,
    call_faults: Arc<Mutex<CallFaultInjector>>,
}

impl RecordingQueue {
    fn is_mount_dead(&self, submitted: &SubmittedOperation) -> bool {
        let incarnation = recorded_issuer(self.id, submitted.issuer).incarnation;
        self.world.upgrade().is_some_and(|world| {
            world.mounts.is_dead(incarnation, self.id)
                || world.devices.refuses(self.id, incarnation.node.0)
        })
    }

    /// Passes an operation to the storage, after the end of a stall or delay if there is one.
    fn send(&self, submitted: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        let node = submitted.issuer.node.0;
        let delay = match self.call_faults.lock().fault_of(submitted) {
            Some(CallFault::Delay(delay)) => Some(delay),
            Some(CallFault::Fail(_)) | None => None,
        };
        let volume = self.id;
        let is_held_up = |world: &Arc<SimWorld>| {
            delay.is_some()
                || world.is_storage_stalled(node)
                || world.devices.is_suspended(volume, node)
        };
        let Some(world) = self.world.upgrade().filter(is_held_up) else {
            return self.inner.submit(submitted, apply);
        };
        let (reply, replied) = oneshot::channel();
        let queue = Arc::clone(&self.inner);
        let submitted = submitted.clone();
        Arc::clone(&world).spawn_outside_nodes(async move {
            if let Some(delay) = delay {
                sleep(delay).await;
            }
            world.wait_for_stall_end(node).await;
            world.devices.wait_while_suspended(volume, node).await;
            queue.submit(&submitted, apply).await;
            // If the issuer is gone, nothing needs the result.
            let _ = reply.send(());
        });
        // The sender is dropped only with the world.
        Box::pin(replied.map(drop))
    }
}

impl StorageWorld for RecordingQueue {
    fn now(&self) -> FileTime {
        self.inner.now()
    }

    fn submit(&self, submitted: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        if let (StorageOperation::Open { .. }, Some(open)) =
            (&submitted.operation, submitted.issuer.open)
            && !self.opened.lock().insert(open)
        {
            self.recorder.count("descriptors_opened_again", 1);
        }
        if let Some(world) = self.world.upgrade().filter(|_| is_recorded(submitted)) {
            let issuer = recorded_issuer(self.id, submitted.issuer);
            let node = issuer.incarnation.node.0;
            let lease_status = match node {
                0 => None,
                node => world.machine(node).lease_status(issuer.incarnation),
            };
            // A node that has not joined yet has no node lease.
            let lease_held = lease_status.is_none_or(|lease| lease.is_valid);
            let was_frozen =
                world.freezer.was_just_frozen_at(node, Gap::GateToStorage, self.recorder.now());
            let number = submitted.number;
            let op = recorded_op(&submitted.operation);
            self.recorder.record(SimEvent::StorageSubmitted {
                number,
                issuer,
                op,
                lease_held,
                was_frozen,
            });
        }
        self.call_faults.lock().count(submitted);
        let replied = self.send(submitted, apply);
        let volume = self.id;
        let recalls = Arc::clone(&self.recalls);
        let world = self.world.clone();
        let submitted = submitted.clone();
        let paths = Arc::clone(&self.paths);
        Box::pin(async move {
            replied.await;
            let recalled = recalls.lock().remove(&submitted.number);
            if let (Some(hosts), Some(world)) = (recalled, world.upgrade()) {
                world.wait_for_recall(volume, hosts).await;
            }
            if let Some(timeout) = paths.maybe_lose_reply(&submitted) {
                sleep(timeout).await;
            }
            let stall = world.upgrade().map(|world| world.delays.race_stall(world.recorder.now()));
            if let Some(stall) = stall.filter(|stall| !stall.is_zero()) {
                sleep(stall).await;
            }
            reply_faults::after_reply(&world, &submitted.operation).await;
        })
    }

    fn fault(&self, submitted: &SubmittedOperation) -> Option<VfsError> {
        if self.is_mount_dead(submitted) {
            return Some(match submitted.operation {
                StorageOperation::Probe => {
                    VfsError::Io { operation: "probe", reason: "the mount is dead".to_owned() }
                }
                _ => VfsError::Unavailable,
            });
        }
        if let Some(CallFault::Fail(error)) = self.call_faults.lock().fault_of(submitted) {
            return Some(error);
        }
        let is_lost = self.paths.loses_request(submitted);
        is_lost.then_some(VfsError::Unavailable).or_else(|| self.inner.fault(submitted))
    }

    fn recalled(&self, submitted: &SubmittedOperation, hosts: BTreeSet<NodeId>) {
        self.recalls.lock().insert(submitted.number, hosts);
    }

    fn loses_reply(&self, submitted: &SubmittedOperation) -> bool {
        let is_lost = self.paths.take_lost_reply(submitted);
        self.recorder.count("storage_answers_lost", u64::from(is_lost));
        is_lost || is_recorded(submitted) && self.is_mount_dead(submitted)
    }
}

/// Records the effects of operations on the storage.
struct EffectRecorder {
    id: VolumeId,
    recorder: Arc<SharedRecorder>,
}

impl StorageObserver for EffectRecorder {
    fn applied(
        &self,
        submitted: &SubmittedOperation,
        result: Result<(), &VfsError>,
        _at: FileTime,
    ) {
        if !is_recorded(submitted) {
            return;
        }
        let number = submitted.number;
        let issuer = recorded_issuer(self.id, submitted.issuer);
        let op = recorded_op(&submitted.operation);
        self.recorder.record(SimEvent::StorageApplied { number, issuer, op, ok: result.is_ok() });
    }

    fn dropped(&self, submitted: &SubmittedOperation, reason: DropReason, _at: FileTime) {
        if !is_recorded(submitted) {
            return;
        }
        let reason = match reason {
            DropReason::Fenced => {
                sometimes!("zombie_is_refused_by_the_storage");
                sometimes!("zombies_change_is_refused", submitted.operation.is_change());
                "fenced"
            }
            DropReason::PowerCut => "power_cut",
            DropReason::Fault => "fault",
        };
        self.recorder.record(SimEvent::StorageDropped {
            number: submitted.number,
            issuer: recorded_issuer(self.id, submitted.issuer),
            reason,
        });
    }
}

/// False for probes, which touch nothing that a client can see.
fn is_recorded(submitted: &SubmittedOperation) -> bool {
    submitted.operation != StorageOperation::Probe
}

fn recorded_issuer(volume: VolumeId, issuer: IoIssuer) -> StorageIssuer {
    let incarnation = NodeIncarnation { node: issuer.node, number: issuer.incarnation };
    StorageIssuer { incarnation, volume, open: issuer.open }
}

fn recorded_op(operation: &StorageOperation) -> RecordedStorageOp {
    match operation {
        StorageOperation::Lookup | StorageOperation::Open { .. } => RecordedStorageOp::Lookup,
        StorageOperation::Read { key, offset, len } => {
            RecordedStorageOp::Read { file: *key, offset: *offset, length: u64::from(*len) }
        }
        StorageOperation::Write { key, offset, data, stable } => RecordedStorageOp::Write {
            file: *key,
            offset: *offset,
            length: data.len() as u64,
            stable: *stable,
        },
        StorageOperation::Sync { key } => RecordedStorageOp::Sync { file: *key },
        StorageOperation::Resize { key, .. } => RecordedStorageOp::Resize { file: *key },
        StorageOperation::Overwrite { key, streams_in_use } => {
            RecordedStorageOp::Overwrite { file: *key, streams_in_use: streams_in_use.clone() }
        }
        StorageOperation::Create { dir, name } => {
            RecordedStorageOp::Create { file: None, dir: *dir, name: name.clone() }
        }
        StorageOperation::PublishStaged { key, dir, name, .. } => {
            RecordedStorageOp::Create { file: Some(*key), dir: *dir, name: name.clone() }
        }
        StorageOperation::Rename { key, from, to } => {
            RecordedStorageOp::Rename { file: *key, from: from.clone(), to: to.clone() }
        }
        StorageOperation::Remove { key, dir, name } => {
            RecordedStorageOp::Remove { file: *key, dir: *dir, name: name.clone() }
        }
        _ => RecordedStorageOp::OtherChange,
    }
}
