//! How a command runs a job: in its own process if it can, and otherwise through the admin service on the acting host.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{anyhow, bail};
use holdfast_admin::pb::job::State;
use holdfast_admin::pb::job_request::Kind;
use holdfast_admin::pb::job_result::Kind as Answer;
use holdfast_admin::{AdminClient, AdminError, pb};
use holdfast_cluster::ports::RandomSource;
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::DataDirectory;
use holdfast_host::random::HostRandom;
use holdfast_system::input::printable;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::node_selector::NodeSelector;
use holdfast_terminal::{CommandResult, block_on};
use tokio::time::{Instant, sleep};

use super::dispatch;
use crate::local_node::LocalHost;
use crate::state_directory::StateDirectory;

/// For how long in all a command waits while no host can say anything about its job. A change outlasts a slow failover.
const CHANGE_PATIENCE: Duration = Duration::from_secs(300);
const QUERY_PATIENCE: Duration = Duration::from_secs(30);
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
const WRONG_ANSWER: &str =
    "the volume's host has given an answer of another kind: update all hosts";

/// All methods block, and must run on a thread of [`crate::volume_job::spawn_job`].
pub struct JobRunner {
    data_directory: DataDirectory,
    /// The error says why this host's configuration is unknown.
    host: Result<LocalHost, String>,
}

impl JobRunner {
    pub fn for_host(host: LocalHost) -> JobRunner {
        JobRunner { data_directory: DataDirectory::at(&host.config.data_directory), host: Ok(host) }
    }

    /// For jobs that use no backup.
    pub fn for_config(config: NodeConfig) -> JobRunner {
        JobRunner::for_host(LocalHost { config, state: StateDirectory::default() })
    }

    /// For jobs that use no backup.
    pub fn for_node(node: &NodeSelector) -> anyhow::Result<JobRunner> {
        Ok(match node.config() {
            Ok(config) => JobRunner::for_config(config),
            Err(error) => {
                JobRunner { data_directory: node.data_directory()?, host: Err(error.to_string()) }
            }
        })
    }

    pub async fn connect(&self) -> Result<AdminClient, AdminError> {
        AdminClient::connect(&self.data_directory).await
    }

    /// The volumes of this host and of the shares.
    pub fn volumes(&self) -> anyhow::Result<BTreeSet<u64>> {
        let shares = block_on(async { Ok(self.connect().await?.shares().await?) })?;
        let configured =
            self.host.iter().flat_map(|host| host.config.volumes.keys()).map(|id| id.0);
        Ok(configured.chain(shares.iter().map(|share| share.volume)).collect())
    }

    /// Carries a change out. Unless `is_confirmed`, shows its preview first, and asks if that says so.
    pub fn confirm_and_run(
        &self,
        mut request: pb::JobRequest,
        is_confirmed: bool,
    ) -> CommandResult {
        let mut accepts_gaps = is_confirmed;
        if !is_confirmed {
            let Some(Answer::Preview(preview)) =
                self.run(pb::JobRequest { dry_run: true, ..request.clone() })?
            else {
                bail!(WRONG_ANSWER)
            };
            confirm(&printable(&preview.consequences.join(" ")), !preview.needs_confirmation)?;
            accepts_gaps = preview.has_gaps;
        }
        if let Some(Kind::Restore(job)) = &mut request.kind {
            job.accepts_gaps = accepts_gaps;
        }
        self.run(request).map(drop)
    }

    pub fn list_replaced(&self, volume: u64) -> anyhow::Result<Vec<pb::ReplacedFiles>> {
        match self.run(pb::JobRequest::new(volume, Kind::ListReplaced(pb::Done {})))? {
            Some(Answer::Replaced(list)) => Ok(list.files),
            _ => bail!(WRONG_ANSWER),
        }
    }

    pub fn list_backups(&self, volume: u64) -> anyhow::Result<Vec<pb::BackupCopy>> {
        match self.run(pb::JobRequest::new(volume, Kind::ListBackups(pb::Done {})))? {
            Some(Answer::Backups(list)) => Ok(list.copies),
            _ => bail!(WRONG_ANSWER),
        }
    }

