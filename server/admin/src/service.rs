//! The admin service: validates requests, submits commands to the cluster, and reports the outcome.

mod access_lists;
mod accounts;
mod auditing;
mod limits;
mod settings_files;
mod share_directories;
mod share_names;
mod share_settings;
mod shares;
pub(crate) mod snapshots;
mod submitting;
mod views;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use holdfast_auth::cluster_sid;
use holdfast_cluster::command::ClusterCommand;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::ClusterState;
use holdfast_host::fence::FenceHistory;
use holdfast_node::metrics::MetricsSnapshot;
use holdfast_node::open_files;
use holdfast_node::open_files::SuspectedHolderPolicy;
use holdfast_proto::types::{NodeId, VolumeId};
use parking_lot::Mutex;
use tonic::{Code, Request, Response, Status};

pub(crate) use self::settings_files::run_blocking;
use self::share_settings::share_to_proto;
pub use self::views::{AdoptError, JoinedNode, NodeView, VolumesView};
use super::audit::AdminAction;
use super::monitoring::LogMetrics;
use super::names::check_group_name;
use super::pb::admin_server::Admin;
use super::refusals::{
    read_error_status, refusal_status, share_removal_status, submit_error_status,
};
use super::status::{status_after_join, status_before_join};
use super::{
    addresses, audit, doctor, domain, faults, file_use, files, members, moving_volumes, nodes, pb,
    sessions, share_access, users,
};
use super::{console, drill, privileges};
use crate::forwarding::on_server_of;
use crate::pb::forwarded_request::Kind;
use crate::share_revision;
use crate::state_view::{self, PreJoinState, StateView};

/// The result of a call of the admin protocol.
type Reply<T> = Result<Response<T>, Status>;

/// The admin service of one node. It runs before the node joins, so that an administrator can find
/// out why a join does not complete.
pub struct AdminService {
    node: NodeId,
    joined: Arc<OnceLock<JoinedNode>>,
    fence_log: Arc<FenceHistory>,
    /// The volumes in this node's configuration.
    volumes: BTreeSet<VolumeId>,
    /// The node was started to be added to an existing cluster.
    waits_to_be_added: bool,
    storage: Arc<dyn VolumesView>,
    pre_join: PreJoinState,
    /// Where actions are recorded until the node has joined.
    audit_directory: Option<PathBuf>,
    last_repeated_action: Mutex<Option<auditing::RepeatedAction>>,
}

impl AdminService {
    /// Creates the service of `node`. The caller sets `joined` once the node has joined.
    pub fn new(
        node: NodeId,
        joined: Arc<OnceLock<JoinedNode>>,
        fence_log: Arc<FenceHistory>,
        volumes: BTreeSet<VolumeId>,
        waits_to_be_added: bool,
        storage: Arc<dyn VolumesView>,
        pre_join: PreJoinState,
    ) -> AdminService {
        AdminService {
            node,
            joined,
            fence_log,
            volumes,
            waits_to_be_added,
            storage,
            pre_join,
            audit_directory: None,
            last_repeated_action: Mutex::default(),
        }
    }

    /// The state that this node has now, which may lag. None before it has read its log.
    pub(super) fn local_state(&self) -> Option<Arc<ClusterState>> {
        match self.joined.get() {
            Some(joined) => Some(joined.cluster.state()),
            None => self.pre_join.view.state().map(|(state, _)| state),
        }
    }

    /// Reads the replicated state, also without a quorum.
    async fn read_state(&self) -> Result<StateView, Status> {
        match self.joined.get() {
            Some(joined) => state_view::read(joined).await,
            None => self.pre_join.read(),
        }
    }

    /// The addresses of all clients, by session. Empty without a quorum.
    async fn client_addresses(&self, view: &StateView) -> BTreeMap<u64, String> {
        self.client_reports(view).await.addresses
    }

