//! Remote VSS ([MS-FSRVP] 3.1.4). Sets are replicated, so a client may make each call on another node.

use std::time::Duration;

use holdfast_cluster::command::ShadowCopyStep;
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::{
    ClusterState, ShadowCopy, ShadowCopySet, ShadowCopyStatus, ShareRecord,
};
use holdfast_host::audit::AuditKind;
use holdfast_node::snapshots::{self, SnapshotFailure, shadow_copies};
use holdfast_proto::rpc::fsrvp::{FsrvpStatus, MAPPING_LEVEL, Request, Response};
use holdfast_proto::rpc::pdu::{AuthLevel, FaultStatus};
use holdfast_proto::types::{FoldedName, Guid, Privileges};
use holdfast_vfs::{SnapshotAccess, SnapshotError, VolumePath};
use tracing::warn;

use super::call::{CallResult, PipeCall};

const AUDIT_EVENT: &str = "shadow copy";
/// The longest name of a share to which clients can connect ([MS-FSCC] 2.1.6).
const SHARE_NAME_MAX: usize = 80;

type MethodResult<T = Response> = Result<T, FsrvpStatus>;

pub(super) async fn handle_call(call: &PipeCall<'_>) -> CallResult {
    let request = Request::decode(call.opnum, call.stub)
        .map_err(|_| FaultStatus::BAD_STUB_DATA)?
        .ok_or(FaultStatus::OP_RANGE_ERROR)?;
    if let Err(reason) = authorize(call) {
        call.audit(AuditKind::Refusals, AUDIT_EVENT, "", reason);
        return Ok(request.encode_failure(FsrvpStatus::ACCESS_DENIED));
    }
    let result = match call.node.cluster.read_index().await {
        Ok(()) => VssAgent { call, state: &call.node.cluster.state() }.execute(&request).await,
        Err(_) => Err(FsrvpStatus::WAIT_FAILED),
    };
    call.audit(AuditKind::Administration, AUDIT_EVENT, "", &format!("{request:?}: {result:?}"));
    Ok(result.map_or_else(|status| request.encode_failure(status), |response| response.encode()))
}

/// The specification demands packet integrity of the bind. The signature of the SMB request protects the same bytes, and
/// Samba's clients rely on it.
fn authorize(call: &PipeCall<'_>) -> Result<(), &'static str> {
    if !call.caller().has_privilege(Privileges::BACKUP_OPERATOR) {
        return Err("the user is neither an administrator nor a backup operator");
    }
    let is_protected =
        matches!(call.auth_level, AuthLevel::PACKET_INTEGRITY | AuthLevel::PACKET_PRIVACY)
            || call.request.info.signed
            || call.request.info.encrypted;
    is_protected.then_some(()).ok_or("the call is not signed")
}

/// One call, with a state that has everything that was acknowledged before it.
struct VssAgent<'a> {
    call: &'a PipeCall<'a>,
    state: &'a ClusterState,
}

