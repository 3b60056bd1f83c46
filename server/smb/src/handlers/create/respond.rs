//! The response to a CREATE ([MS-SMB2] 2.2.14).

use holdfast_cluster::command::OpenDurability;
use holdfast_cluster::outcome::{LeaseGrant, OpenGrant};
use holdfast_node::gate::IoKind;
use holdfast_node::opens::file_access::{self, FileAccessError};
use holdfast_node::request::{AssignedId, HandlerResponse, RequestContext};
use holdfast_node::session::{LocalOpen, security_descriptor};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::{
    CreateResponse, CreateResponseContexts, DurableHandleFlags, DurableHandleResponse,
    DurableHandleResponseV2, LeaseContext, LeaseFlags, LeaseV2, MaximalAccessResponse, OnDiskId,
    QueryMaximalAccess,
};
use holdfast_proto::types::{AccessMask, FileId, LeaseState, OplockLevel};
use holdfast_vfs::{FileKind, FileStat, VfsError};

use super::plan::{DurableContextVersion, ResponseOptions};
use super::rights::EffectiveRights;
use super::{apple, links};
use crate::handlers::name_policy;
use crate::handlers::query_info::serial_number;

/// Data about the file for the response.
pub(super) struct ResponseMetadata {
    stat: FileStat,
    /// Serial number of the volume.
    serial_number: u32,
    max_access: Option<MaximalAccessResponse>,
}

/// Builds the response that gives the open to the client.
pub(super) fn build_response(
    local: &LocalOpen,
    grant: &OpenGrant,
    response_options: ResponseOptions,
    metadata: ResponseMetadata,
) -> HandlerResponse {
    let response = response(local, grant, response_options, metadata);
    let assigned_id = AssignedId::Open(response.file_id);
    HandlerResponse::success(response).with_assigned_id(assigned_id).about_open(local.open_ref)
}

/// Reads the file's data for the response. Only its security descriptor needs an open file
/// descriptor.
pub(super) async fn read_metadata(
    ctx: &RequestContext,
    local: &LocalOpen,
    response_options: ResponseOptions,
) -> Result<ResponseMetadata, FileAccessError> {
    let mut stat =
        name_policy::stat_of_open(&ctx.tree, local, file_access::stat(&ctx.node, local).await?);
    if stat.kind == FileKind::Symlink {
        stat = Box::pin(links::client_stat(ctx, local, stat)).await?;
    }
    let max_access = match response_options.max_access {
        Some(query) => Some(match Box::pin(maximal_access(ctx, local, query, &stat)).await {
            // 2.2.14.2.5: the query can fail by itself. The CREATE may have changed the storage
            // already.
            Err(FileAccessError::Storage(VfsError::TooManyOpenFiles)) => MaximalAccessResponse {
                query_status: NtStatus::INSUFFICIENT_RESOURCES,
                maximal_access: AccessMask::NONE,
            },
            result => result?,
        }),
        None => None,
    };
    Ok(ResponseMetadata { stat, serial_number: serial_number(ctx, stat.key.volume), max_access })
}