    /// What the nodes report about their clients. Empty without a quorum.
    async fn client_reports(&self, view: &StateView) -> sessions::ClientReports {
        match self.joined.get().filter(|_| view.stale_since.is_none()) {
            Some(joined) => sessions::collect_client_reports(&*joined.cluster).await,
            None => sessions::ClientReports::default(),
        }
    }

    /// True if clients can use this node.
    pub fn is_ready(&self) -> bool {
        self.joined.get().is_some_and(|joined| joined.view.is_serving())
    }

    /// The node's request metrics and log latencies.
    pub(super) fn counts(&self) -> (MetricsSnapshot, LogMetrics) {
        let counts = |it: &JoinedNode| (it.node.metrics.read(), it.log_metrics.clone());
        self.joined.get().map(counts).unwrap_or_default()
    }

    pub(super) fn joined(&self) -> Result<&JoinedNode, Status> {
        self.joined.get().ok_or_else(|| {
            Status::unavailable(
                "this node has not joined the cluster yet; `holdfast status` shows what it waits for",
            )
        })
    }

    fn cluster(&self) -> Result<&dyn Cluster, Status> {
        self.joined().map(|joined| &*joined.cluster)
    }

    /// The cluster, for the removal and the fencing of a member. Both also work while this node waits for that member's update.
    fn cluster_for_removal(&self) -> Result<Arc<dyn Cluster>, Status> {
        let joined = self.joined().map(|joined| joined.cluster.clone());
        joined.or_else(|status| self.pre_join.view.waiting_member().ok_or(status))
    }

    /// Waits until the replica has applied everything that was acknowledged before.
    pub(super) async fn catch_up(&self) -> Result<(), Status> {
        self.cluster()?.read_index().await.map_err(read_error_status)
    }

    /// The state with everything that was acknowledged before.
    async fn current_state(&self) -> Result<Arc<ClusterState>, Status> {
        self.catch_up().await?;
        Ok(self.cluster()?.state())
    }

    async fn ensure_exists(&self, exists: bool, subject: &str) -> Result<(), Status> {
        if exists { Ok(()) } else { Err(refusal_status(CommandRefusal::NotFound, subject)) }
    }
}

#[async_trait]
impl Admin for AdminService {
    async fn status(&self, _: Request<pb::StatusRequest>) -> Reply<pb::StatusReply> {
        Ok(Response::new(match self.joined.get() {
            Some(joined) => status_after_join(joined, &self.fence_log).await,
            None => status_before_join(
                self.node,
                self.waits_to_be_added,
                &*self.storage,
                &self.pre_join.view,
            ),
        }))
    }

    async fn report_maintenance(&self, request: Request<pb::MaintenanceReport>) -> Reply<pb::Done> {
        let joined = self.joined()?;
        joined.maintenance.set(request.into_inner(), joined.node.clock.boot()).await?;
        Ok(Response::new(pb::Done {}))
    }

    async fn put_user(&self, request: Request<pb::PutUserRequest>) -> Reply<pb::Done> {
        let request = request.into_inner();
        let subject = format!("user \"{}\"", request.name);
        let replace = request.put == i32::from(pb::Put::Change);
        let mut before = None;
        let mut own = None;
        if replace {
            self.catch_up().await?;
            let state = self.cluster()?.state();
            let user = state.user_by_name(&request.name);
            before = user.map(|user| user.settings.clone());
            own = user.zip(state.cluster()).map(|(user, it)| cluster_sid(it.cluster_id, user.rid));
            self.ensure_exists(before.is_some(), &subject).await?;
        }
        let settings = users::merge_settings(request, before.as_ref(), own)?;
        if replace {
            users::ensure_denials_stay(&self.cluster()?.state(), &settings)?;
        }
        let sid = settings.sid.as_ref().map(|sid| format!("another user with {sid}"));
        let explain_refusal = |refusal: CommandRefusal| match refusal {
            CommandRefusal::InUse => {
                Status::already_exists(format!("there is {}", sid.as_ref().unwrap_or(&subject)))
            }
            other => refusal_status(other, &subject),
        };
        self.submit_with(ClusterCommand::PutUser { settings, replace }, explain_refusal).await
    }

