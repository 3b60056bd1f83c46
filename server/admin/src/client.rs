//! Client of a node's admin service, for the commands of `holdfast`.

mod jobs;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use holdfast_host::data_directory::DataDirectory;
use tokio::net::UnixStream;
use tonic::transport::Endpoint;
use tonic::{Code, Status};

use super::pb::admin_client::AdminClient as Stub;
use super::socket::{AdminSocket, MESSAGE_BYTES_MAX};
use super::watched_channel::WatchedChannel;
use super::{passwords, pb};

/// Longer than the node itself waits for a quorum.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a node did not do what was requested.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// No node listens on the socket of the data directory.
    #[error("{}: no node answers here ({reason}). Start it with `systemctl start holdfast` or `holdfast serve`", data_directory.display())]
    NodeUnreachable { data_directory: PathBuf, reason: String },
    /// Only the node's own user and root may connect.
    #[error("{}: this is the data directory of {owner}: only that user and root may ask its node", data_directory.display())]
    PermissionDenied { data_directory: PathBuf, owner: String },
    /// The node has refused the request.
    #[error("{0}")]
    Refused(String),
    /// The cluster has not replied; the change may still be carried out.
    #[error("{0}")]
    OutcomeUnknown(String),
}

type AdminResult<T> = Result<T, AdminError>;

impl From<Status> for AdminError {
    fn from(status: Status) -> AdminError {
        match status.code() {
            Code::Unimplemented => {
                AdminError::Refused("this node's program is too old for that: update it".to_owned())
            }
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown => {
                AdminError::OutcomeUnknown(status.message().to_owned())
            }
            _ => AdminError::Refused(status.message().to_owned()),
        }
    }
}

/// A connection to one node's admin service.
#[derive(Debug)]
pub struct AdminClient {
    stub: Stub<WatchedChannel>,
    /// Since when the last reply may be outdated, if the node had no quorum.
    stale_since: Option<Duration>,
    stale_reply_handler: fn(Duration),
    _socket: AdminSocket,
}

impl AdminClient {
    /// Connects to the node of a data directory.
    pub async fn connect(data_directory: &DataDirectory) -> AdminResult<AdminClient> {
        Self::connect_with_timeout(data_directory, REPLY_TIMEOUT).await
    }