    pub fn measure_space(
        &self,
        volume: u64,
        job: pb::MeasureSpaceJob,
    ) -> anyhow::Result<pb::SpaceUsage> {
        match self.run(pb::JobRequest::new(volume, Kind::MeasureSpace(job)))? {
            Some(Answer::Space(usage)) => Ok(usage),
            _ => bail!(WRONG_ANSWER),
        }
    }

    fn run(&self, request: pb::JobRequest) -> anyhow::Result<Option<Answer>> {
        let obstacle =
            match self.host.as_ref().map(|host| (host, dispatch::check_host(host, &request))) {
                Ok((host, Ok(()))) => return dispatch::run(host, &request),
                Ok((_, Err(error))) => error.to_string(),
                Err(error) => error.clone(),
            };
        let job = block_on(self.delegate(request.with_id(HostRandom.next_u64())))?;
        match job.state() {
            State::Done if job.failure.is_empty() => Ok(job.result.and_then(|result| result.kind)),
            State::Unavailable => {
                bail!("{obstacle}. It cannot be passed on, because {}", printable(&job.failure))
            }
            _ => Err(anyhow!(Vec::from_iter(job.failure.lines().map(printable)).join("\n"))),
        }
    }

    /// Prints what the job prints, and returns it when it has ended.
    async fn delegate(&self, request: pb::JobRequest) -> anyhow::Result<pb::Job> {
        let mut reply = match self.connect().await?.start_job(request.clone()).await {
            Err(refusal @ AdminError::Refused(_)) => return Err(refusal.into()),
            reply => reply,
        };
        if let Ok(job) = &reply
            && job.state() == State::Running
            && request.is_change()
        {
            eprintln!(
                "The host of node {} does the work. It goes on if this command is interrupted.",
                job.node
            );
        }
        let mut cursor = String::new();
        let mut patience = patience_for(&request);
        let mut last_reason = String::new();
        let mut asked_at = Instant::now();
        loop {
            let reason = match reply {
                Ok(job) => {
                    job.lines.iter().for_each(|line| print_line(line, &request));
                    if job.state() != State::Running {
                        return Ok(job);
                    }
                    cursor = job.cursor;
                    printable(&job.waiting)
                }
                Err(error) => {
                    sleep(RECONNECT_PAUSE).await;
                    error.to_string()
                }
            };
            if !reason.is_empty() {
                patience = patience
                    .checked_sub(asked_at.elapsed())
                    .ok_or_else(|| given_up(&request, &reason))?;
                if reason != last_reason {
                    eprintln!("Waiting for the outcome: {reason}");
                    last_reason = reason;
                }
            }
            asked_at = Instant::now();
            let follow =
                pb::FollowJobRequest { request: Some(request.clone()), cursor: cursor.clone() };
            reply = async { self.connect().await?.follow_job(follow).await }.await;
        }
    }
}

fn patience_for(request: &pb::JobRequest) -> Duration {
    match request.kind {
        _ if request.is_change() => CHANGE_PATIENCE,
        // A list is better without its sizes than late.
        Some(Kind::MeasureSpace(pb::MeasureSpaceJob { walk_millis: Some(_), .. })) => {
            Duration::ZERO
        }
        _ => QUERY_PATIENCE,
    }
}

/// The output of a command that only reads may be JSON.
fn print_line(line: &pb::JobLine, request: &pb::JobRequest) {
    match line.is_warning || !request.is_change() {
        true => eprintln!("{}", printable(&line.text)),
        false => println!("{}", printable(&line.text)),
    }
}

fn given_up(request: &pb::JobRequest, reason: &str) -> anyhow::Error {
    match request.is_change() {
        true => anyhow!(
            "{reason}\nWhether the change is done is unknown. It is complete or absent once the volume is served: look at the \
             files, and at `holdfast replaced list`"
        ),
        false => anyhow!("{reason}"),
    }
}