fn response(
    local: &LocalOpen,
    grant: &OpenGrant,
    response_options: ResponseOptions,
    metadata: ResponseMetadata,
) -> CreateResponse {
    let ResponseMetadata { stat, serial_number, max_access } = metadata;
    let is_hidden =
        |lease: &LeaseGrant| response_options.hides_empty_lease && lease.state == LeaseState::NONE;
    let lease = grant.lease.filter(|lease| !is_hidden(lease));
    let oplock_level = match lease {
        Some(_) => OplockLevel::LEASE,
        // Levels are numbered in the order of what they allow.
        None => OplockLevel(grant.oplock.min(response_options.oplock.0)),
    };
    let durability = match grant.durability {
        // A replayed CREATE with a lower oplock level gets what that level would have given.
        OpenDurability::Durable { .. }
            if ![OplockLevel::LEASE, OplockLevel::BATCH].contains(&oplock_level) =>
        {
            OpenDurability::None
        }
        durability => durability,
    };
    let contexts = CreateResponseContexts {
        durable: (response_options.durable == DurableContextVersion::V1
            && durability != OpenDurability::None)
            .then(DurableHandleResponse::default),
        durable_v2: match response_options.durable {
            DurableContextVersion::None | DurableContextVersion::V1 => None,
            DurableContextVersion::V2 => durable_v2_context(durability),
            DurableContextVersion::AppleReconnect => {
                durable_v2_context(durability).map(|context| DurableHandleResponseV2 {
                    flags: DurableHandleFlags::NONE,
                    ..context
                })
            }
        },
        lease: lease.as_ref().map(lease_context),
        max_access,
        query_on_disk_id: response_options.on_disk_id.then(|| OnDiskId {
            disk_file_id: stat.index_number(),
            volume_id: serial_number.into(),
        }),
        apple: response_options.apple.map(apple::response_context),
        ..CreateResponseContexts::default()
    };
    CreateResponse {
        oplock_level,
        create_action: grant.action,
        creation_time: stat.times.creation,
        last_access_time: stat.times.access,
        last_write_time: stat.times.write,
        change_time: stat.times.change,
        allocation_size: stat.allocated,
        end_of_file: stat.len,
        file_attributes: stat.attributes,
        file_id: FileId { persistent: local.persistent_id(), volatile: local.volatile },
        contexts,
        ..CreateResponse::default()
    }
}

/// 3.3.5.9.5: the access that the file's permissions grant, whatever its attributes. Left out if the
/// client has it already, by the file's change time.
async fn maximal_access(
    ctx: &RequestContext,
    local: &LocalOpen,
    query: QueryMaximalAccess,
    stat: &FileStat,
) -> Result<MaximalAccessResponse, FileAccessError> {
    if query.timestamp == Some(stat.times.change) {
        let query_status = NtStatus::NONE_MAPPED;
        let maximal_access = AccessMask::NONE;
        return Ok(MaximalAccessResponse { query_status, maximal_access });
    }
    let file = file_access::enter(&ctx.node, local, &IoKind::Other).await?;
    let stored_descriptor = security_descriptor(&ctx.tree.settings, &*file).await;
    file.leave().await?;
    let rights =
        EffectiveRights::of_root(local.security(stored_descriptor?).as_ref(), ctx.session.token())
            .map_err(|status| FileAccessError::Cluster(status.into()))?;
    let maximal_access = rights.grantable() & ctx.tree.maximal_access;
    Ok(MaximalAccessResponse { query_status: NtStatus::SUCCESS, maximal_access })
}

/// 3.3.5.9.10: only a durable open gets this context.
fn durable_v2_context(durability: OpenDurability) -> Option<DurableHandleResponseV2> {
    let (timeout_millis, flags) = match durability {
        // An open only becomes resilient after the response to its CREATE.
        OpenDurability::None | OpenDurability::Resilient { .. } => return None,
        OpenDurability::Durable { timeout_millis } => (timeout_millis, DurableHandleFlags::NONE),
        OpenDurability::Persistent { timeout_millis } => {
            (timeout_millis, DurableHandleFlags::PERSISTENT)
        }
    };
    let timeout = u32::try_from(timeout_millis).unwrap_or(u32::MAX);
    Some(DurableHandleResponseV2 { timeout, flags })
}

fn lease_context(grant: &LeaseGrant) -> LeaseContext {
    let mut flags = LeaseFlags::NONE;
    if grant.breaking {
        flags |= LeaseFlags::BREAK_IN_PROGRESS;
    }
    if grant.parent_key.is_some() {
        flags |= LeaseFlags::PARENT_LEASE_KEY_SET;
    }
    LeaseContext {
        lease_key: grant.key,
        lease_state: grant.state & LeaseState::RWH,
        flags,
        v2: (grant.version == 2).then(|| LeaseV2 {
            parent_lease_key: grant.parent_key.unwrap_or_default(),
            epoch: grant.epoch,
        }),
    }
}
