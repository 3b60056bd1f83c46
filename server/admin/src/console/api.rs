//! The requests of the console's page, and which token may make each.

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_cluster::state::ClusterState;
use holdfast_node::open_files::{self, SuspectedHolderPolicy};
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::{Request, Status};

use super::accounts::{self, UserQuery};
use super::changes::{AnyChange, Attempt, Progress};
use super::tables::{self, TableQuery};
use super::tokens::Role;
use super::volume_queries::VolumeQuery;
use super::{ConsoleServer, overview, protection, shares};
use crate::AuditActor;
use crate::pb::{self, admin_server::Admin};
use crate::refusals::read_error_status;
use crate::service::run_blocking;
use crate::sessions::collect_client_reports;

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ApiRequest {
    Overview,
    Shares(TableQuery),
    Sessions(TableQuery),
    Files(TableQuery),
    /// Moves delegated opens into the log, so that `Files` has them. This slows clients, so the page does not repeat it.
    RecallDelegations,

    Users(UserQuery),
    Groups(TableQuery),
    Share(String),
    Snapshots,
    Protection,
    Volume(VolumeQuery),

    /// The page repeats it with the same attempt while that is running.
    Preview {
        change: AnyChange,
        attempt: Attempt,
    },
    Apply {
        change: AnyChange,
        attempt: Attempt,
    },
    /// Asks for the outcome of an attempt, which may have gone to another node, or to none.
    Follow {
        change: AnyChange,
        attempt: Attempt,
    },
}

/// The sender of a request.
pub(super) struct Caller {
    pub token: String,
    pub role: Role,
    pub address: IpAddr,
}

impl ApiRequest {
    pub fn required_role(&self) -> Role {
        use ApiRequest::*;
        match self {
            Overview | Shares(_) | Sessions(_) | Files(_) | RecallDelegations => Role::ReadOnly,
            Users(_) | Groups(_) | Share(_) | Snapshots | Protection | Volume(_) => {
                Role::Administrator
            }
            Preview { change, .. } | Apply { change, .. } | Follow { change, .. } => {
                change.required_role()
            }
        }
    }

    /// Only the views that help to find out why there is no quorum work without one.
    pub fn needs_quorum(&self) -> bool {
        self.required_role() > Role::ReadOnly || matches!(self, ApiRequest::RecallDelegations)
    }

    pub async fn run(
        self,
        server: &ConsoleServer,
        state: Arc<ClusterState>,
        caller: &Caller,
    ) -> Result<Value, Status> {
        let service = &*server.service;
        match self {
            ApiRequest::Overview => server.overview(&state, caller.role).await,
            ApiRequest::Shares(query) => shares::list(service, &query).await,
            ApiRequest::Sessions(query) => {
                let list = service
                    .list_sessions(Request::new(pb::ListSessionsRequest {}))
                    .await?
                    .into_inner();
                run_blocking(move || tables::sessions(&list.sessions, &query)).await
            }
            ApiRequest::Files(query) => {
                let addresses = collect_client_reports(&*service.joined()?.cluster).await.addresses;
                let last_addresses = server.client_addresses.lock().clone();
                run_blocking(move || tables::files(&state, &addresses, &last_addresses, &query))
                    .await
            }
            ApiRequest::RecallDelegations => {
                let node = &service.joined()?.node;
                let recalled =
                    open_files::recall_all_delegations(node, SuspectedHolderPolicy::Skip).await;
                recalled.map(|()| Value::Null).map_err(read_error_status)
            }
            ApiRequest::Users(query) => accounts::users(service, query).await,
            ApiRequest::Groups(query) => accounts::groups(service, &query).await,
            ApiRequest::Share(name) => shares::details(service, &name).await,
            ApiRequest::Snapshots => protection::snapshots(service).await,
            ApiRequest::Protection => protection::volumes(service, &state).await,
            ApiRequest::Volume(query) => query.run(service).await,
            ApiRequest::Preview { change, attempt } => {
                Ok(server.preview(change, state, &attempt, caller).await)
            }
            ApiRequest::Apply { change, attempt } => {
                Ok(json!(server.apply(change, attempt, caller).await))
            }
            ApiRequest::Follow { change, attempt } => {
                match server.attempts.outcome(&caller.token, &attempt) {
                    Some(progress) => Ok(json!(progress)),
                    None => Ok(json!(change.get().follow(service, &state, &attempt).await?)),
                }
            }
        }
    }
}

impl ConsoleServer {
    async fn overview(&self, state: &ClusterState, role: Role) -> Result<Value, Status> {
        let mut overview = overview::build(&super::status(&self.service).await?, state);
        overview["failovers"] = self.failovers.lock().to_json(HostClock.wall());
        overview["activity"] = self.activity.lock().to_json(HostClock.boot());
        overview["role"] = json!(role);
        Ok(overview)
    }

    /// The notes of the progress are the consequences.
    async fn preview(
        &self,
        change: AnyChange,
        state: Arc<ClusterState>,
        attempt: &Attempt,
        caller: &Caller,
    ) -> Value {
        let commands = change.command_lines();
        let service = self.service.clone();
        let work = async move {
            let consequences = change.get().consequences(&service, &state).await;
            consequences.map_or_else(Progress::from, |notes| Progress { notes, ..Progress::done() })
        };
        json!({ "commands": commands, "progress": self.previews.run_once(&caller.token, attempt, work).await })
    }

    async fn apply(&self, change: AnyChange, attempt: Attempt, caller: &Caller) -> Progress {
        let service = self.service.clone();
        let own_attempt = attempt.clone();
        let work = async move {
            change.get().carry_out(&service, &own_attempt).await.unwrap_or_else(Progress::from)
        };
        let work = AuditActor::in_console(&caller.token, caller.address, work);
        self.attempts.run_once(&caller.token, &attempt, work).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_of_release_0_5_get_nothing_new() {
        let role =
            |request: Value| serde_json::from_value::<ApiRequest>(request).unwrap().required_role();
        let attempt = json!({ "id": "", "age_millis": 0, "cursor": "" });
        let drain = json!({ "node": { "drain_node": "1" } });
        let add_group = json!({ "account": { "add_group": { "name": "staff" } } });
        assert_eq!(role(json!("overview")), Role::ReadOnly);
        assert_eq!(
            role(json!({ "apply": { "change": drain, "attempt": attempt } })),
            Role::Operator
        );
        assert_eq!(
            role(json!({ "apply": { "change": add_group, "attempt": attempt } })),
            Role::Administrator
        );
        assert_eq!(
            role(json!({ "preview": { "change": add_group, "attempt": attempt } })),
            Role::Administrator
        );
        assert_eq!(role(json!("snapshots")), Role::Administrator);
    }
}
