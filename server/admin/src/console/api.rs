//! The requests of the console's page. Actions use the handlers of the admin protocol, with their checks and audit records.

use holdfast_cluster::clock::HostClock;
use holdfast_cluster::command::ConsoleToken;
use holdfast_cluster::ports::Clock;
use holdfast_node::open_files::{self, SuspectedHolderPolicy};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use tonic::{Request, Status};

use super::tables::{self, TableQuery};
use super::{ConsoleServer, overview, shares};
use crate::pb::{self, admin_server::Admin};
use crate::refusals::submit_error_status;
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
    DrainNode(#[serde(deserialize_with = "id_from_string")] u64),
    ResumeNode(#[serde(deserialize_with = "id_from_string")] u64),
    CloseFile(#[serde(deserialize_with = "id_from_string")] u64),
    CloseSession(#[serde(deserialize_with = "id_from_string")] u64),
}

/// JavaScript's numbers have only 53 bits.
fn id_from_string<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
}

impl ApiRequest {
    /// True if the request needs an administrator's token.
    pub fn is_action(&self) -> bool {
        !matches!(
            self,
            ApiRequest::Overview
                | ApiRequest::Shares(_)
                | ApiRequest::Sessions(_)
                | ApiRequest::Files(_)
                | ApiRequest::RecallDelegations
        )
    }

    pub async fn run(self, server: &ConsoleServer, token: &ConsoleToken) -> Result<Value, Status> {
        let service = &*server.service;
        let done = |_| json!({ "done": true });
        match self {
            ApiRequest::Overview => {
                let status = service.status(Request::new(pb::StatusRequest {})).await?.into_inner();
                let mut overview =
                    overview::build(&status, &service.local_state().unwrap_or_default());
                overview["failovers"] = server.failovers.lock().to_json(HostClock.wall());
                overview["activity"] = server.activity.lock().to_json(HostClock.boot());
                overview["read_only"] = token.read_only.into();
                Ok(overview)
            }
            ApiRequest::Shares(query) => Ok(shares::list(&service.joined()?.node, &query).await),
            ApiRequest::Sessions(query) => {
                let list = service
                    .list_sessions(Request::new(pb::ListSessionsRequest {}))
                    .await?
                    .into_inner();
                run_blocking(move || tables::sessions(&list.sessions, &query)).await
            }
            ApiRequest::Files(query) => {
                let cluster = &*service.joined()?.cluster;
                let addresses = collect_client_reports(cluster).await.addresses;
                let state = cluster.state();
                let last_addresses = server.client_addresses.lock().clone();
                run_blocking(move || tables::files(&state, &addresses, &last_addresses, &query))
                    .await
            }
            ApiRequest::RecallDelegations => {
                let recalled = open_files::recall_all_delegations(
                    &service.joined()?.node,
                    SuspectedHolderPolicy::Skip,
                )
                .await;
                recalled.map(|()| Value::Null).map_err(submit_error_status)
            }
            ApiRequest::DrainNode(node) => {
                let reply = service
                    .drain_node(Request::new(pb::DrainNodeRequest {
                        node,
                        force: false,
                        has_begun: false,
                    }))
                    .await?;
                Ok(json!({ "done": reply.get_ref().drained, "warning": reply.get_ref().warning }))
            }
            ApiRequest::ResumeNode(node) => {
                let reply =
                    service.resume_node(Request::new(pb::ResumeNodeRequest { node })).await?;
                Ok(json!({ "done": true, "warning": reply.get_ref().warning }))
            }
            ApiRequest::CloseFile(id) => {
                service.close_file(Request::new(pb::CloseFileRequest { id })).await.map(done)
            }
            ApiRequest::CloseSession(id) => {
                service.close_session(Request::new(pb::CloseSessionRequest { id })).await.map(done)
            }
        }
    }
}
