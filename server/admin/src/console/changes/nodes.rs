//! What an operator can do: drain and resume nodes, and close files and sessions.

use async_trait::async_trait;
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::{NodeId, OpenId, SessionId};
use serde::Deserialize;
use tonic::{Request, Status};

use super::progress::Outcome;
use super::{Attempt, Change, CommandLine, Progress, number_from_string};
use crate::console::status;
use crate::pb::{self, admin_server::Admin, node::Standing};
use crate::{AdminService, moving_volumes};

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::console) enum NodeChange {
    DrainNode(#[serde(deserialize_with = "number_from_string")] u64),
    ResumeNode(#[serde(deserialize_with = "number_from_string")] u64),
    CloseFile(#[serde(deserialize_with = "number_from_string")] u64),
    CloseSession(#[serde(deserialize_with = "number_from_string")] u64),
}

#[async_trait]
impl Change for NodeChange {
    fn commands(&self) -> Vec<CommandLine> {
        vec![match self {
            Self::DrainNode(node) => CommandLine::new("node drain").argument(node),
            Self::ResumeNode(node) => CommandLine::new("node resume").argument(node),
            Self::CloseFile(id) => CommandLine::new("file close").argument(id),
            Self::CloseSession(id) => CommandLine::new("session close").argument(id),
        }]
    }

    async fn consequences(
        &self,
        service: &AdminService,
        state: &ClusterState,
    ) -> Result<Vec<String>, Status> {
        Ok(match *self {
            Self::DrainNode(node) => {
                moving_volumes::ensure_standbys_for(state, NodeId(node))?;
                describe_drain(&status(service).await?, node)?
            }
            Self::ResumeNode(node) => vec![format!("Node {node} accepts clients again.")],
            Self::CloseFile(_) => vec!["The file is closed. Changes that its client has not saved are lost.".to_owned()],
            Self::CloseSession(_) => vec!["The session ends, and its files are closed. Changes that the client has not saved are lost.".to_owned()],
        })
    }

    async fn carry_out(&self, service: &AdminService, _: &Attempt) -> Result<Progress, Status> {
        let (progress, warning) = match *self {
            Self::DrainNode(node) => {
                let request = pb::DrainNodeRequest { node, force: false, has_begun: false };
                let reply = service.drain_node(Request::new(request)).await?.into_inner();
                (
                    drain_progress(reply.drained, &reply.awaited_clients, &reply.cut_off_clients),
                    reply.warning,
                )
            }
            Self::ResumeNode(node) => {
                let reply =
                    service.resume_node(Request::new(pb::ResumeNodeRequest { node })).await?;
                (Progress::done(), reply.into_inner().warning)
            }
            Self::CloseFile(id) => {
                service.close_file(Request::new(pb::CloseFileRequest { id })).await?;
                return Ok(Progress::done());
            }
            Self::CloseSession(id) => {
                service.close_session(Request::new(pb::CloseSessionRequest { id })).await?;
                return Ok(Progress::done());
            }
        };
        let warning = Some(warning).filter(|warning| !warning.is_empty());
        Ok(Progress {
            warnings: warning.into_iter().chain(progress.warnings).collect(),
            ..progress
        })
    }

    async fn follow(
        &self,
        service: &AdminService,
        state: &ClusterState,
        _: &Attempt,
    ) -> Result<Progress, Status> {
        let id = match *self {
            Self::CloseFile(id) => return Ok(Progress::done_if(state.open(OpenId(id)).is_none())),
            Self::CloseSession(id) => {
                return Ok(Progress::done_if(state.session(SessionId(id)).is_none()));
            }
            Self::DrainNode(id) | Self::ResumeNode(id) => id,
        };
        let status = status(service).await?;
        let node = find_node(&status, id)?;
        Ok(match self {
            // Without a recent report of the node, `withdrawn` is false whatever the node does.
            _ if node.standing() != Standing::Live || node.serves.is_none() => {
                Progress::new(Outcome::Unknown, format!("Node {id} does not reply."))
            }
            Self::DrainNode(_) if node.withdrawn => {
                drain_progress(node.is_drained(), &node.awaited_clients, &node.cut_off_clients)
            }
            Self::DrainNode(_) => Progress::new(
                Outcome::Unknown,
                format!("Node {id} is not draining. A resume or a restart cancels a drain."),
            ),
            _ => Progress::done_if(!node.withdrawn),
        })
    }
}

impl pb::Node {
    /// A node of release 0.5 does not report `draining`, but its sessions show that.
    pub(in crate::console) fn is_drained(&self) -> bool {
        self.withdrawn && !self.draining && self.sessions == 0
    }
}

fn find_node(status: &pb::StatusReply, id: u64) -> Result<&pb::Node, Status> {
    let node = status.nodes.iter().find(|node| node.id == id);
    node.ok_or_else(|| Status::not_found(format!("there is no node {id}")))
}

fn drain_progress(is_drained: bool, awaited: &[String], cut_off: &[String]) -> Progress {
    let progress = match awaited {
        _ if is_drained => Progress::done(),
        [] => Progress::new(Outcome::Running, "The node is handing over its clients."),
        _ => Progress::new(Outcome::Running, format!("Waiting for {}.", awaited.join("; "))),
    };
    Progress {
        warnings: cut_off.iter().map(|client| format!("Cut off {client}")).collect(),
        ..progress
    }
}

fn describe_drain(status: &pb::StatusReply, id: u64) -> Result<Vec<String>, Status> {
    let pb::Node { sessions, opens, .. } = find_node(status, id)?;
    let mut sentences = vec![
        format!("Node {id} stops serving clients, and still votes. Its sessions ({sessions}) and open files ({opens}) continue on other nodes."),
        "Clients that cannot reconnect get time to finish, 20 s by default. After that they are cut off, and lose what they have not saved.".to_owned(),
    ];
    let volumes = status.moving_volumes.iter().filter(|volume| volume.owner == id);
    sentences
        .extend(volumes.map(|volume| format!("Volume {} moves to its standby.", volume.volume)));
    let addresses = status.addresses.iter().filter(|address| address.node == id);
    sentences.extend(
        addresses.map(|address| {
            format!("The floating address {} moves to another node.", address.address)
        }),
    );
    Ok(sentences)
}
