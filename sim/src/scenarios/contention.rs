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

use super::{final_checks, histories, upgrade_probe, view_recorder};
use crate::clients::{ClientContext, SimClient};
use crate::event::{
    BlockAddress, ClientEvent, FINAL_CHECK_CLIENT, SimClientId, SimHandleId, Stamp,
};
use crate::faults::{PowerCutTrigger, SimFaultInjector};
use crate::plan::Plan;
use crate::rules;
use crate::shared_recorder::SharedRecorder;
use crate::world::address::client_ip;
use crate::world::{SimStorage, SimWorld, floating_addresses, machine_password};

/// Time limit for a cluster without faults to start.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval for checks whether a property was violated.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs the plan to its end, or to the first violation.
pub async fn run(plan: Plan, recorder: Arc<SharedRecorder>) {
    let world = SimWorld::start(plan.clone(), recorder.clone()).await;
    timeout(STARTUP_TIMEOUT, set_up(&world)).await.expect("the cluster comes up");
    let power_cut_trigger = Arc::new(PowerCutTrigger::new());
    let context = client_context(&world, &power_cut_trigger);
    view_recorder::install(&world, &context);
    upgrade_probe::spawn(&world);
    if plan.options.machine_password {
        machine_password::spawn(&world);
    }
    if plan.options.handovers && plan.histories {
        floating_addresses::spawn_mover(&world);
    }
    if plan.options.administers_addresses() {
        floating_addresses::spawn_administrator(&world);
    }
    let (clients, tasks) = start_clients(&world, &context);
    let faults = Arc::new(SimFaultInjector {
        world: world.clone(),
        context: context.clone(),
        clients,
        power_cut_trigger: power_cut_trigger.clone(),
    });
    let weak_faults = OnceLock::<Weak<SimFaultInjector>>::new();
    let _ = weak_faults.set(Arc::downgrade(&faults));
    world.freezer.set_client_cutter(Arc::new(move |node, lasts| {
        if let Some(faults) = weak_faults.get().and_then(Weak::upgrade) {
            faults.cut_clients(node, lasts);
        }
    }));
    tokio::spawn(faults.clone().run());

    while recorder.now() < plan.fault_phase && !recorder.has_violation() {
        sleep(POLL_INTERVAL).await;
    }
    context.faults_ended.store(true, Ordering::Relaxed);
    power_cut_trigger.disarm();
    if !recorder.has_violation() {
        world.heal().await;
        finish(&world, &context, tasks).await;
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
struct ClientTask {
    client: SimClientId,
    activity: Arc<Mutex<String>>,
    join_handle: madsim::task::JoinHandle<()>,
}

fn client_context(
    world: &Arc<SimWorld>,
    power_cut_trigger: &Arc<PowerCutTrigger>,
) -> Arc<ClientContext> {
    let power_cut_hook = |is_name_change: bool| {
        let weak = Arc::downgrade(world);
        let power_cut_trigger = power_cut_trigger.clone();
        Box::new(move || {
            if let Some(down) = power_cut_trigger.on_response(is_name_change)
                && let Some(world) = weak.upgrade()
            {
                world.power_cut(down);
            }
        })
    };
    let plan = world.plan.clone();
    let recorder = world.recorder.clone();
    let on_operation_done = power_cut_hook(false);
    let on_name_changed = power_cut_hook(true);
    Arc::new(ClientContext::new(plan, recorder, on_operation_done, on_name_changed))
}

fn start_clients(
    world: &Arc<SimWorld>,
    context: &Arc<ClientContext>,
) -> (Vec<madsim::task::NodeId>, Vec<ClientTask>) {
    let mut nodes = Vec::new();
    let mut tasks = Vec::new();
    let is_violated = Arc::default();
    for number in 0..world.plan.total_clients() {
        let sim = world
            .handle
            .create_node()
            .name(format!("client{number}"))
            .ip(client_ip(number))
            .build();
        let client = SimClientId(number);
        let activity = Arc::<Mutex<String>>::default();
        let join_handle = match world.plan.histories {
            true => sim.spawn(histories::play(
                world.clone(),
                client,
                context.clone(),
                activity.clone(),
                Arc::clone(&is_violated),
            )),
            false if world.plan.rules => {
                sim.spawn(rules::check_all(world.clone(), activity.clone()))
            }
            false => sim.spawn(SimClient::new(client, context.clone(), activity.clone()).run()),
        };
        nodes.push(sim.id());
        tasks.push(ClientTask { client, activity, join_handle });
    }
    (nodes, tasks)
}

/// Waits until all clients have ended, and then checks what is left.
async fn finish(world: &Arc<SimWorld>, context: &Arc<ClientContext>, tasks: Vec<ClientTask>) {
    let recorder = &world.recorder;
    let deadline = recorder.now() + context.plan.recovery_timeout;
    while recorder.now() < deadline && !recorder.has_violation() {
        if tasks.iter().all(|task| task.join_handle.is_finished()) {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    for task in &tasks {
        if !task.join_handle.is_finished() {
            let reason = format!("still {}", task.activity.lock());
            recorder
                .record_client_event(task.client, ClientEvent::Done { finished: false, reason });
        }
    }
    if !recorder.has_violation() {
        // Histories and rules have read their own files.
        if !world.plan.histories && !world.plan.rules {
            world.storages.iter().for_each(|storage| check_stable_contents(world, storage));
        }
        final_checks::wait_until_settled(world).await;
    }
    if world.plan.options.machine_password && !recorder.has_violation() {
        machine_password::finish(world).await;
    }
    if world.plan.options.administers_addresses() && !recorder.has_violation() {
        floating_addresses::finish(world).await;
    }
}

/// Checks the contents that would remain after a power cut now. They must include every acknowledged write.
fn check_stable_contents(world: &SimWorld, storage: &SimStorage) {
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
            let block = BlockAddress { file: file.clone(), index };
            let event = match Stamp::of_block(&content[start..end]) {
                Some(stamp) => ClientEvent::ReadReturned {
                    handle: SimHandleId(0),
                    block,
                    stamp,
                    invoked: now,
                    cached: false,
                },
                None => ClientEvent::TornBlock { block },
            };
            world.recorder.record_client_event(FINAL_CHECK_CLIENT, event);
        }
    }
}