    async fn remove_user(&self, request: Request<pb::RemoveUserRequest>) -> Reply<pb::Done> {
        let name = request.into_inner().name;
        let subject = format!("user \"{name}\"");
        self.submit(ClusterCommand::RemoveUser { name }, &subject).await
    }

    async fn list_users(&self, request: Request<pb::ListUsersRequest>) -> Reply<pb::UserList> {
        let view = self.read_state().await?;
        let as_of_micros = view.stale_since_micros();
        let list = users::list(&view.state, request.get_ref())?;
        Ok(Response::new(pb::UserList { as_of_micros, ..list }))
    }

    async fn import_users(&self, request: Request<pb::ImportUsersRequest>) -> Reply<pb::Done> {
        let command = users::import_command(&self.cluster()?.state(), request.into_inner())?;
        self.submit(command, "one of these users").await
    }

    async fn add_group(&self, request: Request<pb::GroupRequest>) -> Reply<pb::Done> {
        let name = request.into_inner().name;
        check_group_name(&name)?;
        let subject = format!("user or group \"{name}\"");
        self.submit(ClusterCommand::PutGroup { name }, &subject).await
    }

    async fn remove_group(&self, request: Request<pb::GroupRequest>) -> Reply<pb::Done> {
        let name = request.into_inner().name;
        let subject = format!("group \"{name}\"");
        self.submit(ClusterCommand::RemoveGroup { name }, &subject).await
    }

    async fn list_groups(&self, _: Request<pb::ListGroupsRequest>) -> Reply<pb::GroupList> {
        let state = self.current_state().await?;
        let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
        Ok(Response::new(users::list_groups(&state, cluster_id)))
    }

    async fn change_group(&self, request: Request<pb::ChangeGroupRequest>) -> Reply<pb::Done> {
        self.change_group_members(request.into_inner()).await
    }

    async fn put_share(&self, request: Request<pb::PutShareRequest>) -> Reply<pb::PutShareReply> {
        self.add_or_change_share(request.into_inner()).await.map(Response::new)
    }

    async fn remove_share(&self, request: Request<pb::RemoveShareRequest>) -> Reply<pb::Done> {
        let name = request.into_inner().name;
        let command = ClusterCommand::RemoveShare { name: name.clone() };
        let removal = self.submit_with(command, |refusal| share_removal_status(refusal, &name));
        self.changing_limits(None, removal).await
    }

    async fn preview_share_removal(
        &self,
        request: Request<pb::RemoveShareRequest>,
    ) -> Reply<pb::ShareChangePreview> {
        self.preview_removal(&request.get_ref().name).await
    }

    async fn rename_share(
        &self,
        request: Request<pb::RenameShareRequest>,
    ) -> Reply<pb::ShareChangePreview> {
        self.rename(request.into_inner()).await
    }

    async fn list_shares(&self, _: Request<pb::ListSharesRequest>) -> Reply<pb::ShareList> {
        let view = self.read_state().await?;
        let shares = view.state.shares().map(|record| share_to_proto(&record.settings)).collect();
        Ok(Response::new(pb::ShareList { shares, as_of_micros: view.stale_since_micros() }))
    }

    async fn change_share_access(
        &self,
        request: Request<pb::ChangeShareAccessRequest>,
    ) -> Reply<pb::Done> {
        let state = self.current_state().await?;
        let request = request.into_inner();
        let name = request.share.clone();
        if let Some(share) = state.share_by_name(&name) {
            share_revision::ensure_seen(request.revision, &share.access, &name)?;
        }
        // Without a revision, the author has read nothing, and changes only the entries that the request names.
        let seen = (request.revision != 0).then_some(&*state);
        let command = share_access::change_command(&self.joined()?.node, request).await?;
        let explain_refusal = |refusal| share_access::change_refusal_status(refusal, &name);
        self.submit_after_reading(seen, command, explain_refusal).await
    }

