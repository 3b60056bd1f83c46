//! Records administrative actions in the audit log.

use std::path::PathBuf;

use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::audit::{self, AuditKind};
use tonic::{Code, Status};

use super::AdminService;
use crate::audit::{ActionOutcome, AdminAction, AuditActor};

/// The client's process id, and the event and detail, of an action whose request is repeated until
/// it completes.
pub(super) type RepeatedAction = (Option<i32>, &'static str, String);

/// Records the actions of one request.
pub(super) struct RequestAuditor<'s> {
    service: &'s AdminService,
    actor: AuditActor,
}

/// An action in progress. Recorded on drop, because the cluster may still commit it after the
/// request is cancelled.
struct PendingAction<'a> {
    auditor: &'a RequestAuditor<'a>,
    actions: Vec<AdminAction>,
    /// Auditing was on when the action started, so that turning it off is itself recorded.
    was_enabled: bool,
    /// None if the action was refused.
    outcome: Option<ActionOutcome>,
}

impl AdminService {
    /// Sets the directory in which actions are recorded until the node has joined its cluster.
    pub fn with_audit_directory(self, directory: PathBuf) -> AdminService {
        AdminService { audit_directory: Some(directory), ..self }
    }

    pub(super) async fn auditor(&self) -> RequestAuditor<'_> {
        RequestAuditor { service: self, actor: AuditActor::for_current_request().await }
    }

    /// Runs an action and records it, unless it is refused.
    pub(super) async fn audited<T>(
        &self,
        action: AdminAction,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        self.auditor().await.run(action, work).await
    }

    /// Records an action once, although the client repeats the request until it completes. A client
    /// in another PID namespace cannot be recognized, so each of its requests is recorded.
    pub(super) async fn audit_once(&self, action: AdminAction) {
        let pid = AuditActor::current_request_pid();
        let key = Some((pid, action.event, action.detail.clone()));
        let previous = std::mem::replace(&mut *self.last_repeated_action.lock(), key.clone());
        if previous != key || pid.is_none() {
            self.auditor().await.record_started(action);
        }
    }

    /// True also while the node has no state yet from which to read the setting.
    fn is_auditing_enabled(&self) -> bool {
        self.local_state().is_none_or(|state| AuditKind::Administration.is_enabled(&state))
    }
}

impl RequestAuditor<'_> {
    /// Runs an action and records it, unless it is refused.
    pub(super) async fn run<T>(
        &self,
        action: AdminAction,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        self.run_all(vec![action], work).await
    }

    /// Like [`RequestAuditor::run`], for actions that succeed or fail together.
    pub(super) async fn run_all<T>(
        &self,
        actions: Vec<AdminAction>,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let was_enabled = self.is_enabled();
        let outcome = Some(ActionOutcome::Unknown);
        let mut pending = PendingAction { auditor: self, actions, was_enabled, outcome };
        let result = work.await;
        pending.set_outcome(&result);
        result
    }

    /// Records an action that continues after its request.
    pub(super) fn record_started(&self, action: AdminAction) {
        if self.is_enabled() {
            self.record(&action, ActionOutcome::Started);
        }
    }

    /// The console's actions are always recorded: unlike a logon to a host, a token leaves no other trace.
    fn is_enabled(&self) -> bool {
        self.actor.is_console() || self.service.is_auditing_enabled()
    }

    fn record(&self, action: &AdminAction, outcome: ActionOutcome) {
        // Any other action ends a repetition: drain, resume and drain again are three records.
        if outcome != ActionOutcome::Started {
            *self.service.last_repeated_action.lock() = None;
        }
        if let Some(joined) = self.service.joined.get() {
            let node = &joined.node;
            node.audit.record_with_fields(action.to_audit_record(
                &self.actor,
                outcome,
                node.clock.wall(),
            ));
        } else if let Some(directory) = &self.service.audit_directory {
            audit::append(
                directory,
                &action.to_audit_record(&self.actor, outcome, HostClock.wall()),
            );
        }
    }
}

impl PendingAction<'_> {
    fn set_outcome<T>(&mut self, result: &Result<T, Status>) {
        self.outcome = match result {
            Ok(_) => Some(ActionOutcome::Done),
            Err(status) if status.code() == Code::Unavailable => Some(ActionOutcome::Unknown),
            Err(_) => None,
        };
    }
}

impl Drop for PendingAction<'_> {
    fn drop(&mut self) {
        if let Some(outcome) = self.outcome
            && (self.was_enabled || self.auditor.is_enabled())
        {
            self.actions.iter().for_each(|action| self.auditor.record(action, outcome));
        }
    }
}
