//! Each client host plays random histories, which the reference model judges. Meanwhile the faults of the plan strike.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_model::campaign::HistoryCampaign;
use holdfast_model::deviation::{Deviation, ModelTolerances};
use holdfast_model::history::{
    GenerationMode, History, ServerFeature, ServerFeatures, ServerTopology, generate,
};
use holdfast_model::operation::ShareKind;
use holdfast_model::player::{
    DirectorySession, HistoryVerdict, PlayerTimeouts, TargetServer, TargetShare, UndecidedReason,
    WorkspaceError,
};
use holdfast_proto::NtStatus;
use holdfast_proto::types::VolumeId;
use madsim::rand::RngCore;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{failure_case, pairs};
use crate::clients::{ClientContext, PASSWORD, SMB_PORT, USER, ordinary_share_of, share_of};
use crate::event::{ClientEvent, SimClientId, SimEvent, SimTime};
use crate::plan::Plan;
use crate::world::address::{floating_ip, node_ip};
use crate::world::{SimWorld, race_schedule, step_failure, step_stall};

const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Histories that are played to shrink a violation.
const SHRINK_ATTEMPTS: usize = 80;
/// The directory of a nested share.
pub const NESTED_ROOT: &str = "nested";

/// Plays histories until the faults have ended. `is_violated` is set by the first host that finds a violation.
pub async fn play(
    world: Arc<SimWorld>,
    host: SimClientId,
    context: Arc<ClientContext>,
    activity: Arc<Mutex<String>>,
    is_violated: Arc<AtomicBool>,
) {
    *activity.lock() = "playing a history".to_owned();
    // A host does not report a regular end, which would be timed. Each history limits its own waits.
    if let Err(error) = play_all(&world, host, &context, &is_violated).await {
        context.recorder.record_client_event(
            host,
            ClientEvent::Done { finished: false, reason: error.to_string() },
        );
    }
}

async fn play_all(
    world: &SimWorld,
    host: SimClientId,
    context: &ClientContext,
    is_violated: &AtomicBool,
) -> Result<(), WorkspaceError> {
    let plan = &context.plan;
    let tolerances = tolerances(plan);
    // Hosts use both volumes, so that lost nodes are partially fenced. They do so in pairs, because the recorded seeds of
    // planted bugs have two hosts on one volume.
    let target = target(plan, plan.volume_for(usize::from(host.0 / 2)));
    let campaign = if plan.options.home_directories {
        // Each host has a model of its own, so anything that one user sees of another is a violation.
        HistoryCampaign::new(
            TargetServer { user: home_user(host.0.into()), ..target },
            tolerances,
            "home".to_owned(),
        )
    } else if plan.has_nested_share() {
        HistoryCampaign::new(target, tolerances, format!("{NESTED_ROOT}\\host{}", host.0))
    } else {
        HistoryCampaign::new(target, tolerances, format!("host{}", host.0))
    };
    let topology = ServerTopology { allows_macs: true, ..campaign.topology(features(plan)) };
    // Nodes begin to listen one after the other. Without faults, a refused connection ends the run.
    for node in (0..plan.nodes as usize).filter(|_| plan.faults.is_empty()) {
        while DirectorySession::connect(&campaign.target, node, 0).await.is_err() {
            sleep(STARTUP_POLL_INTERVAL).await;
        }
    }
    if plan.has_nested_share() {
        create_nested_root(&campaign).await?;
    }
    campaign.create_directory().await?;
    if plan.pairs {
        return pairs::play(context, &campaign).await;
    }
    if let Some(case) = plan.failure_case() {
        return failure_case::play(world, &campaign, case).await;
    }
    let mut has_verdict = false;
    for number in 0u64.. {
        // Each host plays until one history is decided, even if the faults have already ended.
        if has_verdict && context.have_faults_ended() || is_violated.load(Ordering::Relaxed) {
            break;
        }
        let seed = plan.seed.wrapping_shl(24) | u64::from(host.0) << 16 | number;
        let history = generate(seed, generation_mode(plan, seed), &topology);
        has_verdict |= judge(context, &campaign, &history, is_violated).await?;
    }
    Ok(())
}

fn tolerances(plan: &Plan) -> ModelTolerances {
    let mut tolerances = ModelTolerances {
        // A session with channels to two addresses cannot move.
        failures: !plan.faults.is_empty()
            || plan.options.failure_case.is_some()
            || plan.options.handovers,
        volatile_writes: plan.has_host_caches() && !plan.faults.is_empty(),
        storage_power_cuts: plan.cuts_storage_power(),
        // A file without a name keeps its descriptor, which may be the only one.
        scarce_descriptors: plan.descriptors != usize::MAX,
        recycle_bin: plan.options.recycle_bin,
        ..ModelTolerances::of_holdfast()
    };
    if plan.options.delegation.is_none() {
        tolerances.deviations.remove(&Deviation::DeletionLostWithNode);
    }
    tolerances
}