    async fn share_access(
        &self,
        request: Request<pb::ShareAccessRequest>,
    ) -> Reply<pb::ShareAccessReply> {
        self.catch_up().await?;
        let reply = share_access::list(&self.joined()?.node, request.get_ref()).await;
        reply.map(Response::new)
    }

    async fn set_audit(&self, request: Request<pb::SetAuditRequest>) -> Reply<pb::Done> {
        let request = request.into_inner();
        let subject = match &*request.share {
            "" => "the cluster".to_owned(),
            share => format!("share \"{share}\""),
        };
        self.submit(audit::set_command(request)?, &subject).await
    }

    async fn list_audit(&self, _: Request<pb::ListAuditRequest>) -> Reply<pb::AuditList> {
        let state = self.current_state().await?;
        Ok(Response::new(audit::list(&state)))
    }

    async fn why(&self, request: Request<pb::WhyRequest>) -> Reply<pb::WhyReply> {
        self.catch_up().await?;
        let request = request.into_inner();
        on_server_of(self, &request.path.clone(), Kind::Why(request)).await.map(Response::new)
    }

    async fn set_encryption(&self, request: Request<pb::SetEncryptionRequest>) -> Reply<pb::Done> {
        let pb::SetEncryptionRequest { required, accept_unencrypted, marked_shares_only } =
            request.into_inner();
        let command =
            ClusterCommand::SetEncryption { required, accept_unencrypted, marked_shares_only };
        self.submit(command, "the cluster").await
    }

    async fn put_keytab(&self, request: Request<pb::PutKeytabRequest>) -> Reply<pb::Done> {
        self.hand_over_keytab(request.get_ref()).await
    }

    async fn change_machine_password(
        &self,
        request: Request<pb::ChangeMachinePasswordRequest>,
    ) -> Reply<pb::Done> {
        let state = self.current_state().await?;
        let command = domain::password_change_command(&state, request.get_ref())?;
        self.submit(command, domain::SUBJECT).await
    }

    async fn set_domain_rules(
        &self,
        request: Request<pb::SetDomainRulesRequest>,
    ) -> Reply<pb::Done> {
        self.catch_up().await?;
        let settings = domain::settings_with_rules(&self.joined()?.node, request.get_ref()).await?;
        self.set_domain(settings).await
    }

    async fn leave_domain(&self, _: Request<pb::LeaveDomainRequest>) -> Reply<pb::Done> {
        let state = self.current_state().await?;
        domain::require_domain(&state)?;
        self.submit(ClusterCommand::SetDomain { settings: None }, domain::SUBJECT).await
    }

    async fn show_domain(&self, _: Request<pb::ShowDomainRequest>) -> Reply<pb::DomainStatus> {
        self.catch_up().await?;
        Ok(Response::new(domain::status(&self.joined()?.node).await))
    }

    async fn add_address(&self, request: Request<pb::AddressRequest>) -> Reply<pb::Done> {
        let pb::AddressRequest { address, force, volume } = request.get_ref();
        let state = self.current_state().await?;
        let volume = moving_volumes::volume_for_address(&state, *volume)?;
        let command = addresses::add_command(&state, address, volume)?;
        if !force {
            addresses::probe_for_conflicts(self.cluster()?, addresses::parse_address(address)?)
                .await?;
        }
        self.submit(command, &format!("address {address}")).await
    }

    async fn remove_address(&self, request: Request<pb::AddressRequest>) -> Reply<pb::Done> {
        let address = &request.get_ref().address;
        let state = self.current_state().await?;
        let command = addresses::remove_command(&state, address)?;
        self.submit(command, &format!("address {address}")).await
    }

    async fn move_address(&self, request: Request<pb::MoveAddressRequest>) -> Reply<pb::Done> {
        let pb::MoveAddressRequest { address, node } = request.get_ref();
        let state = self.current_state().await?;
        let command = addresses::move_command(&state, address, *node)?;
        self.submit(command, &format!("address {address}")).await
    }