impl VssAgent<'_> {
    async fn execute(&self, request: &Request) -> MethodResult {
        match request {
            Request::GetSupportedVersion => Ok(Response::Versions),
            Request::SetContext(context) if !context.is_valid() => {
                Err(FsrvpStatus::UNSUPPORTED_CONTEXT)
            }
            Request::SetContext(context) => self.set_context(context.is_writable()).await,
            Request::StartSet { client_set } if client_set.is_zero() => {
                Err(FsrvpStatus::INVALID_ARGUMENT)
            }
            Request::StartSet { .. } => self.start_set().await,
            Request::AddToSet { set, share, .. } => self.add(*set, share).await,
            Request::PrepareSet { set, .. } => {
                self.change(self.set(*set)?.id, ShadowCopyStep::Prepare).await
            }
            Request::CommitSet { set, timeout_millis } => {
                self.commit(self.set(*set)?, Duration::from_millis((*timeout_millis).into())).await
            }
            Request::ExposeSet { set, .. } => {
                self.change(self.set(*set)?.id, ShadowCopyStep::Expose).await
            }
            Request::CompleteRecovery { set } => {
                respond(shadow_copies::complete_recovery(self.call.node, self.set(*set)?).await)
            }
            // Windows refuses this too: a finished set is deleted copy by copy.
            Request::AbortSet { set } if self.set(*set)?.status == ShadowCopyStatus::Recovered => {
                Err(FsrvpStatus::BAD_STATE)
            }
            Request::AbortSet { set } => {
                respond(shadow_copies::delete(self.call.node, *set, ShadowCopyStep::Abort).await)
            }
            Request::IsPathSupported { share } => {
                self.check_support(self.share(share)?, SnapshotAccess::ReadOnly).await?;
                // Every node can take the copy, so the client goes on with the name that it uses.
                Ok(Response::Supported { owner_machine: split_unc(share)?.0.to_owned() })
            }
            Request::IsPathShadowCopied { share } => {
                let share = self.share(share)?.id;
                let mut copies = self.state.snapshots().sets.iter().flat_map(|set| &set.copies);
                Ok(Response::ShadowCopied(
                    copies.any(|copy| copy.share == share && copy.snapshot.is_some()),
                ))
            }
            Request::GetShareMapping { copy, set, share, level: MAPPING_LEVEL } => {
                self.mapping(self.set(*set)?, *copy, share).await
            }
            Request::GetShareMapping { .. } => Err(FsrvpStatus::INVALID_ARGUMENT),
            Request::DeleteShareMapping { set, copy, share } => {
                self.delete_mapping(*set, *copy, share).await
            }
        }
    }

    async fn set_context(&self, writable: bool) -> MethodResult {
        let client = self.client();
        let client_guid = self.client_guid();
        self.change(Guid::ZERO, ShadowCopyStep::SetContext { client, client_guid, writable }).await
    }

    async fn start_set(&self) -> MethodResult {
        let set = self.new_id();
        let client = self.client();
        let client_guid = self.client_guid();
        self.change(set, ShadowCopyStep::Start { client, client_guid }).await?;
        Ok(Response::Id(set))
    }

    async fn add(&self, set: Guid, unc_name: &str) -> MethodResult {
        let share = self.share(unc_name)?;
        self.check_support(share, shadow_copies::access_of(self.set(set)?)).await?;
        let copy = self.new_id();
        let created = snapshots::now(self.call.node);
        self.change(
            set,
            ShadowCopyStep::Add { copy, share: share.id, unc_name: unc_name.to_owned(), created },
        )
        .await?;
        Ok(Response::Id(copy))
    }

    /// Snapshots that are late are not committed: the client has let its applications write again.
    async fn commit(&self, set: &ShadowCopySet, timeout: Duration) -> MethodResult {
        if set.status != ShadowCopyStatus::Added {
            return Err(FsrvpStatus::BAD_STATE);
        }
        let taken =
            tokio::time::timeout(timeout, shadow_copies::take_snapshots(self.call.node, set)).await;
        let snapshots = taken.map_err(|_| FsrvpStatus::COMMIT_TIMEOUT)?.map_err(status_of)?;
        self.change(set.id, ShadowCopyStep::Commit { snapshots }).await
    }

    async fn mapping(&self, set: &ShadowCopySet, copy: Guid, unc_name: &str) -> MethodResult {
        let copy = exposed_copy(set, copy, unc_name, FsrvpStatus::INVALID_ARGUMENT)?;
        let share = self.state.snapshots().share_of(copy.id).and_then(|id| self.state.share(id));
        let exposed_share = share.ok_or(FsrvpStatus::OBJECT_NOT_FOUND)?.settings.name.clone();
        self.change(set.id, ShadowCopyStep::ExtendTimer).await?;
        Ok(Response::Mapping {
            set: set.id,
            copy: copy.id,
            share: copy.unc_name.clone(),
            exposed_share,
            created: copy.created,
        })
    }

    async fn delete_mapping(&self, set: Guid, copy: Guid, unc_name: &str) -> MethodResult {
        let record = match self.set(set) {
            Err(FsrvpStatus::SET_ID_MISMATCH) => return Err(FsrvpStatus::OBJECT_NOT_FOUND),
            record => record?,
        };
        exposed_copy(record, copy, unc_name, FsrvpStatus::OBJECT_NOT_FOUND)?;
        respond(
            shadow_copies::delete(self.call.node, set, ShadowCopyStep::DeleteCopy { copy }).await,
        )
    }

    /// The protocol cannot say why a share is not supported, so the reason is logged.
    async fn check_support(&self, share: &ShareRecord, access: SnapshotAccess) -> MethodResult<()> {
        let name = &share.settings.name;
        let reason = if self.state.snapshots().is_shadow_share(share.id) {
            "it is a shadow copy itself".to_owned()
        } else if ShadowCopy::exposed_name(name, Guid::ZERO).encode_utf16().count() > SHARE_NAME_MAX
        {
            "give it a name of at most 40 characters".to_owned()
        } else if let Err(failure) = self.check_storage(share, access).await {
            failure.to_string()
        } else {
            return Ok(());
        };
        warn!(share = name, reason, "a backup program cannot get a shadow copy of a share");
        Err(FsrvpStatus::NOT_SUPPORTED)
    }

    async fn check_storage(
        &self,
        share: &ShareRecord,
        access: SnapshotAccess,
    ) -> Result<(), SnapshotFailure> {
        let directory = VolumePath::parse(&share.settings.path).map_err(SnapshotError::from)?;
        Ok(snapshots::provider(self.call.node, share.settings.volume)?
            .check(&directory, access)
            .await?)
    }

    async fn change(&self, set: Guid, step: ShadowCopyStep) -> MethodResult {
        respond(shadow_copies::change(self.call.node, set, step).await)
    }

    fn set(&self, id: Guid) -> MethodResult<&ShadowCopySet> {
        if id.is_zero() {
            return Err(FsrvpStatus::INVALID_ARGUMENT);
        }
        self.state.snapshots().set(id).ok_or(FsrvpStatus::SET_ID_MISMATCH)
    }

    fn share(&self, unc_name: &str) -> MethodResult<&ShareRecord> {
        self.state.share_by_name(split_unc(unc_name)?.1).ok_or(FsrvpStatus::OBJECT_NOT_FOUND)
    }

    fn client(&self) -> String {
        self.call
            .request
            .connection
            .client_address()
            .map(|address| address.to_canonical().to_string())
            .unwrap_or_default()
    }

    /// None for SMB 2.0.2, whose clients all send zeros.
    fn client_guid(&self) -> Option<Guid> {
        Some(self.call.request.session.client_guid).filter(|guid| !guid.is_zero())
    }

    fn new_id(&self) -> Guid {
        let mut id = Guid::ZERO;
        self.call.node.random.fill(&mut id.0);
        id
    }
}

