//! Carries out administrators' requests: checks them, submits commands to the cluster, and reports
//! the outcome.

mod auditing;
mod import;
mod share_settings;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use holdfast_cluster::command::{Command, ShareSettings};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::members::Member;
use holdfast_cluster::outcome::{Outcome, Refusal};
use holdfast_host::certificates::Validity;
use holdfast_host::fence::FenceLog;
use holdfast_node::auth::user_sid;
use holdfast_node::doctor::network::PathLimits;
use holdfast_node::metrics::Counts;
use holdfast_node::open_files::SuspectedHolders;
use holdfast_node::{Node, open_files};
use holdfast_proto::types::{NodeId, VolumeId};
use holdfast_vfs::VolumePath;
use parking_lot::Mutex;
use tonic::{Code, Request, Response, Status};

use self::share_settings::{settings_of, share_of};
use super::audit::Act;
use super::monitoring::LogTimes;
use super::names::{check_group_name, check_share_name, check_stored_share_name};
use super::pb::admin_server::Admin;
use super::reading::{self, BeforeJoin, Reading};
use super::refusals::{refused, share_refused, unanswered};
use super::settings::SettingsFile;
use super::status::{show_own_volumes, status_before_join, status_of, unreached_of};
use super::{
    addresses, audit, doctor, domain, faults, file_use, files, members, nodes, pb, sessions,
    share_access, users, volumes, why,
};

/// How long the persistent opens of a share may wait for their clients.
const CA_TIMEOUT_MILLIS: std::ops::RangeInclusive<u64> = 1_000..=300_000;

/// What the service reports about its own node besides the cluster's state.
#[async_trait]
pub trait NodeView: Send + Sync {
    /// The leader, as this node knows it.
    async fn leader(&self) -> Option<NodeId>;
    /// Current trouble with the node's log, if there is any.
    fn log_trouble(&self) -> Option<String>;
    /// Current reason why clients cannot connect, if there is any.
    fn listen_trouble(&self) -> Option<String>;
    /// True if the node votes and keeps the log, but serves no clients.
    fn is_arbiter(&self) -> bool;
    /// True while the node accepts connections of clients.
    fn is_serving(&self) -> bool;
    /// True while an administrator has withdrawn the node from service.
    fn is_withdrawn(&self) -> bool;
    /// While the node has no quorum: the members that do not answer it, and why.
    async fn unreached(&self) -> Vec<(Member, String)>;
    /// When the node's certificates expire; none if it has none.
    fn certificates(&self) -> Option<Validity>;
}

/// The volumes in the node's configuration.
#[async_trait]
pub trait VolumesView: Send + Sync {
    /// True once all volumes were found.
    fn are_found(&self) -> bool;
    /// Why each missing volume could not be opened.
    fn troubles(&self) -> Vec<(VolumeId, String)>;
    /// Where this node has each volume.
    fn paths(&self) -> BTreeMap<VolumeId, PathBuf>;
    /// Makes the files at the place of a volume belong to this cluster.
    async fn adopt(&self, volume: VolumeId) -> Result<(), String>;
}

/// What the service needs of a node that has joined its cluster.
pub struct Membership {
    pub cluster: Arc<dyn Cluster>,
    pub view: Arc<dyn NodeView>,
    /// Takes part in examinations, and asks other nodes to.
    pub node: Arc<Node>,
    /// Limits for the connections between nodes.
    pub path_limits: PathLimits,
    pub log_times: LogTimes,
}

/// The admin service of one node. It answers from the start, so that an administrator can find out
/// why a node does not join.
pub struct AdminService {
    node: NodeId,
    membership: Arc<OnceLock<Membership>>,
    fencings: Arc<FenceLog>,
    /// The volumes in this node's configuration.
    volumes: BTreeSet<VolumeId>,
    /// The node was started to be added to an existing cluster.
    waits: bool,
    storage: Arc<dyn VolumesView>,
    before_join: BeforeJoin,
    /// Where acts are recorded until the node has joined.
    audit_directory: Option<PathBuf>,
    last_repeated_act: Mutex<Option<auditing::RepeatedAct>>,
}