    async fn spread_addresses(&self, _: Request<pb::SpreadAddressesRequest>) -> Reply<pb::Done> {
        self.submit(ClusterCommand::SpreadAddresses, "the cluster").await
    }

    async fn list_addresses(&self, _: Request<pb::ListAddressesRequest>) -> Reply<pb::AddressList> {
        let view = self.read_state().await?;
        let addresses = addresses::list(&view.state);
        Ok(Response::new(pb::AddressList { addresses, as_of_micros: view.stale_since_micros() }))
    }

    async fn list_files(&self, request: Request<pb::ListFilesRequest>) -> Reply<pb::FileList> {
        let mut view = self.read_state().await?;
        if let (Some(JoinedNode { node, cluster, .. }), None) =
            (self.joined.get(), view.stale_since)
        {
            open_files::recall_all_delegations(node, SuspectedHolderPolicy::Await)
                .await
                .map_err(submit_error_status)?;
            view.state = cluster.state();
        }
        let as_of_micros = view.stale_since_micros();
        let addresses = self.client_addresses(&view).await;
        let files = files::list(&view.state, &addresses, request.get_ref());
        Ok(Response::new(pb::FileList { as_of_micros, ..files }))
    }

    async fn explain_file(
        &self,
        request: Request<pb::ExplainFileRequest>,
    ) -> Reply<pb::ExplainFileReply> {
        let mut view = self.read_state().await?;
        if let (Some(JoinedNode { node, cluster, .. }), None) =
            (self.joined.get(), view.stale_since)
        {
            open_files::recall_all_delegations(node, SuspectedHolderPolicy::Skip)
                .await
                .map_err(submit_error_status)?;
            view.state = cluster.state();
        }
        let addresses = self.client_addresses(&view).await;
        let files = file_use::explain(&view.state, &addresses, &request.get_ref().path);
        let as_of_micros = view.stale_since_micros();
        Ok(Response::new(pb::ExplainFileReply { files, as_of_micros }))
    }

    async fn list_sessions(&self, _: Request<pb::ListSessionsRequest>) -> Reply<pb::SessionList> {
        let view = self.read_state().await?;
        let sessions = sessions::list(&view.state, &self.client_reports(&view).await);
        Ok(Response::new(pb::SessionList { sessions, as_of_micros: view.stale_since_micros() }))
    }

    async fn close_session(&self, request: Request<pb::CloseSessionRequest>) -> Reply<pb::Done> {
        self.catch_up().await?;
        let id = request.get_ref().id;
        let action = AdminAction::on_session("close session", &self.cluster()?.state(), id);
        self.audited(action, sessions::close(self.cluster()?, id)).await?;
        Ok(Response::new(pb::Done {}))
    }

    async fn move_session(&self, request: Request<pb::MoveSessionRequest>) -> Reply<pb::Done> {
        self.catch_up().await?;
        let pb::MoveSessionRequest { id, to } = *request.get_ref();
        let action = AdminAction::on_session("move session", &self.cluster()?.state(), id);
        let action = action.change(format!("to node {to}"));
        self.audited(action, sessions::move_to(self.cluster()?, id, NodeId(to))).await?;
        Ok(Response::new(pb::Done {}))
    }

    async fn close_file(&self, request: Request<pb::CloseFileRequest>) -> Reply<pb::Done> {
        let node = &self.joined()?.node;
        let id = request.get_ref().id;
        let action = AdminAction::for_file_close(&node.cluster.state(), id);
        self.audited(action, files::close(node, id)).await?;
        Ok(Response::new(pb::Done {}))
    }

    async fn check_restore(&self, request: Request<pb::CheckRestoreRequest>) -> Reply<pb::Done> {
        super::restores::check(&self.joined()?.node.cluster.state(), request.get_ref())?;
        Ok(Response::new(pb::Done {}))
    }

