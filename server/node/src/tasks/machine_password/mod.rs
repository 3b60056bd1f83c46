//! Changes the password of the cluster's account in its domain, on schedule and on request.
//!
//! The live node with the lowest id starts. The others follow one by one if it makes no progress,
//! because it may be the only one that reaches no controller.

mod change;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{DomainSettings, MachineAccountUpdate, NtlmRule};
use holdfast_cluster::state::{ClusterState, limits};
use holdfast_host::audit::{AuditEvent, AuditKind};
use tracing::{debug, info, warn};

use change::{PasswordChange, accepted_key, submit};
pub use change::{PasswordChangeError, changeable_account};

use crate::Node;
use holdfast_auth::{ControllerLocator, keytab};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Twice the interval in which nodes load new keys. A node that is slower lets logons wait.
const KEY_DISTRIBUTION_DELAY: Duration = Duration::from_secs(1);
/// How long a node waits for each live node with a lower id.
const TURN_LENGTH: Duration = Duration::from_secs(10);
/// Bounds of the pause after a failed attempt, which doubles.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(15 * 60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a controller may have the previous password only because replication takes time.
const REPLICATION_TIME: Duration = DAY;
/// How often a node checks that the domain has not gone back to an earlier password.
const ROLLBACK_CHECK_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// The age of the newest key at `now`, the time since 1970. A key from the future counts as old,
/// so that a wrong time in a keytab does not suspend the schedule.
fn password_age(domain: &DomainSettings, now: Duration) -> Option<Duration> {
    let entries = keytab::entries(&domain.keytab.0).ok()?;
    let current = entries.iter().filter(|entry| entry.is_current());
    current.map(|entry| entry.created.abs_diff(now)).min()
}

/// The time until the next scheduled change. None without a schedule.
pub fn next_change_in(domain: &DomainSettings, now: Duration) -> Option<Duration> {
    let days = Some(domain.password_days).filter(|days| *days != 0)?;
    Some((days * DAY).saturating_sub(password_age(domain, now)?))
}

/// True if a change has begun, is requested or is due.
pub fn is_change_wanted(state: &ClusterState, now: Duration) -> bool {
    state.domain().zip(state.machine_account()).is_some_and(|(domain, account)| {
        account.pending_password.is_some()
            || (account.change_requests > 0 && domain.ntlm != NtlmRule::AllUsers)
            || next_change_in(domain, now) == Some(Duration::ZERO)
    })
}

/// When this node next works on a change. Progress and new requests start the schedule anew.
struct AttemptSchedule {
    key_generation: u64,
    change_requests: u32,
    /// By the boot clock, without the turns of other nodes.
    not_before: Duration,
    backoff: Duration,
}

/// The task of one node.
pub struct MachinePasswordKeeper {
    node: Arc<Node>,
    locator: Arc<dyn ControllerLocator>,
    distribution_delay: Duration,
    schedule: Option<AttemptSchedule>,
    /// By the boot clock.
    next_rollback_check: Duration,
}

impl MachinePasswordKeeper {
    /// A keeper that has done nothing yet.
    pub fn new(node: Arc<Node>, locator: Arc<dyn ControllerLocator>) -> MachinePasswordKeeper {
        MachinePasswordKeeper {
            node,
            locator,
            distribution_delay: KEY_DISTRIBUTION_DELAY,
            schedule: None,
            next_rollback_check: Duration::ZERO,
        }
    }