impl AdminService {
    /// Creates the service of `node`. The membership is set once the node has joined.
    pub fn new(
        node: NodeId,
        membership: Arc<OnceLock<Membership>>,
        fencings: Arc<FenceLog>,
        volumes: BTreeSet<VolumeId>,
        waits: bool,
        storage: Arc<dyn VolumesView>,
        before_join: BeforeJoin,
    ) -> AdminService {
        AdminService {
            node,
            membership,
            fencings,
            volumes,
            waits,
            storage,
            before_join,
            audit_directory: None,
            last_repeated_act: Mutex::default(),
        }
    }

    /// Reads the replicated state, also without a quorum.
    async fn read(&self) -> Result<Reading, Status> {
        match self.membership.get() {
            Some(membership) => reading::read(membership).await,
            None => self.before_join.read(),
        }
    }

    /// The addresses of all clients, by session. Empty without a quorum.
    async fn client_addresses(&self, reading: &Reading) -> BTreeMap<u64, String> {
        self.clients(reading).await.addresses
    }

    /// What the nodes report about their clients. Empty without a quorum.
    async fn clients(&self, reading: &Reading) -> sessions::Clients {
        match self.membership.get().filter(|_| reading.as_of.is_none()) {
            Some(membership) => sessions::clients(&*membership.cluster).await,
            None => sessions::Clients::default(),
        }
    }

    /// True if clients can use this node.
    pub fn is_ready(&self) -> bool {
        self.membership.get().is_some_and(|membership| membership.view.is_serving())
    }

    /// What this node has counted.
    pub(super) fn counts(&self) -> (Counts, LogTimes) {
        let counts = |it: &Membership| (it.node.metrics.read(), it.log_times.clone());
        self.membership.get().map(counts).unwrap_or_default()
    }

    fn membership(&self) -> Result<&Membership, Status> {
        self.membership.get().ok_or_else(|| {
            Status::unavailable(
                "this node has not joined the cluster yet; `holdfast status` says what it waits for",
            )
        })
    }

    fn cluster(&self) -> Result<&dyn Cluster, Status> {
        self.membership().map(|membership| &*membership.cluster)
    }

    /// Submits a command and explains its outcome. `who` names its subject, such as "user Jane".
    async fn submit(&self, command: Command, who: &str) -> Result<Response<pb::Done>, Status> {
        self.submit_or(command, |refusal| refused(refusal, who)).await
    }

    /// Submits a command. `words` explains a refusal.
    async fn submit_or(
        &self,
        command: Command,
        words: impl FnOnce(Refusal) -> Status + Send,
    ) -> Result<Response<pb::Done>, Status> {
        let Membership { cluster, node, .. } = self.membership()?;
        let act = Act::of_command(node, &command);
        let submitted = async {
            match cluster.submit(command).await {
                Ok(Outcome::Done) => Ok(Response::new(pb::Done {})),
                Ok(Outcome::Refused(refusal)) => Err(words(refusal)),
                Ok(other) => Err(Status::internal(format!("unexpected outcome {other:?}"))),
                Err(error) => Err(unanswered(error)),
            }
        };
        self.audited(act, submitted).await
    }

    /// Waits until the replica has applied everything that was acknowledged before.
    async fn catch_up(&self) -> Result<(), Status> {
        self.cluster()?.read_index().await.map_err(unanswered)
    }

    async fn must_be_there(&self, there: bool, who: &str) -> Result<(), Status> {
        if there { Ok(()) } else { Err(refused(Refusal::NotFound, who)) }
    }