    async fn commit_restore(&self, request: Request<pb::CommitRestoreRequest>) -> Reply<pb::Done> {
        let node = &self.joined()?.node;
        let action = AdminAction::new("restore", request.get_ref().description.clone());
        self.audited(action, super::restores::commit(node, request.get_ref())).await?;
        Ok(Response::new(pb::Done {}))
    }

    async fn start_job(&self, request: Request<pb::JobRequest>) -> Reply<pb::Job> {
        let view = self.read_state().await?;
        crate::jobs::start(self, &view.state, request.into_inner()).await.map(Response::new)
    }

    async fn follow_job(&self, request: Request<pb::FollowJobRequest>) -> Reply<pb::Job> {
        crate::jobs::follow(self, request.into_inner()).await.map(Response::new)
    }

    async fn take_job(&self, _: Request<pb::Done>) -> Reply<pb::JobAssignment> {
        Ok(Response::new(crate::jobs::take(self.joined()?).await))
    }

    async fn report_job(&self, request: Request<pb::JobReport>) -> Reply<pb::ReportJobReply> {
        Ok(Response::new(crate::jobs::report(self.joined()?, request.into_inner())))
    }

    async fn fence_node(
        &self,
        request: Request<pb::FenceNodeRequest>,
    ) -> Reply<pb::FenceNodeReply> {
        let cluster = &*self.cluster_for_removal()?;
        cluster.read_index().await.map_err(submit_error_status)?;
        let pb::FenceNodeRequest { node, force, confirmed, .. } = *request.get_ref();
        let action = AdminAction::on_node(
            "fence node",
            node,
            &[("force", force), ("confirm-off", confirmed)],
        );
        if confirmed {
            let confirmation = nodes::confirm_fenced(cluster, NodeId(node)).await;
            if confirmation.as_ref().is_err_and(|status| status.code() == Code::Unavailable) {
                // The confirmation may still be committed.
                self.audit_once(action.clone()).await;
            }
            confirmation?;
        }
        let fenced =
            nodes::fence(cluster, self.joined.get(), &self.fence_log, request.get_ref()).await?;
        self.audit_once(action).await;
        Ok(Response::new(fenced))
    }

    async fn drain_node(
        &self,
        request: Request<pb::DrainNodeRequest>,
    ) -> Reply<pb::DrainNodeReply> {
        self.catch_up().await?;
        let drained = nodes::drain_and_warn(self.joined()?, request.get_ref()).await?;
        let pb::DrainNodeRequest { node, force, has_begun } = *request.get_ref();
        if !has_begun {
            self.audit_once(AdminAction::on_node("drain node", node, &[("force", force)])).await;
        }
        Ok(Response::new(drained))
    }

    async fn resume_node(
        &self,
        request: Request<pb::ResumeNodeRequest>,
    ) -> Reply<pb::ResumeNodeReply> {
        let node = NodeId(request.get_ref().node);
        let action = AdminAction::on_node("resume node", node.0, &[]);
        self.audited(action, nodes::resume(self.cluster()?, node)).await.map(Response::new)
    }

    async fn change_members(
        &self,
        request: Request<pb::ChangeMembersRequest>,
    ) -> Reply<pb::ChangeMembersReply> {
        let action = AdminAction::for_member_change(request.get_ref());
        let step = members::change(&*self.cluster_for_removal()?, request.into_inner()).await?;
        self.audit_once(action).await;
        Ok(Response::new(step))
    }

    async fn adopt_volume(&self, request: Request<pb::AdoptVolumeRequest>) -> Reply<pb::Done> {
        self.adopt(VolumeId(request.get_ref().volume)).await.map(Response::new)
    }

    async fn list_volumes(&self, _: Request<pb::ListVolumesRequest>) -> Reply<pb::VolumeList> {
        let state = self.current_state().await?;
        let volumes = moving_volumes::list_with_opens(&state);
        Ok(Response::new(pb::VolumeList { volumes }))
    }