    /// Runs until the task is aborted.
    pub async fn run(mut self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.poll().await;
        }
    }

    async fn poll(&mut self) {
        let state = self.node.cluster.state();
        let now = self.node.clock.boot();
        if !is_change_wanted(&state, self.node.clock.wall()) {
            self.schedule = None;
            if now >= self.next_rollback_check {
                self.next_rollback_check = now + ROLLBACK_CHECK_INTERVAL;
                if let Err(why) = self.check_for_rollback(&state).await {
                    warn!(%why, "cannot verify the machine password");
                }
            }
        } else if self.take_turn(&state, now) {
            match self.attempt(&state).await {
                Ok(version) => self.report_success(version),
                Err(PasswordChangeError::Superseded) => {}
                Err(error) => self.report_failure(&error).await,
            }
        }
    }

    /// True if this node is to make an attempt now. Schedules the next one then.
    fn take_turn(&mut self, state: &ClusterState, now: Duration) -> bool {
        let key_generation = state.domain().map_or(0, |domain| domain.key_generation);
        let change_requests = state.machine_account().map_or(0, |account| account.change_requests);
        self.schedule.take_if(|schedule| {
            schedule.key_generation != key_generation || schedule.change_requests != change_requests
        });
        let first = AttemptSchedule {
            key_generation,
            change_requests,
            not_before: now,
            backoff: RETRY_MIN,
        };
        let schedule = self.schedule.get_or_insert(first);
        let own = self.node.cluster.incarnation().node;
        let nodes_ahead = state.nodes().filter(|(id, node)| *id < own && !node.has_ended()).count();
        if now < schedule.not_before + TURN_LENGTH * nodes_ahead as u32 {
            return false;
        }
        schedule.not_before = now + schedule.backoff;
        schedule.backoff = (schedule.backoff * 2).min(RETRY_MAX);
        true
    }

    /// Tries the controllers in turn. Returns the version of the new keys.
    async fn attempt(&self, state: &ClusterState) -> Result<u32, PasswordChangeError> {
        let membership = state.domain().zip(state.machine_account());
        let (domain, account) = membership.ok_or(PasswordChangeError::Superseded)?;
        let principal = changeable_account(&domain.keytab)?.principal;
        let mut change = PasswordChange {
            node: &self.node,
            keytab: domain.keytab.clone(),
            pending_password: account.pending_password.clone(),
            distribution_delay: self.distribution_delay,
        };
        let mut result = Err(PasswordChangeError::KeysRefused);
        for controller in self.locator.locate(&principal).await? {
            result = change.run(&*controller).await;
            if !matches!(
                result,
                Err(PasswordChangeError::Controller(_) | PasswordChangeError::KeysRefused)
            ) {
                break;
            }
        }
        result
    }

    /// Requests a change if the domain has a password whose keys are going to expire. That happens
    /// if a controller is lost before it has replicated, or a very late request takes effect.
    async fn check_for_rollback(&self, state: &ClusterState) -> Result<(), PasswordChangeError> {
        let Some((domain, account)) = state.domain().zip(state.machine_account()) else {
            return Ok(());
        };
        let is_managed = account.owns_password || domain.password_days != 0;
        if !is_managed || password_age(domain, self.node.clock.wall()) < Some(REPLICATION_TIME) {
            return Ok(());
        }
        let credentials = changeable_account(&domain.keytab)?;
        let controllers = self.locator.locate(&credentials.principal).await?;
        let Some(controller) = controllers.first() else { return Ok(()) };
        let (key, version) = accepted_key(&**controller, &credentials.keys).await?;
        let entries = keytab::entries(&domain.keytab.0)?;
        let is_current = entries.iter().any(|entry| entry.is_current() && entry.key == key.bytes);
        if is_current || self.node.cluster.state().domain() != Some(domain) {
            return Ok(());
        }
        warn!(version, "the domain has an earlier machine password: changing it again");
        submit(&self.node, MachineAccountUpdate::RequestChange).await
    }

    fn report_success(&self, version: u32) {
        info!(version, "changed the machine password");
        if AuditKind::Administration.is_enabled(&self.node.cluster.state()) {
            self.node.audit.record(AuditEvent {
                kind: AuditKind::Administration,
                event: "change machine password",
                time: self.node.clock.wall(),
                user: String::new(),
                client: String::new(),
                share: String::new(),
                path: String::new(),
                detail: format!("key version {version}"),
            });
        }
    }

    /// Records the cause, so that the status of every node shows it.
    async fn report_failure(&self, error: &PasswordChangeError) {
        warn!(why = %error, "cannot change the machine password");
        let state = self.node.cluster.state();
        let domain = state.domain().filter(|_| is_change_wanted(&state, self.node.clock.wall()));
        let Some(key_generation) = domain.map(|domain| domain.key_generation) else { return };
        let reason = format!("node {}: {error}", self.node.cluster.incarnation().node.0);
        let reason = reason.chars().take(limits::TEXT_BYTES / size_of::<char>()).collect();
        let update = MachineAccountUpdate::RecordFailure { key_generation, reason };
        if let Err(why) = submit(&self.node, update).await {
            debug!(%why, "the failure is not recorded");
        }
    }
}