    /// Like [`AdminClient::connect`], with a custom timeout for replies.
    pub async fn connect_with_timeout(
        data_directory: &DataDirectory,
        reply_timeout: Duration,
    ) -> AdminResult<AdminClient> {
        let unreachable = |reason: String| AdminError::NodeUnreachable {
            data_directory: data_directory.path().to_owned(),
            reason,
        };
        let socket = AdminSocket::locate(data_directory)
            .map_err(|error| connection_error(data_directory, &error))?;
        let node_pid = match listener_pid(&socket).await {
            Ok(pid) => pid,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(unreachable("there is no admin socket".to_owned()));
            }
            Err(error) => return Err(connection_error(data_directory, &error)),
        };
        let path = socket
            .path()
            .to_str()
            .ok_or_else(|| unreachable("the path is not UTF-8".to_owned()))?;
        let channel = Endpoint::from_shared(format!("unix://{path}"))
            .map_err(|error| unreachable(error.to_string()))?
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(reply_timeout)
            .connect()
            .await
            .map_err(|error| connection_error(data_directory, &error))?;
        let stub = Stub::new(WatchedChannel { channel, node_pid })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        Ok(AdminClient { stub, stale_since: None, stale_reply_handler: |_| {}, _socket: socket })
    }

    /// Sets a function to call when the node replies without a quorum. Its argument is the time since
    /// which the reply may be outdated, since the Unix epoch.
    pub fn on_stale_reply(self, handler: fn(Duration)) -> AdminClient {
        AdminClient { stale_reply_handler: handler, ..self }
    }

    /// Reads the node's view of its cluster.
    pub async fn status(&mut self) -> AdminResult<pb::StatusReply> {
        Ok(self.stub.status(pb::StatusRequest {}).await?.into_inner())
    }

    pub async fn report_maintenance(&mut self, report: pb::MaintenanceReport) -> AdminResult<()> {
        self.stub.report_maintenance(report).await?;
        Ok(())
    }

    /// Adds a user, or changes one's password.
    pub async fn put_user(
        &mut self,
        put: pb::Put,
        name: &str,
        password: &str,
        sids: Option<pb::Sids>,
    ) -> AdminResult<()> {
        let request =
            pb::PutUserRequest { sids, ..passwords::put_user_request(put, name, password) };
        self.stub.put_user(request).await?;
        Ok(())
    }

    /// Changes a user's SIDs, and whether the user may log on. None keeps the old value.
    pub async fn change_user(
        &mut self,
        name: &str,
        sids: Option<pb::Sids>,
        disabled: Option<bool>,
    ) -> AdminResult<()> {
        let put = pb::Put::Change.into();
        let name = name.to_owned();
        let nt_hash = Vec::new();
        let kerberos_keys = Vec::new();
        let request = pb::PutUserRequest { put, name, nt_hash, sids, disabled, kerberos_keys };
        self.stub.put_user(request).await?;
        Ok(())
    }

    /// Creates many users atomically.
    pub async fn import_users(
        &mut self,
        users: Vec<pb::ImportedUser>,
        replace: bool,
    ) -> AdminResult<()> {
        self.stub.import_users(pb::ImportUsersRequest { users, replace }).await?;
        Ok(())
    }

    /// Adds a group of users.
    pub async fn add_group(&mut self, name: &str) -> AdminResult<()> {
        self.stub.add_group(pb::GroupRequest { name: name.to_owned() }).await?;
        Ok(())
    }

    /// Removes a group. Its users stay.
    pub async fn remove_group(&mut self, name: &str) -> AdminResult<()> {
        self.stub.remove_group(pb::GroupRequest { name: name.to_owned() }).await?;
        Ok(())
    }

    /// Every group, by name.
    pub async fn groups(&mut self) -> AdminResult<Vec<pb::Group>> {
        Ok(self.stub.list_groups(pb::ListGroupsRequest {}).await?.into_inner().groups)
    }

    /// Adds users to a group, and removes users from it.
    pub async fn change_group(&mut self, change: pb::ChangeGroupRequest) -> AdminResult<()> {
        self.stub.change_group(change).await?;
        Ok(())
    }

    /// Removes a user.
    pub async fn remove_user(&mut self, name: &str) -> AdminResult<()> {
        self.stub.remove_user(pb::RemoveUserRequest { name: name.to_owned() }).await?;
        Ok(())
    }

    /// Every user, by name.
    pub async fn users(&mut self) -> AdminResult<Vec<pb::User>> {
        let list = self.stub.list_users(pb::ListUsersRequest::default()).await?.into_inner();
        self.record_staleness(list.as_of_micros);
        Ok(list.users)
    }

    /// Adds a share, or changes one.
    pub async fn put_share(&mut self, put: pb::Put, share: pb::Share) -> AdminResult<()> {
        let request =
            pb::PutShareRequest { put: put.into(), share: Some(share), ..Default::default() };
        self.request_share(request).await.map(drop)
    }

    pub async fn request_share(
        &mut self,
        request: pb::PutShareRequest,
    ) -> AdminResult<pb::PutShareReply> {
        Ok(self.stub.put_share(request).await?.into_inner())
    }

    /// The overlaps of `share`, or of all shares, in words.
    pub async fn overlaps(&mut self, share: Option<&str>) -> AdminResult<Vec<String>> {
        let request = pb::ShareAccessRequest {
            share: share.unwrap_or_default().to_owned(),
            entries_only: true,
        };
        Ok(self.stub.list_overlaps(request).await?.into_inner().descriptions)
    }

    /// Removes a share.
    pub async fn remove_share(&mut self, name: &str) -> AdminResult<()> {
        self.stub.remove_share(pb::RemoveShareRequest { name: name.to_owned() }).await?;
        Ok(())
    }

    /// Every share, by name.
    pub async fn shares(&mut self) -> AdminResult<Vec<pb::Share>> {
        let list = self.stub.list_shares(pb::ListSharesRequest {}).await?.into_inner();
        self.record_staleness(list.as_of_micros);
        Ok(list.shares)
    }

    /// Changes who may use a share.
    pub async fn change_share_access(
        &mut self,
        change: pb::ChangeShareAccessRequest,
    ) -> AdminResult<()> {
        self.stub.change_share_access(change).await?;
        Ok(())
    }

    /// Who may use a share.
    pub async fn share_access(&mut self, share: &str) -> AdminResult<pb::ShareAccessReply> {
        let request = pb::ShareAccessRequest { share: share.to_owned(), entries_only: false };
        Ok(self.stub.share_access(request).await?.into_inner())
    }

    /// Sets what is written to the audit logs.
    pub async fn set_audit(&mut self, share: &str, kinds: Vec<String>) -> AdminResult<()> {
        self.stub.set_audit(pb::SetAuditRequest { share: share.to_owned(), kinds }).await?;
        Ok(())
    }

    /// What is written to the audit logs.
    pub async fn audit_settings(&mut self) -> AdminResult<Vec<pb::AuditSetting>> {
        Ok(self.stub.list_audit(pb::ListAuditRequest {}).await?.into_inner().settings)
    }

    /// Which rules decide what a user may do with a file.
    pub async fn explain_access(&mut self, user: &str, path: &str) -> AdminResult<pb::WhyReply> {
        let request = pb::WhyRequest { user: user.to_owned(), path: path.to_owned() };
        Ok(self.stub.why(request).await?.into_inner())
    }

    /// What removing a share would do, as sentences.
    pub async fn preview_share_removal(&mut self, name: &str) -> AdminResult<Vec<String>> {
        let request = pb::RemoveShareRequest { name: name.to_owned() };
        match self.stub.preview_share_removal(request).await {
            // A node of release 0.5.0 still removes shares.
            Err(status) if status.code() == Code::Unimplemented => {
                Ok(vec!["Its entries and settings are dropped. This node's program is too old to list them.".to_owned()])
            }
            reply => Ok(reply?.into_inner().consequences),
        }
    }

    /// Returns the consequences, as sentences.
    pub async fn rename_share(
        &mut self,
        request: pb::RenameShareRequest,
    ) -> AdminResult<Vec<String>> {
        Ok(self.stub.rename_share(request).await?.into_inner().consequences)
    }

    /// Sets which new sessions are encrypted, and whether clients that cannot encrypt are still accepted.
    pub async fn set_encryption(&mut self, rule: pb::SetEncryptionRequest) -> AdminResult<()> {
        self.stub.set_encryption(rule).await?;
        Ok(())
    }

    /// Writes a new volume id file, which assigns the volume to the node's cluster.
    pub async fn adopt_volume(&mut self, volume: u64) -> AdminResult<()> {
        self.stub.adopt_volume(pb::AdoptVolumeRequest { volume }).await?;
        Ok(())
    }

    /// Makes the cluster a member of the keytab's realm, or adds newer keys.
    pub async fn put_keytab(&mut self, request: pb::PutKeytabRequest) -> AdminResult<()> {
        self.stub.put_keytab(request).await?;
        Ok(())
    }

    /// Changes who may log on with NTLM, and who administers the cluster.
    pub async fn set_domain_rules(&mut self, rules: pb::SetDomainRulesRequest) -> AdminResult<()> {
        self.stub.set_domain_rules(rules).await?;
        Ok(())
    }

    /// Requests a new password for the cluster's account. The domain status shows the progress.
    pub async fn change_machine_password(&mut self, take_over_account: bool) -> AdminResult<()> {
        let request = pb::ChangeMachinePasswordRequest { take_over_account };
        self.stub.change_machine_password(request).await?;
        Ok(())
    }

    /// Ends the cluster's membership in its domain.
    pub async fn leave_domain(&mut self) -> AdminResult<()> {
        self.stub.leave_domain(pb::LeaveDomainRequest {}).await?;
        Ok(())
    }

    /// The cluster's domain membership, as seen by this node.
    pub async fn domain_status(&mut self) -> AdminResult<pb::DomainStatus> {
        Ok(self.stub.show_domain(pb::ShowDomainRequest {}).await?.into_inner())
    }

    /// The volumes that one host mounts at a time.
    pub async fn moving_volumes(&mut self) -> AdminResult<Vec<pb::MovingVolume>> {
        Ok(self.stub.list_volumes(pb::ListVolumesRequest {}).await?.into_inner().volumes)
    }

    /// Changes the ownership of a volume, unless it was granted again since it was listed.
    pub async fn change_volume(
        &mut self,
        listed: &pb::MovingVolume,
        action: pb::change_volume_request::Action,
        node: u64,
    ) -> AdminResult<()> {
        let pb::MovingVolume { volume, epoch, .. } = *listed;
        let request = pb::ChangeVolumeRequest { volume, epoch, action: action.into(), node };
        self.stub.change_volume(request).await?;
        Ok(())
    }

    /// Adds a floating address.
    pub async fn add_address(&mut self, request: pb::AddressRequest) -> AdminResult<()> {
        self.stub.add_address(request).await?;
        Ok(())
    }

    /// Removes a floating address.
    pub async fn remove_address(&mut self, address: &str) -> AdminResult<()> {
        let request = pb::AddressRequest { address: address.to_owned(), ..Default::default() };
        self.stub.remove_address(request).await?;
        Ok(())
    }

    /// Moves a floating address to a node.
    pub async fn move_address(&mut self, address: &str, node: u64) -> AdminResult<()> {
        let request = pb::MoveAddressRequest { address: address.to_owned(), node };
        self.stub.move_address(request).await?;
        Ok(())
    }

    /// Spreads the floating addresses evenly over the nodes.
    pub async fn spread_addresses(&mut self) -> AdminResult<()> {
        self.stub.spread_addresses(pb::SpreadAddressesRequest {}).await?;
        Ok(())
    }

    /// Every floating address, in order.
    pub async fn addresses(&mut self) -> AdminResult<Vec<pb::Address>> {
        let list = self.stub.list_addresses(pb::ListAddressesRequest {}).await?.into_inner();
        self.record_staleness(list.as_of_micros);
        Ok(list.addresses)
    }

    /// Every open at or below a path, and of a user, by number. An empty argument selects all.
    pub async fn files(&mut self, below: &str, user: &str) -> AdminResult<Vec<pb::OpenFile>> {
        let mut files: Vec<pb::OpenFile> = Vec::new();
        loop {
            let after = files.last().map_or(0, |file| file.id);
            let below = below.to_owned();
            let user = user.to_owned();
            let request = pb::ListFilesRequest { below, user, after };
            let page = self.stub.list_files(request).await?.into_inner();
            self.record_staleness(page.as_of_micros);
            files.extend(page.files);
            if !page.more {
                return Ok(files);
            }
        }
    }

    /// Every session, and the first few hundred open files. Without a quorum, both may be outdated.
    pub async fn sessions_and_files(
        &mut self,
    ) -> AdminResult<(Vec<pb::Session>, Vec<pb::OpenFile>)> {
        let sessions = self.stub.list_sessions(pb::ListSessionsRequest {}).await?.into_inner();
        let files = self.stub.list_files(pb::ListFilesRequest::default()).await?.into_inner();
        Ok((sessions.sessions, files.files))
    }

    /// Who uses the files at a path, and who waits for them.
    pub async fn explain_file(&mut self, path: &str) -> AdminResult<Vec<pb::FileUse>> {
        let request = pb::ExplainFileRequest { path: path.to_owned() };
        let reply = self.stub.explain_file(request).await?.into_inner();
        self.record_staleness(reply.as_of_micros);
        Ok(reply.files)
    }

    /// Every session, by id.
    pub async fn sessions(&mut self) -> AdminResult<Vec<pb::Session>> {
        let list = self.stub.list_sessions(pb::ListSessionsRequest {}).await?.into_inner();
        self.record_staleness(list.as_of_micros);
        Ok(list.sessions)
    }

    /// Asks the client of a session to use another node.
    pub async fn move_session(&mut self, id: u64, to: u64) -> AdminResult<()> {
        self.stub.move_session(pb::MoveSessionRequest { id, to }).await?;
        Ok(())
    }

    /// Ends a session, and closes its files.
    pub async fn close_session(&mut self, id: u64) -> AdminResult<()> {
        self.stub.close_session(pb::CloseSessionRequest { id }).await?;
        Ok(())
    }

    /// Reads the settings of the cluster, as the content of a file.
    pub async fn export_settings(&mut self) -> AdminResult<String> {
        let reply = self.stub.export_settings(pb::ExportSettingsRequest {}).await?.into_inner();
        self.record_staleness(reply.as_of_micros);
        Ok(reply.text)
    }

    /// Compares a settings file with the cluster, and applies the changes if `carry_out` is set.
    pub async fn import_settings(
        &mut self,
        request: pb::ImportSettingsRequest,
    ) -> AdminResult<Vec<pb::ImportStep>> {
        let request = pb::ImportSettingsRequest { list_problems: true, ..request };
        let reply = self.stub.import_settings(request).await?.into_inner();
        steps_or_problems(reply)
    }

    /// Compares a settings file with the cluster, and carries out the steps that the request confirms.
    pub async fn apply_settings(
        &mut self,
        request: pb::ApplySettingsRequest,
    ) -> AdminResult<Vec<pb::ImportStep>> {
        steps_or_problems(self.stub.apply_settings(request).await?.into_inner())
    }

    /// The settings as a file for version control.
    pub async fn export_settings_without_secrets(&mut self) -> AdminResult<String> {
        let reply = self
            .stub
            .export_settings_without_secrets(pb::ExportSettingsRequest {})
            .await?
            .into_inner();
        self.record_staleness(reply.as_of_micros);
        Ok(reply.text)
    }

    pub async fn await_limits(&mut self, shares: Vec<String>) -> AdminResult<pb::AwaitLimitsReply> {
        Ok(self.stub.await_limits(pb::AwaitLimitsRequest { shares }).await?.into_inner())
    }

    /// Waits a few seconds. True if this host has to make a pass over the quotas of the volume.
    pub async fn await_limit_pass(&mut self, volume: u64) -> AdminResult<bool> {
        Ok(self.stub.await_limit_pass(pb::LimitVolume { volume }).await?.into_inner().is_due)
    }

    pub async fn limit_orders(&mut self, volume: u64) -> AdminResult<pb::LimitOrders> {
        Ok(self.stub.get_limit_orders(pb::LimitVolume { volume }).await?.into_inner())
    }

    pub async fn report_limit_pass(&mut self, pass: pb::LimitPass) -> AdminResult<()> {
        self.stub.report_limit_pass(pass).await?;
        Ok(())
    }

    /// The access control list of `SHARE/PATH`, after an optional change.
    pub async fn edit_acl(
        &mut self,
        path: String,
        change: Option<pb::AclChange>,
    ) -> AdminResult<pb::FileAcl> {
        Ok(self.stub.edit_acl(pb::EditAclRequest { path, change }).await?.into_inner())
    }

    /// Lets the next entries of a directory inherit its access control list.
    pub async fn propagate_acl(
        &mut self,
        request: pb::PropagateAclRequest,
    ) -> AdminResult<pb::PropagateAclReply> {
        Ok(self.stub.propagate_acl(request).await?.into_inner())
    }

    /// Like [`AdminClient::propagate_acl`], but replaces only inherited entries.
    pub async fn pass_on_acl(
        &mut self,
        request: pb::PropagateAclRequest,
    ) -> AdminResult<pb::PropagateAclReply> {
        Ok(self.stub.pass_on_acl(request).await?.into_inner())
    }

    /// Warnings of directories that become the homes of these users, and belong to other accounts.
    pub async fn find_old_homes(&mut self, users: Vec<String>) -> AdminResult<Vec<String>> {
        match self
            .stub
            .find_old_homes(pb::FindOldHomesRequest { users, share: String::new() })
            .await
        {
            // A node of release 0.5.0 does not look.
            Err(status) if status.code() == Code::Unimplemented => Ok(Vec::new()),
            reply => Ok(reply?.into_inner().warnings),
        }
    }

    /// Returns the secret of the new token.
    pub async fn add_console_token(&mut self, token: pb::ConsoleToken) -> AdminResult<String> {
        Ok(self.stub.add_console_token(token).await?.into_inner().secret)
    }

    /// The tokens for the console, without their secrets.
    pub async fn list_console_tokens(&mut self) -> AdminResult<Vec<pb::ConsoleToken>> {
        Ok(self
            .stub
            .list_console_tokens(pb::ListConsoleTokensRequest {})
            .await?
            .into_inner()
            .tokens)
    }

    /// Revokes a token on all nodes.
    pub async fn remove_console_token(&mut self, name: String) -> AdminResult<()> {
        self.stub.remove_console_token(pb::ConsoleToken { name, ..Default::default() }).await?;
        Ok(())
    }

    pub async fn change_privileges(
        &mut self,
        request: pb::ChangePrivilegesRequest,
    ) -> AdminResult<()> {
        self.stub.change_privileges(request).await?;
        Ok(())
    }

    pub async fn list_privileges(&mut self) -> AdminResult<Vec<pb::PrivilegeGrant>> {
        Ok(self.stub.list_privileges(pb::ListPrivilegesRequest {}).await?.into_inner().grants)
    }

    /// Returns the name of the snapshot that was created, if any.
    pub async fn change_snapshots(
        &mut self,
        request: pb::ChangeSnapshotsRequest,
    ) -> AdminResult<String> {
        Ok(self.stub.change_snapshots(request).await?.into_inner().name)
    }

    pub async fn list_snapshots(&mut self) -> AdminResult<pb::SnapshotList> {
        Ok(self.stub.list_snapshots(pb::ListSnapshotsRequest {}).await?.into_inner())
    }

    /// Records a reply's staleness, and calls the handler for the first of consecutive stale
    /// replies.
    fn record_staleness(&mut self, as_of_micros: u64) {
        let as_of = (as_of_micros != 0).then(|| Duration::from_micros(as_of_micros));
        if self.stale_since.is_none()
            && let Some(as_of) = as_of
        {
            (self.stale_reply_handler)(as_of);
        }
        self.stale_since = as_of;
    }

    /// Closes an open, whichever node serves it.
    pub async fn close_file(&mut self, id: u64) -> AdminResult<()> {
        self.stub.close_file(pb::CloseFileRequest { id }).await?;
        Ok(())
    }

    /// Fails if clients have files open at or beneath a path of a volume.
    pub async fn check_restore(&mut self, request: pb::CheckRestoreRequest) -> AdminResult<()> {
        self.stub.check_restore(request).await?;
        Ok(())
    }

    /// Puts the staged files of a restore in place.
    pub async fn commit_restore(&mut self, request: pb::CommitRestoreRequest) -> AdminResult<()> {
        self.stub.commit_restore(request).await?;
        Ok(())
    }

    /// Asks the leader to suspect a node. The request expires, so the caller must repeat it.
    pub async fn fence_node(
        &mut self,
        request: pb::FenceNodeRequest,
    ) -> AdminResult<pb::FenceNodeReply> {
        Ok(self.stub.fence_node(request).await?.into_inner())
    }

    /// Takes a node out of service, or continues to do so.
    pub async fn drain_node(
        &mut self,
        request: pb::DrainNodeRequest,
    ) -> AdminResult<pb::DrainNodeReply> {
        Ok(self.stub.drain_node(request).await?.into_inner())
    }

    /// Asks the leader to take the next step of a membership change.
    pub async fn change_members(
        &mut self,
        request: pb::ChangeMembersRequest,
    ) -> AdminResult<pb::ChangeMembersReply> {
        Ok(self.stub.change_members(request).await?.into_inner())
    }

    /// Puts a node back into service.
    pub async fn resume_node(&mut self, node: u64) -> AdminResult<pb::ResumeNodeReply> {
        Ok(self.stub.resume_node(pb::ResumeNodeRequest { node }).await?.into_inner())
    }

    /// Which nodes allow faults.
    pub async fn fault_targets(&mut self) -> AdminResult<pb::FaultTargets> {
        let request = pb::ListFaultTargetsRequest {};
        Ok(self.stub.list_fault_targets(request).await?.into_inner())
    }

    /// Injects a fault into a node.
    pub async fn inject_fault(&mut self, request: pb::BeginFaultRequest) -> AdminResult<()> {
        self.stub.begin_fault(request).await?;
        Ok(())
    }

    /// Has a node keep writing to the directory of a drill's share until it is fenced.
    pub async fn start_canary(
        &mut self,
        request: pb::StartCanaryRequest,
    ) -> AdminResult<pb::DrillStepReply> {
        Ok(self.stub.start_canary(request).await?.into_inner())
    }

    /// Has another member connect to an address for clients.
    pub async fn test_client_port(
        &mut self,
        request: pb::TestClientPortRequest,
    ) -> AdminResult<pb::DrillStepReply> {
        Ok(self.stub.test_client_port(request).await?.into_inner())
    }

    /// Has the node measure its connections to its peers.
    pub async fn examine_peers(&mut self) -> AdminResult<Vec<pb::Finding>> {
        let request = pb::ExaminePeersRequest {};
        Ok(self.stub.examine_peers(request).await?.into_inner().findings)
    }

    /// Runs the coherence test of a volume on all live nodes.
    pub async fn examine_volume(&mut self, volume: u64) -> AdminResult<Vec<pb::Finding>> {
        let request = pb::ExamineVolumeRequest { volume };
        Ok(self.stub.examine_volume(request).await?.into_inner().findings)
    }

    /// What the node's examination of a volume is doing. Empty if none runs.
    ///
    /// # Errors
    /// The node does not answer.
    pub async fn examination_activity(&mut self, volume: u64) -> AdminResult<String> {
        let request = pb::ExamineVolumeRequest { volume };
        Ok(self.stub.show_examination(request).await?.into_inner().activity)
    }
}