    async fn change_volume(&self, request: Request<pb::ChangeVolumeRequest>) -> Reply<pb::Done> {
        self.change_moving_volume(request.get_ref()).await
    }

    async fn export_settings(
        &self,
        _: Request<pb::ExportSettingsRequest>,
    ) -> Reply<pb::ExportSettingsReply> {
        self.export(true).await.map(Response::new)
    }

    async fn export_settings_without_secrets(
        &self,
        _: Request<pb::ExportSettingsRequest>,
    ) -> Reply<pb::ExportSettingsReply> {
        self.export(false).await.map(Response::new)
    }

    async fn apply_settings(
        &self,
        request: Request<pb::ApplySettingsRequest>,
    ) -> Reply<pb::ImportSettingsReply> {
        self.apply(request.into_inner()).await.map(Response::new)
    }

    async fn share_quota(
        &self,
        request: Request<pb::ShareAccessRequest>,
    ) -> Reply<pb::ShareQuotaReply> {
        self.quota_of(&request.get_ref().share).await.map(Response::new)
    }

    async fn await_limits(
        &self,
        request: Request<pb::AwaitLimitsRequest>,
    ) -> Reply<pb::AwaitLimitsReply> {
        self.wait_for_limits(&request.get_ref().shares).await.map(Response::new)
    }

    async fn await_limit_pass(&self, request: Request<pb::LimitVolume>) -> Reply<pb::LimitPassDue> {
        self.wait_for_pass(VolumeId(request.get_ref().volume)).await.map(Response::new)
    }

    async fn get_limit_orders(&self, request: Request<pb::LimitVolume>) -> Reply<pb::LimitOrders> {
        self.orders_for(VolumeId(request.get_ref().volume)).await.map(Response::new)
    }

    async fn report_limit_pass(&self, request: Request<pb::LimitPass>) -> Reply<pb::Done> {
        self.record_pass(request.into_inner()).await.map(|()| Response::new(pb::Done {}))
    }

    async fn list_overlaps(
        &self,
        request: Request<pb::ShareAccessRequest>,
    ) -> Reply<pb::OverlapList> {
        self.overlaps_of(&request.get_ref().share).await.map(Response::new)
    }

    async fn edit_acl(&self, request: Request<pb::EditAclRequest>) -> Reply<pb::FileAcl> {
        self.show_or_change_acl(request.into_inner()).await
    }

    async fn propagate_acl(
        &self,
        request: Request<pb::PropagateAclRequest>,
    ) -> Reply<pb::PropagateAclReply> {
        self.propagate(request.get_ref(), Kind::PropagateAcl, "whole lists").await
    }

    async fn pass_on_acl(
        &self,
        request: Request<pb::PropagateAclRequest>,
    ) -> Reply<pb::PropagateAclReply> {
        self.propagate(request.get_ref(), Kind::PassOnAcl, "inherited entries").await
    }

    async fn find_old_homes(
        &self,
        request: Request<pb::FindOldHomesRequest>,
    ) -> Reply<pb::OldHomes> {
        self.search_homes(request.into_inner().users).await
    }

    async fn add_console_token(
        &self,
        request: Request<pb::ConsoleToken>,
    ) -> Reply<pb::ConsoleSecret> {
        let (token, secret) = console::tokens::generate(request.into_inner())?;
        let subject = format!("token \"{}\"", token.name);
        self.submit(ClusterCommand::AddConsoleToken { token }, &subject).await?;
        Ok(Response::new(pb::ConsoleSecret { secret }))
    }

    async fn remove_console_token(&self, request: Request<pb::ConsoleToken>) -> Reply<pb::Done> {
        let name = request.into_inner().name;
        let subject = format!("token \"{name}\"");
        self.submit(ClusterCommand::RemoveConsoleToken { name }, &subject).await
    }