    fn share_settings(&self, share: pb::Share) -> Result<ShareSettings, Status> {
        check_stored_share_name(&share.name).map_err(Status::invalid_argument)?;
        let volume = VolumeId(share.volume);
        if self.volumes.is_empty() {
            return Err(Status::failed_precondition(
                "this node is an arbiter and has no volumes, so it cannot tell whether the folder is there: ask \
                 another one",
            ));
        }
        if !self.volumes.contains(&volume) {
            let known: Vec<String> = self.volumes.iter().map(|id| id.0.to_string()).collect();
            return Err(Status::invalid_argument(format!(
                "there is no volume {}; the configuration of this node has {}",
                volume.0,
                known.join(", ")
            )));
        }
        if !share.path.is_empty() {
            VolumePath::parse(&share.path).map_err(|error| {
                Status::invalid_argument(format!(
                    "\"{}\" is not a path within a volume: {error}",
                    share.path
                ))
            })?;
        }
        if !CA_TIMEOUT_MILLIS.contains(&share.ca_timeout_millis) {
            return Err(Status::invalid_argument(format!(
                "persistent opens wait from {} to {} ms",
                CA_TIMEOUT_MILLIS.start(),
                CA_TIMEOUT_MILLIS.end()
            )));
        }
        settings_of(share)
    }
}

