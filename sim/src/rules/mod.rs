//! Random cases of the rules that the reference model lacks.
//!
//! These rules do not depend on the order of requests, or they depend on time, which the model does not know. Each
//! topic draws a case, works out its result from the specification or the manual, and sends one request at a time
//! through random nodes.

mod breaks;
mod client;
mod credits;
mod crowds;
mod directory_leases;
mod file_work;
mod handovers;
mod links;
mod locks;
mod log_budget;
mod log_simulation;
mod logons;
mod mac_reconnects;
mod mac_requests;
mod node_faults;
mod parameters;
mod planned_stops;
mod power_cuts;
mod reclaims;
mod renames;
mod repetitions;
mod requests;
mod rights;
mod settings;
mod shadow_copies;
mod shortcuts;
mod starvation;
mod storage_calls;
mod volumes;

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use futures::future::{BoxFuture, ready};
use holdfast_cluster::command::{Command, ShareSettings, UserSettings};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::ClusterState;
use holdfast_log_sim::RandomChoice;
use holdfast_proto::auth::ntlmv2::NtHash;
use holdfast_proto::types::{Guid, VolumeId};
use parking_lot::Mutex;

use crate::clients::{PASSWORD, ordinary_share_of, share_of};
use crate::event::SimEvent;
use crate::plan::{RuleTopic, SimFencingMode};
use crate::random_stream::RandomStream;
use crate::world::SimWorld;
use ReplicaLag::{Excluded, Tolerated};

/// The volume of all cases.
const VOLUME: VolumeId = VolumeId(1);
/// Longer than a request takes, and shorter than any timer.
const REPLICA_LAG: Duration = Duration::from_millis(5);

type TopicFn = for<'a> fn(&'a mut RuleRun) -> BoxFuture<'a, RuleResult>;

/// Whether a topic tolerates a node whose replica lags. A node that trusts its replica then gives wrong answers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReplicaLag {
    Tolerated,
    Excluded,
}

/// The budget needs a quiet log, and the settings end by filling tables.
const TOPICS: &[(RuleTopic, ReplicaLag, TopicFn)] = &[
    (RuleTopic::LogBudget, Excluded, |run| Box::pin(log_budget::check(run))),
    (RuleTopic::Parameters, Tolerated, |run| Box::pin(parameters::check(run))),
    (RuleTopic::Rights, Tolerated, |run| Box::pin(rights::check(run))),
    (RuleTopic::Links, Tolerated, |run| Box::pin(links::check(run))),
    (RuleTopic::Locks, Tolerated, |run| Box::pin(locks::check(run))),
    (RuleTopic::Renames, Tolerated, |run| Box::pin(renames::check(run))),
    (RuleTopic::Breaks, Tolerated, |run| Box::pin(breaks::check(run))),
    (RuleTopic::DirectoryLeases, Tolerated, |run| Box::pin(directory_leases::check(run))),
    (RuleTopic::Reclaims, Tolerated, |run| Box::pin(reclaims::check(run))),
    (RuleTopic::StorageCalls, Excluded, |run| Box::pin(storage_calls::check(run))),
    (RuleTopic::Crowds, Excluded, |run| Box::pin(crowds::check(run))),
    (RuleTopic::Starvation, Excluded, |run| Box::pin(starvation::check(run))),
    (RuleTopic::Logons, Tolerated, |run| Box::pin(logons::check(run))),
    (RuleTopic::PowerCuts, Excluded, |run| Box::pin(power_cuts::check(run))),
    (RuleTopic::ShadowCopies, Excluded, |run| Box::pin(shadow_copies::check(run))),
    (RuleTopic::Volumes, Excluded, |run| Box::pin(volumes::check(run))),
    (RuleTopic::Repetitions, Tolerated, |run| Box::pin(repetitions::check(run))),
    (RuleTopic::PlannedStops, Excluded, |run| Box::pin(planned_stops::check(run))),
    (RuleTopic::Credits, Tolerated, |run| Box::pin(credits::check(run))),
    (RuleTopic::MacRequests, Tolerated, |run| Box::pin(mac_requests::check(run))),
    (RuleTopic::MacReconnects, Excluded, |run| Box::pin(mac_reconnects::check(run))),
    (RuleTopic::Settings, Excluded, |run| Box::pin(settings::check(run))),
    (RuleTopic::LogEntries, Excluded, |run| Box::pin(ready(log_simulation::check_entries(run)))),
    (RuleTopic::Limits, Excluded, |run| Box::pin(ready(log_simulation::check_limit(run)))),
    (RuleTopic::Handovers, Excluded, |run| Box::pin(handovers::check(run))),
];

/// What was observed, and what the rule demands.
#[derive(Debug)]
struct RuleViolation(String);

type RuleResult<T = ()> = Result<T, RuleViolation>;

/// Checks all topics, up to the first violation. `activity` names the current one.
pub async fn check_all(world: Arc<SimWorld>, activity: Arc<Mutex<String>>) {
    let mut seeds = RandomStream::Rules.generator(world.plan.seed);
    let mut run =
        RuleRun { world, random: Rng::with_seed(0), cases: 0, names: 0, transcript: Vec::new() };
    run.world.wait_until_all_serve().await;
    if let Some(shortcut) = run.world.plan.shortcut() {
        run.random.seed(seeds.next_u64());
        *activity.lock() = format!("checking the rules of {shortcut}");
        let result = shortcuts::check(&mut run, shortcut).await;
        run.world.delays.clear();
        return run.report(shortcut.to_string(), result);
    }
    // A change of one topic, or a new one, leaves the cases of the others alone.
    let seeds = Vec::from_iter(TOPICS.iter().map(|_| seeds.next_u64()));
    for &(topic, lag, check) in TOPICS {
        run.random.seed(seeds[topic as usize]);
        if run.world.plan.options.topic.is_some_and(|only| only != topic) {
            continue;
        }
        let topic = topic.to_string();
        run.cases = 0;
        *activity.lock() = format!("checking the rules of {topic}");
        if lag == Tolerated && run.percent(60) {
            let node = run.any_node();
            run.world.apply_late(node, REPLICA_LAG, run.world.plan.recovery_timeout);
        }
        let result = check(&mut run).await;
        run.world.delays.clear();
        let is_violated = result.is_err();
        run.report(topic, result);
        if is_violated {
            return;
        }
    }
}

