//! The usual round: clients work, a fault strikes, all clients come back, acknowledged changes are checked, and
//! the history is judged.

use std::fs;
use std::io;
use std::time::Duration;

use anyhow::anyhow;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::checkers::{Violation, ViolationKind};
use super::faults::{FaultContext, FaultReport};
use super::history::{ClientEvent, ClientId};
use super::measure::measure;
use super::round_state::RoundState;
use super::workload::{WorkloadClient, blocks_of, is_stream};
use crate::random::SeededRandom;

/// How long clients work before the fault, in milliseconds.
const WORK_BEFORE_FAULT_MS: (u64, u64) = (300, 900);
/// How long clients continue after all have come back.
const WORK_AFTER_RECOVERY: Duration = Duration::from_millis(300);
/// Time limit for clients and nodes to come back.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for each step at the beginning and the end.
const STEP_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Plays the round.
pub async fn play(round: &mut RoundState<'_>) -> anyhow::Result<()> {
    round.cluster.wait_until_all_listen(RECOVERY_TIMEOUT).await?;
    let mut random = round.plan.random(u64::MAX);
    let workers = round.start_clients(&mut random).await?;
    let mut working = JoinSet::new();
    for mut worker in workers {
        working.spawn(async move {
            worker.work().await;
            worker
        });
    }
    sleep(Duration::from_millis(random.between(WORK_BEFORE_FAULT_MS.0, WORK_BEFORE_FAULT_MS.1)))
        .await;
    let workload = round.workload.clone();
    let mut context =
        FaultContext { cluster: round.cluster, workload: &workload, random: &mut random };
    let reports = round.plan.fault.inject(&mut context).await?;
    round.description.extend(reports.iter().map(|report| report.description.clone()));
    for report in &reports {
        round.fenced_incarnations += report.fenced_incarnations;
        round.refused_operations += report.refused_operations;
        round.lost_changes += report.lost_changes;
    }
    round.measure_recovery(&reports).await;
    round.cluster.wait_until_all_listen(RECOVERY_TIMEOUT).await?;
    sleep(WORK_AFTER_RECOVERY).await;
    round.workload.request_stop();
    let workers = round.join_clients(working, STEP_TIMEOUT, "finish their operations").await?;
    round.verify_through_clients(workers, &mut random).await?;
    round.verify_volume()
}

impl RoundState<'_> {
    /// Connects every client, opens its files and locks its block.
    async fn start_clients(
        &mut self,
        random: &mut SeededRandom,
    ) -> anyhow::Result<Vec<WorkloadClient>> {
        let nodes = self.workload.addresses.len() as u64;
        let first = random.below(nodes);
        let mut starting = JoinSet::new();
        for client in 0..self.workload.clients {
            let preferred_node = (first + client) % nodes + 1;
            let choices = self.plan.random(client);
            let mut worker =
                WorkloadClient::new(client, self.workload.clone(), preferred_node, choices);
            self.steps.push(worker.step());
            starting.spawn(async move { worker.start().await.map(|()| worker) });
        }
        self.join_clients(starting, STEP_TIMEOUT, "begin").await?.into_iter().collect()
    }

    /// Measures each fault as soon as every client has had an answer after it.
    async fn measure_recovery(&mut self, reports: &[FaultReport]) {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        let ends = reports.iter().skip(1).map(|next| next.started_at).chain([Duration::MAX]);
        for (report, until) in reports.iter().zip(ends) {
            let client_nodes = self.workload.history.client_nodes_at(report.started_at);
            let measured = loop {
                let measured = self.workload.history.read(|records| {
                    measure(records, &client_nodes, self.workload.clients, report, until)
                });
                let all_recovered = measured.missing.is_empty() || until != Duration::MAX;
                if all_recovered || Instant::now() > deadline {
                    break measured;
                }
                sleep(POLL_INTERVAL).await;
            };
            // A client may wait from one fault to the next. After the last fault it must come back.
            let missing = measured.missing.iter().filter(|_| until == Duration::MAX);
            for client in missing {
                let what = format!("client {} does not come back: {}", client.0, self.steps());
                self.violations.push(Violation::new(ViolationKind::Stuck, what));
            }
            if let Some(latest) = measured.detection_times.iter().max() {
                let latest = latest.as_secs_f64();
                self.description.push(format!("its clients noticed after {latest:.1} s at most"));
            }
            self.measured.affected.extend(measured.affected);
            self.measured.others.extend(measured.others);
            self.violations.extend(report.violations.iter().cloned());
        }
    }

    /// Checks that acknowledged changes exist and that locks still hold. Then closes all handles.
    async fn verify_through_clients(
        &mut self,
        workers: Vec<WorkloadClient>,
        random: &mut SeededRandom,
    ) -> anyhow::Result<()> {
        let mut verifying = JoinSet::new();
        for mut worker in workers {
            verifying.spawn(async move {
                worker.read_back_own_files().await;
                worker
            });
        }
        let workers = self.join_clients(verifying, STEP_TIMEOUT, "read their files back").await?;
        let node = 1 + random.below(self.workload.addresses.len() as u64);
        let choices = self.plan.random(self.workload.clients);
        let verifier =
            WorkloadClient::new(self.workload.clients, self.workload.clone(), node, choices);
        self.steps.push(verifier.step());
        let verifier =
            self.run_client(verifier, STEP_TIMEOUT, "try every lock", async |verifier| {
                verifier.try_every_lock().await
            });
        let verifier = verifier.await?;
        let mut ending = JoinSet::new();
        for mut worker in workers {
            ending.spawn(async move {
                worker.finish().await;
                worker.breaks()
            });
        }
        self.lease_breaks = self.join_clients(ending, STEP_TIMEOUT, "end").await?.into_iter().sum();
        self.run_client(verifier, STEP_TIMEOUT, "read everything", async |verifier| {
            verifier.read_everything().await
        })
        .await?;
        Ok(())
    }

    /// Checks on the volume, without any cache, that every acknowledged file exists and holds the acknowledged
    /// data. Named streams were read by a client.
    fn verify_volume(&self) -> anyhow::Result<()> {
        let history = &self.workload.history;
        let directory = self.cluster.volume();
        for file in history.opened_files().into_iter().filter(|file| !is_stream(file)) {
            let path = directory.join(&file);
            let invoked = history.now();
            let data = match fs::read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    let what = format!("{file} was created and is not there");
                    history.record(self.verifier_id(), ClientEvent::Missing { what });
                    continue;
                }
                read => read.map_err(|error| anyhow!("{}: {error}", path.display()))?,
            };
            for event in blocks_of(&file, &data, invoked) {
                history.record(self.verifier_id(), event);
            }
        }
        Ok(())
    }

    /// The verifier has the number after the last client.
    fn verifier_id(&self) -> ClientId {
        ClientId(self.workload.clients)
    }
}
