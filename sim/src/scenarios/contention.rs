//! Clients on both sides of partitions open files persistently, write, lock, and break each other's leases.
//! Meanwhile nodes are cut off, frozen and crashed. After the faults every acknowledged handle can be reclaimed
//! on another node, every acknowledged write exists, and no stale operation was applied.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use holdfast_vfs::FileKind;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::initial_setup::set_up;
use super::newcomer::wants_what_is_new;
use super::{final_checks, histories, view_recorder};
use crate::clients::{Client, Surroundings};
use crate::event::{Block, ClientEvent, ClientId, HandleId, Stamp};
use crate::faults::{AtAnswer, Faults};
use crate::plan::Plan;
use crate::shared_recorder::SharedRecorder;
use crate::world::address::client_ip;
use crate::world::{Storage, World};

/// Time limit for a cluster without faults to start.
const BEGIN_LIMIT: Duration = Duration::from_secs(20);
/// Interval for checks whether a promise was broken.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Client number of the final checks, which read the storage itself.
const OBSERVER: ClientId = ClientId(u8::MAX);

/// Runs the plan to its end, or to the first broken promise.
pub async fn run(plan: Plan, recorder: Arc<SharedRecorder>) {
    let world = World::begin(plan.clone(), recorder.clone()).await;
    timeout(BEGIN_LIMIT, set_up(&world)).await.expect("the cluster comes up");
    let at_answer = Arc::new(AtAnswer::new());
    let around = surroundings(&world, &at_answer);
    view_recorder::keep(&world, &around);
    wants_what_is_new(&world);
    let (clients, runs) = start_clients(&world, &around);
    let faults = Arc::new(Faults {
        world: world.clone(),
        around: around.clone(),
        clients,
        at_answer: at_answer.clone(),
    });
    let cutter = OnceLock::<Weak<Faults>>::new();
    let _ = cutter.set(Arc::downgrade(&faults));
    world.freezer.on_cut(Arc::new(move |node, lasts| {
        if let Some(faults) = cutter.get().and_then(Weak::upgrade) {
            faults.cut_clients(node, lasts);
        }
    }));
    tokio::spawn(faults.clone().run());

    while recorder.now() < plan.faulty && !recorder.is_over() {
        sleep(LOOK_EVERY).await;
    }
    around.calm.store(true, Ordering::Relaxed);
    at_answer.disarm();
    if !recorder.is_over() {
        world.heal().await;
        finish(&world, &around, runs).await;
    }
    for storage in &world.storages {
        let counters = storage.control.counters();
        recorder.count("refused_zombies", counters.refused_zombies);
        recorder.count("refused_zombie_changes", counters.refused_zombie_changes);
        recorder.count("storage_lost_in_flight", counters.lost_in_flight);
    }
    recorder.count("unsynced_losses", world.unsynced_losses());
}

/// A client's task, with its current step.
struct Run {
    client: ClientId,
    step: Arc<Mutex<String>>,
    ended: madsim::task::JoinHandle<()>,
}

fn surroundings(world: &Arc<World>, at_answer: &Arc<AtAnswer>) -> Arc<Surroundings> {
    let cutting = |names: bool| {
        let weak = Arc::downgrade(world);
        let at_answer = at_answer.clone();
        Box::new(move || {
            if let Some(down) = at_answer.heard(names)
                && let Some(world) = weak.upgrade()
            {
                world.power_cut(down);
            }
        })
    };
    let plan = world.plan.clone();
    let recorder = world.recorder.clone();
    Arc::new(Surroundings::new(plan, recorder, cutting(false), cutting(true)))
}

fn start_clients(
    world: &Arc<World>,
    around: &Arc<Surroundings>,
) -> (Vec<madsim::task::NodeId>, Vec<Run>) {
    let mut nodes = Vec::new();
    let mut runs = Vec::new();
    let is_violated = Arc::default();
    for number in 0..world.plan.all_clients() {
        let sim = world
            .handle
            .create_node()
            .name(format!("client{number}"))
            .ip(client_ip(number))
            .build();
        let client = ClientId(number);
        let step = Arc::<Mutex<String>>::default();
        let ended = match world.plan.histories {
            true => sim.spawn(histories::play(
                client,
                around.clone(),
                step.clone(),
                Arc::clone(&is_violated),
            )),
            false => sim.spawn(Client::new(client, around.clone(), step.clone()).run()),
        };
        nodes.push(sim.id());
        runs.push(Run { client, step, ended });
    }
    (nodes, runs)
}

/// Waits until all clients have ended, and then checks what is left.
async fn finish(world: &Arc<World>, around: &Arc<Surroundings>, runs: Vec<Run>) {
    let recorder = &world.recorder;
    let deadline = recorder.now() + around.plan.calm;
    while recorder.now() < deadline && !recorder.is_over() {
        if runs.iter().all(|run| run.ended.is_finished()) {
            break;
        }
        sleep(LOOK_EVERY).await;
    }
    for run in &runs {
        if !run.ended.is_finished() {
            let why = format!("still {}", run.step.lock());
            recorder.client(run.client, ClientEvent::Done { finished: false, why });
        }
    }
    if !recorder.is_over() {
        // Each history has read its own files.
        if !world.plan.histories {
            world.storages.iter().for_each(|storage| look_at_storage(world, storage));
        }
        final_checks::wait(world).await;
    }
}

/// Checks the contents that would remain after a power cut now. They must include every acknowledged write.
fn look_at_storage(world: &World, storage: &Storage) {
    let now = world.recorder.now();
    for (path, stat) in storage.control.tree() {
        if stat.kind != FileKind::File {
            continue;
        }
        let Some(content) = storage.control.content(stat.key, true) else { continue };
        let file = path.to_string().trim_start_matches('/').to_owned();
        for index in 0..world.plan.workload.blocks {
            let start = (index as usize * 512).min(content.len());
            let end = (start + 512).min(content.len());
            let block = Block { file: file.clone(), index };
            let mut words = content[start..end].chunks(8).map(|word| {
                let mut bytes = [0; 8];
                bytes[..word.len()].copy_from_slice(word);
                u64::from_le_bytes(bytes)
            });
            let first = words.next().unwrap_or(0);
            let event = match words.all(|word| word == first) {
                true => ClientEvent::ReadReturned {
                    handle: HandleId(0),
                    block,
                    stamp: Stamp(first),
                    invoked: now,
                    cached: false,
                },
                false => ClientEvent::TornBlock { block },
            };
            world.recorder.client(OBSERVER, event);
        }
    }
}