#[async_trait]
impl Admin for AdminService {
    async fn status(
        &self,
        _: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusReply>, Status> {
        let Some(Membership { cluster, view, node, .. }) = self.membership.get() else {
            let status = status_before_join(self.node, self.waits, &*self.storage);
            return Ok(Response::new(status));
        };
        // Done at the same time, so that silent nodes are waited for only once.
        let (leader, unreached, reports) =
            tokio::join!(view.leader(), view.unreached(), nodes::reports(&**cluster));
        let mut status = status_of(&**cluster, leader, &reports, &**view, &self.fencings);
        show_own_volumes(&mut status, node);
        let unreached = unreached.into_iter().map(unreached_of).collect();
        Ok(Response::new(pb::StatusReply { unreached, ..status }))
    }

    async fn put_user(
        &self,
        request: Request<pb::PutUserRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        let request = request.into_inner();
        let who = format!("user «{}»", request.name);
        let replace = request.put == i32::from(pb::Put::Change);
        let mut before = None;
        let mut own = None;
        if replace {
            self.catch_up().await?;
            let state = self.cluster()?.state();
            let user = state.user_by_name(&request.name);
            before = user.map(|user| user.settings.clone());
            own = user.zip(state.cluster()).map(|(user, it)| user_sid(it.cluster_id, user.rid));
            self.must_be_there(before.is_some(), &who).await?;
        }
        let settings = users::settings(request, before.as_ref(), own)?;
        let settings = settings.for_version(self.cluster()?.state().version());
        let sid = settings.sid.as_ref().map(|sid| format!("another user with {sid}"));
        let words = |refusal: Refusal| match refusal {
            Refusal::InUse => {
                Status::already_exists(format!("there is {}", sid.as_ref().unwrap_or(&who)))
            }
            other => refused(other, &who),
        };
        self.submit_or(Command::PutUser { settings, replace }, words).await
    }

    async fn remove_user(
        &self,
        request: Request<pb::RemoveUserRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        let name = request.into_inner().name;
        let who = format!("user «{name}»");
        self.submit(Command::RemoveUser { name }, &who).await
    }

    async fn list_users(
        &self,
        _: Request<pb::ListUsersRequest>,
    ) -> Result<Response<pb::UserList>, Status> {
        let reading = self.read().await?;
        let state = &reading.state;
        let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
        let as_of_micros = reading.as_of_micros();
        Ok(Response::new(pb::UserList { as_of_micros, ..users::list(state, cluster_id) }))
    }

    async fn import_users(
        &self,
        request: Request<pb::ImportUsersRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        let command = users::import(&self.cluster()?.state(), request.into_inner())?;
        self.submit(command, "one of these users").await
    }

    async fn add_group(
        &self,
        request: Request<pb::GroupRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        let name = request.into_inner().name;
        check_group_name(&name).map_err(Status::invalid_argument)?;
        let who = format!("user or group «{name}»");
        self.submit(Command::PutGroup { name }, &who).await
    }

    async fn remove_group(
        &self,
        request: Request<pb::GroupRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        let name = request.into_inner().name;
        let who = format!("group «{name}»");
        self.submit(Command::RemoveGroup { name }, &who).await
    }

    async fn list_groups(
        &self,
        _: Request<pb::ListGroupsRequest>,
    ) -> Result<Response<pb::GroupList>, Status> {
        self.catch_up().await?;
        let state = self.cluster()?.state();
        let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
        Ok(Response::new(users::list_groups(&state, cluster_id)))
    }

    async fn change_group(
        &self,
        request: Request<pb::ChangeGroupRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        self.catch_up().await?;
        let pb::ChangeGroupRequest { group, added, removed } = request.into_inner();
        let state = self.cluster()?.state();
        self.must_be_there(state.group_by_name(&group).is_some(), &format!("group «{group}»"))
            .await?;
        for user in added.iter().chain(&removed) {
            let is_there = state.user_by_name(user).is_some();
            self.must_be_there(is_there, &format!("user «{user}»")).await?;
        }
        let who = format!("group «{group}»");
        self.submit(Command::ChangeMembers { group, added, removed }, &who).await
    }

    async fn put_share(
        &self,
        request: Request<pb::PutShareRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        let request = request.into_inner();
        let share = request.share.ok_or_else(|| Status::invalid_argument("no share is named"))?;
        let settings = self.share_settings(share)?;
        let who = format!("share «{}»", settings.name);
        if settings.timed {
            doctor::must_keep_time(&self.membership()?.node).await?;
        }
        let replace = request.put == i32::from(pb::Put::Change);
        if !replace {
            check_share_name(&settings.name).map_err(Status::invalid_argument)?;
        }
        let mut is_moved = true;
        if replace {
            self.catch_up().await?;
            let state = self.cluster()?.state();
            let before = state.share_by_name(&settings.name).map(|share| &share.settings);
            is_moved = before.is_some_and(|before| {
                (before.volume, &before.path) != (settings.volume, &settings.path)
            });
            self.must_be_there(before.is_some(), &who).await?;
        }
        if is_moved {
            volumes::must_have_folder(&self.membership()?.node, &settings).await?;
        }
        self.submit(Command::PutShare { settings, replace }, &who).await
    }

    async fn remove_share(
        &self,
        request: Request<pb::RemoveShareRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        let name = request.into_inner().name;
        let command = Command::RemoveShare { name: name.clone() };
        self.submit_or(command, |refusal| share_refused(refusal, &name)).await
    }

    async fn list_shares(
        &self,
        _: Request<pb::ListSharesRequest>,
    ) -> Result<Response<pb::ShareList>, Status> {
        let reading = self.read().await?;
        let shares = reading.state.shares().map(|record| share_of(&record.settings)).collect();
        Ok(Response::new(pb::ShareList { shares, as_of_micros: reading.as_of_micros() }))
    }

    async fn change_share_access(
        &self,
        request: Request<pb::ChangeShareAccessRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        self.catch_up().await?;
        let request = request.into_inner();
        let name = request.share.clone();
        let command = share_access::change(&self.membership()?.node, request).await?;
        self.submit_or(command, |refusal| share_access::change_refused(refusal, &name)).await
    }

    async fn share_access(
        &self,
        request: Request<pb::ShareAccessRequest>,
    ) -> Result<Response<pb::ShareAccessReply>, Status> {
        self.catch_up().await?;
        let reply = share_access::list(&self.membership()?.node, &request.get_ref().share).await;
        reply.map(Response::new)
    }

    async fn set_audit(
        &self,
        request: Request<pb::SetAuditRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        let request = request.into_inner();
        let who = match &*request.share {
            "" => "the cluster".to_owned(),
            share => format!("share «{share}»"),
        };
        self.submit(audit::set(request)?, &who).await
    }

    async fn list_audit(
        &self,
        _: Request<pb::ListAuditRequest>,
    ) -> Result<Response<pb::AuditList>, Status> {
        self.catch_up().await?;
        Ok(Response::new(audit::list(&self.cluster()?.state())))
    }

    async fn why(
        &self,
        request: Request<pb::WhyRequest>,
    ) -> Result<Response<pb::WhyReply>, Status> {
        self.catch_up().await?;
        why::explain(&self.membership()?.node, request.get_ref()).await.map(Response::new)
    }

    async fn set_encryption(
        &self,
        request: Request<pb::SetEncryptionRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        let pb::SetEncryptionRequest { required, accept_unencrypted } = request.into_inner();
        self.submit(Command::SetEncryption { required, accept_unencrypted }, "the cluster").await
    }

    async fn put_keytab(
        &self,
        request: Request<pb::PutKeytabRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        self.catch_up().await?;
        let node = &self.membership()?.node;
        let settings =
            domain::with_keytab(&node.cluster.state(), request.get_ref(), node.clock.wall())?;
        self.submit(Command::SetDomain { settings: Some(settings) }, domain::WHO).await
    }

    async fn set_domain_rules(
        &self,
        request: Request<pb::SetDomainRulesRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        self.catch_up().await?;
        let settings = domain::with_rules(&self.membership()?.node, request.get_ref()).await?;
        self.submit(Command::SetDomain { settings: Some(settings) }, domain::WHO).await
    }

    async fn leave_domain(
        &self,
        _: Request<pb::LeaveDomainRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        self.catch_up().await?;
        domain::must_be_member(&self.cluster()?.state())?;
        self.submit(Command::SetDomain { settings: None }, domain::WHO).await
    }

    async fn show_domain(
        &self,
        _: Request<pb::ShowDomainRequest>,
    ) -> Result<Response<pb::DomainStatus>, Status> {
        self.catch_up().await?;
        Ok(Response::new(domain::status(&self.membership()?.node).await))
    }

    async fn add_address(
        &self,
        request: Request<pb::AddressRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        let pb::AddressRequest { address, force } = request.get_ref();
        self.catch_up().await?;
        let command = addresses::add(&self.cluster()?.state(), address)?;
        if !force {
            addresses::must_suit(self.cluster()?, addresses::parse(address)?).await?;
        }
        self.submit(command, &format!("address {address}")).await
    }

    async fn remove_address(
        &self,
        request: Request<pb::AddressRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        let address = &request.get_ref().address;
        self.catch_up().await?;
        let command = addresses::remove(&self.cluster()?.state(), address)?;
        self.submit(command, &format!("address {address}")).await
    }

    async fn move_address(
        &self,
        request: Request<pb::MoveAddressRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        let pb::MoveAddressRequest { address, node } = request.get_ref();
        self.catch_up().await?;
        let command = addresses::move_to(&self.cluster()?.state(), address, *node)?;
        self.submit(command, &format!("address {address}")).await
    }

    async fn spread_addresses(
        &self,
        _: Request<pb::SpreadAddressesRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        self.submit(Command::SpreadAddresses, "the cluster").await
    }

    async fn list_addresses(
        &self,
        _: Request<pb::ListAddressesRequest>,
    ) -> Result<Response<pb::AddressList>, Status> {
        let reading = self.read().await?;
        let addresses = addresses::list(&reading.state);
        Ok(Response::new(pb::AddressList { addresses, as_of_micros: reading.as_of_micros() }))
    }

    async fn list_files(
        &self,
        request: Request<pb::ListFilesRequest>,
    ) -> Result<Response<pb::FileList>, Status> {
        let mut reading = self.read().await?;
        if let (Some(Membership { node, cluster, .. }), None) =
            (self.membership.get(), reading.as_of)
        {
            open_files::gather(node, SuspectedHolders::Await).await.map_err(unanswered)?;
            reading.state = cluster.state();
        }
        let as_of_micros = reading.as_of_micros();
        let addresses = self.client_addresses(&reading).await;
        let files = files::list(&reading.state, &addresses, request.get_ref());
        Ok(Response::new(pb::FileList { as_of_micros, ..files }))
    }

    async fn explain_file(
        &self,
        request: Request<pb::ExplainFileRequest>,
    ) -> Result<Response<pb::ExplainFileReply>, Status> {
        let mut reading = self.read().await?;
        if let (Some(Membership { node, cluster, .. }), None) =
            (self.membership.get(), reading.as_of)
        {
            open_files::gather(node, SuspectedHolders::Skip).await.map_err(unanswered)?;
            reading.state = cluster.state();
        }
        let addresses = self.client_addresses(&reading).await;
        let files = file_use::explain(&reading.state, &addresses, &request.get_ref().path);
        let as_of_micros = reading.as_of_micros();
        Ok(Response::new(pb::ExplainFileReply { files, as_of_micros }))
    }

    async fn list_sessions(
        &self,
        _: Request<pb::ListSessionsRequest>,
    ) -> Result<Response<pb::SessionList>, Status> {
        let reading = self.read().await?;
        let sessions = sessions::list(&reading.state, &self.clients(&reading).await);
        Ok(Response::new(pb::SessionList { sessions, as_of_micros: reading.as_of_micros() }))
    }

    async fn close_session(
        &self,
        request: Request<pb::CloseSessionRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        self.catch_up().await?;
        let id = request.get_ref().id;
        let act = Act::on_session("close session", &self.cluster()?.state(), id);
        self.audited(act, sessions::close(self.cluster()?, id)).await?;
        Ok(Response::new(pb::Done {}))
    }

    async fn move_session(
        &self,
        request: Request<pb::MoveSessionRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        self.catch_up().await?;
        let pb::MoveSessionRequest { id, to } = *request.get_ref();
        let act = Act::on_session("move session", &self.cluster()?.state(), id);
        let act = act.change(format!("to node {to}"));
        self.audited(act, sessions::move_to(self.cluster()?, id, NodeId(to))).await?;
        Ok(Response::new(pb::Done {}))
    }

    async fn close_file(
        &self,
        request: Request<pb::CloseFileRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        let node = &self.membership()?.node;
        let id = request.get_ref().id;
        let act = Act::of_closing(&node.cluster.state(), id);
        self.audited(act, files::close(node, id)).await?;
        Ok(Response::new(pb::Done {}))
    }

    async fn fence_node(
        &self,
        request: Request<pb::FenceNodeRequest>,
    ) -> Result<Response<pb::FenceNodeReply>, Status> {
        self.catch_up().await?;
        let pb::FenceNodeRequest { node, force, confirmed, .. } = *request.get_ref();
        let act = Act::on_node("fence node", node, &[("force", force), ("confirm-off", confirmed)]);
        if confirmed {
            let confirmation = nodes::confirm_fenced(self.cluster()?, NodeId(node)).await;
            if confirmation.as_ref().is_err_and(|status| status.code() == Code::Unavailable) {
                // The cluster may still accept the administrator's word.
                self.audit_first_step(act.clone()).await;
            }
            confirmation?;
        }
        let fenced = nodes::fence(self.cluster()?, &self.fencings, request.get_ref())?;
        self.audit_first_step(act).await;
        Ok(Response::new(fenced))
    }

    async fn drain_node(
        &self,
        request: Request<pb::DrainNodeRequest>,
    ) -> Result<Response<pb::DrainNodeReply>, Status> {
        self.catch_up().await?;
        let drained = nodes::drain(self.cluster()?, request.get_ref()).await?;
        let pb::DrainNodeRequest { node, force } = *request.get_ref();
        self.audit_first_step(Act::on_node("drain node", node, &[("force", force)])).await;
        Ok(Response::new(drained))
    }

    async fn resume_node(
        &self,
        request: Request<pb::ResumeNodeRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        let node = NodeId(request.get_ref().node);
        let act = Act::on_node("resume node", node.0, &[]);
        self.audited(act, nodes::resume(self.cluster()?, node)).await?;
        Ok(Response::new(pb::Done {}))
    }

    async fn change_members(
        &self,
        request: Request<pb::ChangeMembersRequest>,
    ) -> Result<Response<pb::ChangeMembersReply>, Status> {
        let act = Act::of_member_change(request.get_ref());
        let step = members::change(self.cluster()?, request.into_inner()).await?;
        self.audit_first_step(act).await;
        Ok(Response::new(step))
    }

    async fn adopt_volume(
        &self,
        request: Request<pb::AdoptVolumeRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        let volume = VolumeId(request.get_ref().volume);
        let found = self.storage.troubles().into_iter().find(|(id, _)| *id == volume);
        let found = found.map(|(_, why)| why).unwrap_or_default();
        let act = Act::new("adopt volume", volume.0.to_string());
        let adopted =
            async { self.storage.adopt(volume).await.map_err(Status::failed_precondition) };
        self.audited(act.change(format!("new mark; before: {found}")), adopted).await?;
        Ok(Response::new(pb::Done {}))
    }

    async fn export_settings(
        &self,
        _: Request<pb::ExportSettingsRequest>,
    ) -> Result<Response<pb::ExportSettingsReply>, Status> {
        let reading = self.read().await?;
        let file = SettingsFile::of(&reading.state, reading.applied)
            .ok_or_else(|| Status::unavailable("the cluster has not begun yet"))?;
        let act = Act::new("export settings", String::new()).change(file.summary());
        let text = self.audited(act, async { file.to_text().map_err(Status::internal) }).await?;
        let as_of_micros = reading.as_of_micros();
        Ok(Response::new(pb::ExportSettingsReply { text, as_of_micros }))
    }

    async fn import_settings(
        &self,
        request: Request<pb::ImportSettingsRequest>,
    ) -> Result<Response<pb::ImportSettingsReply>, Status> {
        self.import(request.into_inner()).await.map(Response::new)
    }

    async fn list_fault_targets(
        &self,
        _: Request<pb::ListFaultTargetsRequest>,
    ) -> Result<Response<pb::FaultTargets>, Status> {
        self.catch_up().await?;
        Ok(Response::new(faults::targets(self.cluster()?, self.storage.paths()).await))
    }

    async fn begin_fault(
        &self,
        request: Request<pb::BeginFaultRequest>,
    ) -> Result<Response<pb::Done>, Status> {
        // Recorded first, because the fault may end this node.
        let act = Act::on_node("begin fault", request.get_ref().node, &[]);
        let fault = request.get_ref().fault().as_str_name().to_lowercase();
        self.auditor().await.record_begun(act.change(fault));
        faults::begin(self.cluster()?, request.get_ref()).await?;
        Ok(Response::new(pb::Done {}))
    }

    async fn examine_peers(
        &self,
        _: Request<pb::ExaminePeersRequest>,
    ) -> Result<Response<pb::Findings>, Status> {
        let Membership { node, path_limits, .. } = self.membership()?;
        Ok(Response::new(doctor::examine_peers(node, path_limits).await))
    }

    async fn show_examination(
        &self,
        request: Request<pb::ExamineVolumeRequest>,
    ) -> Result<Response<pb::ExaminationProgress>, Status> {
        let activity =
            self.membership()?.node.coherence.activity(VolumeId(request.get_ref().volume));
        Ok(Response::new(pb::ExaminationProgress { activity: activity.unwrap_or_default() }))
    }

    async fn examine_volume(
        &self,
        request: Request<pb::ExamineVolumeRequest>,
    ) -> Result<Response<pb::Findings>, Status> {
        let volume = VolumeId(request.get_ref().volume);
        let node = &self.membership()?.node;
        let act = Act::new("examine volume", volume.0.to_string());
        self.audited(act, doctor::examine_volume(node, volume)).await.map(Response::new)
    }
}
