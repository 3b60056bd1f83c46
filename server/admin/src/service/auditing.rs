//! Records the acts of administrators in the audit log.

use std::path::PathBuf;

use holdfast_cluster::ports::Clock;
use holdfast_host::audit::{self, AuditKind};
use holdfast_host::clock::HostClock;
use tonic::{Code, Status};

use super::AdminService;
use crate::audit::{Act, ActOutcome, Actor};

/// The process id of a command that repeats its request until an act is complete, and that act.
pub(super) type RepeatedAct = (Option<i32>, &'static str, String);

/// Records the acts of one request.
pub(super) struct Auditor<'s> {
    service: &'s AdminService,
    actor: Actor,
}

/// An act under way. If the request is cancelled, the cluster may still carry the act out, so dropping records it.
struct PendingAct<'a> {
    auditor: &'a Auditor<'a>,
    act: Act,
    /// An act that switches the audit log off is the last one in it.
    was_enabled: bool,
    /// None if the act was refused.
    outcome: Option<ActOutcome>,
}

impl AdminService {
    /// Sets the directory in which acts are recorded until the node has joined its cluster.
    pub fn with_audit_directory(self, directory: PathBuf) -> AdminService {
        AdminService { audit_directory: Some(directory), ..self }
    }

    pub(super) async fn auditor(&self) -> Auditor<'_> {
        Auditor { service: self, actor: Actor::of_request().await }
    }

    /// Carries out an act and records it, unless it is refused.
    pub(super) async fn audited<T>(
        &self,
        act: Act,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        self.auditor().await.run(act, work).await
    }

    /// Records an act once, although its command repeats the request until the act is complete. A process that is in
    /// another PID namespace cannot be recognized, and each of its requests is recorded.
    pub(super) async fn audit_first_step(&self, act: Act) {
        let pid = Actor::pid_of_request();
        let key = Some((pid, act.event, act.detail.clone()));
        let previous = std::mem::replace(&mut *self.last_repeated_act.lock(), key.clone());
        if previous != key || pid.is_none() {
            self.auditor().await.record_begun(act);
        }
    }

    /// A node that has not read its state yet cannot know the setting, and records.
    fn audits_administration(&self) -> bool {
        let state = match self.membership.get() {
            Some(membership) => Some(membership.cluster.state()),
            None => self.before_join.view.state().map(|(state, _)| state),
        };
        state.is_none_or(|state| AuditKind::Administration.is_enabled(&state))
    }
}

impl Auditor<'_> {
    /// Carries out an act and records it, unless it is refused.
    pub(super) async fn run<T>(
        &self,
        act: Act,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let was_enabled = self.service.audits_administration();
        let outcome = Some(ActOutcome::Unknown);
        let mut pending = PendingAct { auditor: self, act, was_enabled, outcome };
        let result = work.await;
        pending.set_outcome(&result);
        result
    }

    /// Records an act that continues after its request.
    pub(super) fn record_begun(&self, act: Act) {
        if self.service.audits_administration() {
            self.record(&act, ActOutcome::Begun);
        }
    }

    fn record(&self, act: &Act, outcome: ActOutcome) {
        // Any other act ends a repetition: a node that is drained, resumed and drained again has three lines.
        if outcome != ActOutcome::Begun {
            *self.service.last_repeated_act.lock() = None;
        }
        if let Some(membership) = self.service.membership.get() {
            let node = &membership.node;
            node.audit.record_with_fields(act.record(&self.actor, outcome, node.clock.wall()));
        } else if let Some(directory) = &self.service.audit_directory {
            audit::append(directory, &act.record(&self.actor, outcome, HostClock.wall()));
        }
    }
}

impl PendingAct<'_> {
    fn set_outcome<T>(&mut self, result: &Result<T, Status>) {
        self.outcome = match result {
            Ok(_) => Some(ActOutcome::Done),
            Err(status) if status.code() == Code::Unavailable => Some(ActOutcome::Unknown),
            Err(_) => None,
        };
    }
}

impl Drop for PendingAct<'_> {
    fn drop(&mut self) {
        if let Some(outcome) = self.outcome
            && (self.was_enabled || self.auditor.service.audits_administration())
        {
            self.auditor.record(&self.act, outcome);
        }
    }
}