/// What all topics share.
struct RuleRun {
    world: Arc<SimWorld>,
    random: Rng,
    cases: u64,
    names: u64,
    /// The current case and its steps.
    transcript: Vec<String>,
}

impl RandomChoice for RuleRun {
    fn rng(&mut self) -> &mut Rng {
        &mut self.random
    }
}

impl RuleRun {
    fn report(&self, topic: String, result: RuleResult) {
        self.world.recorder.record(match result {
            Ok(()) => SimEvent::RulesKept { topic, cases: self.cases },
            Err(RuleViolation(description)) => {
                // The report has only one line.
                self.transcript.iter().for_each(|line| println!("# {line}"));
                SimEvent::RuleViolated { topic, description }
            }
        });
    }

    fn begin_case(&mut self, case: &impl Debug) {
        self.cases += 1;
        self.transcript.clear();
        self.record_step(case);
    }

    fn record_step(&mut self, step: &impl Debug) {
        self.transcript.push(format!("{step:?}"));
    }

    /// A name that no case has used.
    fn new_name(&mut self) -> String {
        self.names += 1;
        format!("n{}", self.names)
    }

    fn new_guid(&mut self) -> Guid {
        Guid(self.random.u128(..).to_le_bytes())
    }

    fn any_node(&mut self) -> u64 {
        self.random.u64(1..=self.world.plan.nodes)
    }

    /// The share that is continuously available, or the other one. Both have the root of the volume.
    fn share_name(is_available: bool) -> String {
        if is_available { share_of(VOLUME) } else { ordinary_share_of(VOLUME) }
    }

    /// The settings of a further share with the root of the volume.
    fn share_settings(&self, name: &str) -> ShareSettings {
        ShareSettings {
            name: name.to_owned(),
            volume: VOLUME,
            timed: self.world.plan.fencing == SimFencingMode::Time,
            ..ShareSettings::default()
        }
    }

    fn cluster(&self, node: u64) -> RuleResult<Arc<impl Cluster + use<>>> {
        let raft_node = self.world.machine(node).raft_node();
        raft_node.ok_or_else(|| RuleViolation(format!("node {node} does not run")))
    }

    /// Submits a command through any node.
    async fn submit(&mut self, command: Command) -> RuleResult<Outcome> {
        let node = self.any_node();
        self.submit_through(node, command).await
    }

    async fn submit_through(&self, node: u64, command: Command) -> RuleResult<Outcome> {
        let outcome = self.cluster(node)?.submit(command).await;
        outcome.map_err(|error| RuleViolation(format!("node {node} cannot submit: {error}")))
    }

    /// Submits a command that must succeed, and waits until all nodes have applied it.
    async fn administer(&mut self, command: Command) -> RuleResult {
        self.record_step(&command);
        expect("the outcome of a command", self.submit(command).await?, Outcome::Done)?;
        for node in 1..=self.world.plan.nodes {
            self.state_of(node).await?;
        }
        Ok(())
    }

    /// The replica of a node, once it has all entries that were acknowledged.
    async fn state_of(&self, node: u64) -> RuleResult<Arc<ClusterState>> {
        let cluster = self.cluster(node)?;
        let read = cluster.read_index().await;
        read.map_err(|error| RuleViolation(format!("node {node} cannot read: {error}")))?;
        Ok(cluster.state())
    }

    async fn any_state(&mut self) -> RuleResult<Arc<ClusterState>> {
        let node = self.any_node();
        self.state_of(node).await
    }
}

/// A user with the password that all clients use.
fn user_settings(name: &str) -> UserSettings {
    let nt_hash = *NtHash::of_password(PASSWORD).expose();
    UserSettings { name: name.to_owned(), nt_hash, ..UserSettings::default() }
}

fn expect<T: PartialEq + Debug>(subject: &str, observed: T, expected: T) -> RuleResult {
    match observed == expected {
        true => Ok(()),
        false => Err(RuleViolation(format!("{subject} is {observed:?}, not {expected:?}"))),
    }
}

fn expect_one_of<T: PartialEq + Debug>(subject: &str, observed: T, allowed: &[T]) -> RuleResult {
    match allowed.contains(&observed) {
        true => Ok(()),
        false => Err(RuleViolation(format!("{subject} is {observed:?}, not one of {allowed:?}"))),
    }
}

/// The reasons for which a request must fail. A server may report any of them.
struct ExpectedRefusals<T>(Vec<T>);

impl<T: PartialEq + Debug> ExpectedRefusals<T> {
    fn new() -> ExpectedRefusals<T> {
        ExpectedRefusals(Vec::new())
    }

    fn add_if(&mut self, condition: bool, refusal: T) {
        self.0.extend(condition.then_some(refusal));
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks how a request has ended. `refusal` is None if it has succeeded.
    fn check(&self, subject: &str, refusal: Option<T>) -> RuleResult {
        match refusal {
            None if self.is_empty() => Ok(()),
            Some(refusal) if self.0.contains(&refusal) => Ok(()),
            _ => Err(RuleViolation(format!(
                "the refusal of {subject} is {refusal:?}, and the reasons for one are {:?}",
                self.0
            ))),
        }
    }
}