/// Plays a history, and records its verdict. False if it is not decided.
async fn judge(
    context: &ClientContext,
    campaign: &HistoryCampaign,
    history: &History,
    is_violated: &AtomicBool,
) -> Result<bool, WorkspaceError> {
    let ClientContext { plan, recorder, .. } = context;
    // The model does not judge the removal of the directory, and the storage ends with the run.
    let outcome = campaign.play_without_cleanup(history).await?;
    recorder.count("connections_failed", outcome.failures as u64);
    let is_decided = !matches!(outcome.verdict, HistoryVerdict::Undecided(_));
    match outcome.verdict {
        HistoryVerdict::Passed => {
            recorder.record(SimEvent::HistoryPassed { operations: outcome.operations as u64 })
        }
        HistoryVerdict::Undecided(UndecidedReason::NoSession(error)) => {
            return Err(error.into());
        }
        HistoryVerdict::Undecided(reason) => {
            println!("# a history is not decided: {reason}");
            recorder.count("histories_undecided", 1);
        }
        HistoryVerdict::Violated(mut violation) => {
            if !is_violated.swap(true, Ordering::Relaxed) {
                // The cause of a planted bug is known, and shrinking takes most of the run.
                if plan.planted.is_none() {
                    println!("# a history has a wrong answer; shrinking it");
                    campaign.shrink(&mut violation, SHRINK_ATTEMPTS).await;
                }
                let dialogue = violation.dialogue;
                // The report has only one line.
                print!("{dialogue}");
                recorder.record(SimEvent::HistoryViolated { dialogue });
            }
        }
    }
    Ok(is_decided)
}

fn generation_mode(plan: &Plan, seed: u64) -> GenerationMode {
    if plan.races { GenerationMode::Races } else { GenerationMode::of_seed(seed) }
}

fn features(plan: &Plan) -> ServerFeatures {
    let mut features = ServerFeatures::from(ServerFeature::ALL);
    if plan.options.recycle_bin {
        // The judge must be able to read the files in the bin.
        features.remove(&ServerFeature::Permissions);
    }
    features
}

/// Creates the directory of the nested share, unless another host has.
async fn create_nested_root(campaign: &HistoryCampaign) -> Result<(), WorkspaceError> {
    let root = HistoryCampaign::new(
        campaign.target.clone(),
        campaign.tolerances.clone(),
        NESTED_ROOT.to_owned(),
    );
    match root.create_directory().await {
        Err(WorkspaceError::Refused(_, NtStatus::OBJECT_NAME_COLLISION)) => Ok(()),
        created => created,
    }
}

fn target(plan: &Plan, volume: VolumeId) -> TargetServer {
    let kind = ShareKind { continuously_available: true, scale_out: plan.options.scale_out };
    let mut shares = vec![TargetShare { name: share_of(volume), kind, root: String::new() }];
    // Other shares may lose acknowledged changes at a power cut, which the model does not describe.
    if !plan.cuts_storage_power() {
        shares.push(TargetShare {
            name: ordinary_share_of(volume),
            kind: ShareKind::default(),
            root: if plan.has_nested_share() { NESTED_ROOT } else { "" }.to_owned(),
        });
    }
    let address_of = if plan.options.handovers { floating_ip } else { node_ip };
    TargetServer {
        nodes: (1..=plan.nodes).map(|node| SocketAddr::new(address_of(node), SMB_PORT)).collect(),
        shares,
        user: USER.to_owned(),
        domain: String::new(),
        password: PASSWORD.to_owned(),
        fill_random: |bytes| madsim::rand::thread_rng().fill_bytes(bytes),
        time_until_slow: time_until_slow(plan),
        timeouts: PlayerTimeouts {
            grace: Duration::from_millis(30),
            response: if plan.faults.is_empty() {
                Duration::from_secs(5)
            } else {
                plan.workload.response_timeout
            },
            history: Duration::from_secs(100),
        },
    }
}

/// What the player calls before the first request of a race.
fn time_until_slow(plan: &Plan) -> Option<fn() -> Duration> {
    fn now() -> SimTime {
        madsim::time::TimeHandle::current().elapsed()
    }
    if plan.pairs {
        return Some(|| {
            step_stall::begin_race(now());
            Duration::ZERO
        });
    }
    if plan.options.failure_case.is_some() {
        return Some(step_failure::pass_mark);
    }
    plan.races.then_some(|| race_schedule::time_until_round(now()))
}

/// The user of a host in a run with home directories.
pub fn home_user(host: u64) -> String {
    format!("user{host}")
}