    async fn list_console_tokens(
        &self,
        _: Request<pb::ListConsoleTokensRequest>,
    ) -> Reply<pb::ConsoleTokenList> {
        let state = self.current_state().await?;
        Ok(Response::new(console::tokens::list(&state)))
    }

    async fn change_privileges(
        &self,
        request: Request<pb::ChangePrivilegesRequest>,
    ) -> Reply<pb::Done> {
        self.catch_up().await?;
        for command in privileges::commands(&self.joined()?.node, request.get_ref()).await? {
            self.submit(command, "an account with privileges").await?;
        }
        Ok(Response::new(pb::Done {}))
    }

    async fn list_privileges(
        &self,
        _: Request<pb::ListPrivilegesRequest>,
    ) -> Reply<pb::PrivilegeList> {
        self.catch_up().await?;
        privileges::list(&self.joined()?.node).await.map(Response::new)
    }

    async fn change_snapshots(
        &self,
        request: Request<pb::ChangeSnapshotsRequest>,
    ) -> Reply<pb::ChangeSnapshotsReply> {
        self.carry_out_snapshot_change(request.into_inner()).await.map(Response::new)
    }

    async fn list_snapshots(
        &self,
        _: Request<pb::ListSnapshotsRequest>,
    ) -> Reply<pb::SnapshotList> {
        self.catch_up().await?;
        Ok(Response::new(snapshots::list(&self.joined()?.node)))
    }

    async fn import_settings(
        &self,
        request: Request<pb::ImportSettingsRequest>,
    ) -> Reply<pb::ImportSettingsReply> {
        self.import(request.into_inner()).await.map(Response::new)
    }

    async fn list_fault_targets(
        &self,
        _: Request<pb::ListFaultTargetsRequest>,
    ) -> Reply<pb::FaultTargets> {
        self.catch_up().await?;
        Ok(Response::new(faults::list_targets(self.cluster()?, self.storage.paths()).await))
    }

    async fn begin_fault(&self, request: Request<pb::BeginFaultRequest>) -> Reply<pb::Done> {
        // Recorded first, because the fault may kill this node.
        let action = AdminAction::on_node("begin fault", request.get_ref().node, &[]);
        let fault = request.get_ref().fault().as_str_name().to_lowercase();
        self.auditor().await.record_started(action.change(fault));
        faults::inject(self.cluster()?, request.get_ref()).await?;
        Ok(Response::new(pb::Done {}))
    }

    async fn start_canary(
        &self,
        request: Request<pb::StartCanaryRequest>,
    ) -> Reply<pb::DrillStepReply> {
        Ok(Response::new(drill::start_canary(self.joined()?, request.into_inner()).await))
    }

    async fn test_client_port(
        &self,
        request: Request<pb::TestClientPortRequest>,
    ) -> Reply<pb::DrillStepReply> {
        Ok(Response::new(drill::test_client_port(self.joined()?, request.into_inner()).await))
    }

    async fn examine_peers(&self, _: Request<pb::ExaminePeersRequest>) -> Reply<pb::Findings> {
        let JoinedNode { node, path_limits, .. } = self.joined()?;
        Ok(Response::new(doctor::examine_peers(node, path_limits).await))
    }

    async fn show_examination(
        &self,
        request: Request<pb::ExamineVolumeRequest>,
    ) -> Reply<pb::ExaminationProgress> {
        let activity =
            self.joined()?.node.coherence_status.activity(VolumeId(request.get_ref().volume));
        Ok(Response::new(pb::ExaminationProgress { activity: activity.unwrap_or_default() }))
    }

    async fn examine_volume(
        &self,
        request: Request<pb::ExamineVolumeRequest>,
    ) -> Reply<pb::Findings> {
        let volume = VolumeId(request.get_ref().volume);
        let node = &self.joined()?.node;
        let action = AdminAction::new("examine volume", volume.0.to_string());
        self.audited(action, doctor::examine_volume(node, volume)).await.map(Response::new)
    }
}