/// `other_share` is the status for a copy of another share than `unc_name`.
fn exposed_copy<'a>(
    set: &'a ShadowCopySet,
    id: Guid,
    unc_name: &str,
    other_share: FsrvpStatus,
) -> MethodResult<&'a ShadowCopy> {
    if set.status < ShadowCopyStatus::Exposed {
        return Err(FsrvpStatus::BAD_STATE);
    }
    let copy = set.copies.iter().find(|copy| copy.id == id).ok_or(FsrvpStatus::INVALID_ARGUMENT)?;
    let is_same_share =
        FoldedName::new(split_unc(unc_name)?.1) == FoldedName::new(split_unc(&copy.unc_name)?.1);
    is_same_share.then_some(copy).ok_or(other_share)
}

/// The server and the share of `\\server\share`, which may end with a backslash. The server is never contacted.
fn split_unc(name: &str) -> MethodResult<(&str, &str)> {
    let parts =
        name.strip_prefix(r"\\").and_then(|rest| rest.trim_end_matches('\\').split_once('\\'));
    parts.filter(|(server, _)| !server.is_empty()).ok_or(FsrvpStatus::INVALID_ARGUMENT)
}

fn respond(result: Result<(), SnapshotFailure>) -> MethodResult {
    result.map(|()| Response::Empty).map_err(status_of)
}

fn status_of(failure: SnapshotFailure) -> FsrvpStatus {
    match failure {
        SnapshotFailure::Refused(CommandRefusal::InvalidDeviceState) => FsrvpStatus::BAD_STATE,
        SnapshotFailure::Refused(CommandRefusal::InUse) => FsrvpStatus::SET_IN_PROGRESS,
        SnapshotFailure::Refused(CommandRefusal::NotFound) => FsrvpStatus::SET_ID_MISMATCH,
        SnapshotFailure::Refused(CommandRefusal::ObjectNameNotFound) => {
            FsrvpStatus::OBJECT_NOT_FOUND
        }
        SnapshotFailure::Refused(CommandRefusal::Exists) => FsrvpStatus::OBJECT_ALREADY_EXISTS,
        SnapshotFailure::Refused(CommandRefusal::InvalidParameter) => FsrvpStatus::INVALID_ARGUMENT,
        SnapshotFailure::Refused(CommandRefusal::InsufficientResources) => {
            warn!("too many shadow copies, snapshots or shares: see `holdfast snapshot list-sets`");
            FsrvpStatus::OUT_OF_MEMORY
        }
        error => {
            warn!(%error, "a step of a shadow copy has failed");
            FsrvpStatus::WAIT_FAILED
        }
    }
}