/// Classifies a failed connection by its root cause, the error of the operating system.
fn connection_error(
    data_directory: &DataDirectory,
    error: &(dyn std::error::Error + 'static),
) -> AdminError {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    let path = data_directory.path().to_owned();
    match cause.downcast_ref::<io::Error>().map(io::Error::kind) {
        Some(io::ErrorKind::PermissionDenied) => {
            AdminError::PermissionDenied { data_directory: path, owner: data_directory.owner() }
        }
        _ => AdminError::NodeUnreachable { data_directory: path, reason: cause.to_string() },
    }
}

/// The process that listens on the socket. The kernel reports 0 for one that is not visible in this PID namespace.
async fn listener_pid(socket: &AdminSocket) -> io::Result<Option<u32>> {
    let credentials = UnixStream::connect(socket.path()).await?.peer_cred()?;
    Ok(credentials.pid().filter(|pid| *pid > 0).map(i32::unsigned_abs))
}

fn steps_or_problems(reply: pb::ImportSettingsReply) -> AdminResult<Vec<pb::ImportStep>> {
    match &reply.problems[..] {
        [] => Ok(reply.steps),
        [problem] => Err(AdminError::Refused(problem.clone())),
        problems => {
            Err(AdminError::Refused(format!("nothing was changed:\n  {}", problems.join("\n  "))))
        }
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn a_refused_user_learns_who_may_connect() {
        let scratch = TempDir::new().unwrap();
        let directory = DataDirectory::at(scratch.path());
        let message =
            |kind: io::ErrorKind| connection_error(&directory, &io::Error::from(kind)).to_string();
        let denied = message(io::ErrorKind::PermissionDenied);
        let own = rustix::process::geteuid().as_raw();
        assert!(denied.contains(&format!("of user id {own}: only that user and root")), "{denied}");
        assert!(message(io::ErrorKind::ConnectionRefused).contains("no node answers here"));
    }
}
