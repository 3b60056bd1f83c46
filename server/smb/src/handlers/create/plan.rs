//! What a CREATE requests, as far as it follows from the request itself ([MS-SMB2] 3.3.5.9,
//! [MS-FSA] 2.1.5.1). Pure: nothing is looked up.

use std::borrow::Cow;

use bytes::Bytes;
use holdfast_cluster::command::{LeaseRequest, OpenDurability, OpenTerms};
use holdfast_node::access::AccessToken;
use holdfast_node::session::DiskTree;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::msg::create::{
    AppleQuery, DurableHandleFlags, DurableHandleRequestV2, LeaseContext, LeaseFlags,
    QueryMaximalAccess,
};
use holdfast_proto::types::{
    AccessMask, ClientGuid, CreateDisposition, CreateGuid, CreateOptions, Dialect, FileAttributes,
    FileId, FileKey, LeaseState, OplockLevel, SessionId, Sid,
};
use holdfast_vfs::{SETTABLE_ATTRIBUTES, is_stream};

use super::name::{NameEnding, ParsedName};
use super::rights::GrantedAccess;
use super::{app_instance, name, parameters, privileges};

/// Timeout of a durable open whose request leaves it to the server, in milliseconds.
const DURABLE_DEFAULT_MILLIS: u64 = 60_000;
/// Timeout of a durable open of version 1, whose request has no timeout, in milliseconds.
const DURABLE_V1_MILLIS: u64 = 120_000;
/// The shortest name of a create context, in bytes.
const CONTEXT_NAME_MIN: usize = 4;
/// The longest timeout that a request is granted, in milliseconds.
const DURABLE_MAX_MILLIS: u64 = 300_000;

/// The properties of a client that count for its CREATE.
pub struct CreateCaller<'a> {
    pub session: SessionId,
    pub client_guid: ClientGuid,
    /// The SID of the user.
    pub owner: &'a Sid,
    pub token: AccessToken<'a>,
    /// The server has granted the client SMB2_GLOBAL_CAP_LEASING.
    pub supports_leasing: bool,
    /// The client offered SMB2_GLOBAL_CAP_PERSISTENT_HANDLES.
    pub supports_persistent_handles: bool,
    pub dialect: Dialect,
    pub channel_sequence: u16,
    /// The header has SMB2_FLAGS_REPLAY_OPERATION.
    pub is_replay: bool,
    /// The session has negotiated Apple's extensions.
    pub is_apple_client: bool,
}

/// What a CREATE leads to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CreatePlan {
    Open(Box<OpenPlan>),
    Reconnect(Box<ReconnectPlan>),
}

/// An open that is to be made.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenPlan {
    /// The path below the share as the client sent it.
    pub name: String,
    /// Components of the path; none for the share's root.
    pub components: Vec<String>,
    pub ending: NameEnding,
    /// The parameters on which the cluster decides.
    pub terms: OpenTerms,
    /// The effective DesiredAccess, with MAXIMUM_ALLOWED if that was requested.
    pub desired_access: AccessMask,
    /// Rights that are granted regardless of security descriptors.
    pub privileges: AccessMask,
    pub new_file: NewFileContexts,
    pub response_options: ResponseOptions,
    /// The file that this CREATE has created for its named stream.
    pub created_base_file: Option<FileKey>,
}

impl OpenPlan {
    /// The named stream that the path refers to, and the path of its file.
    pub fn stream(&self) -> Option<(&str, &[String])> {
        let (last, above) = self.components.split_last()?;
        is_stream(last).then_some((last, above))
    }

    /// True if FILE_DIRECTORY_FILE is set, by the client or by the stream type in the name.
    pub fn wants_directory(&self) -> bool {
        self.terms.create_options.contains(CreateOptions::DIRECTORY_FILE)
    }

    /// True if the CREATE has a CreateGuid, by which the client can replay it on any node.
    pub fn is_replayable(&self) -> bool {
        self.terms.create_guid.is_some()
    }

    /// Refuses a name with a trailing backslash for a file, which exists or is to be created. With
    /// FILE_DIRECTORY_FILE, other rules apply ([MS-FSA] 2.1.5.1, phase 7).
    pub fn check_trailing_backslash(&self) -> Result<(), NtStatus> {
        if self.ending == NameEnding::Backslash && !self.wants_directory() {
            return Err(NtStatus::OBJECT_NAME_INVALID);
        }
        Ok(())
    }

    /// True if the open can only serve to delete or rename a name, or to read metadata.
    pub fn is_only_for_delete_or_rename(&self) -> bool {
        const CONTENT: AccessMask = AccessMask(
            AccessMask::READ_DATA.0
                | AccessMask::WRITE_DATA.0
                | AccessMask::APPEND_DATA.0
                | AccessMask::EXECUTE.0
                | AccessMask::MAXIMUM_ALLOWED.0,
        );
        let options = self.terms.create_options;
        let deletes = self.desired_access.contains(AccessMask::DELETE)
            || options.contains(CreateOptions::DELETE_ON_CLOSE);
        deletes
            && !self.desired_access.intersects(CONTENT)
            && self.terms.disposition == CreateDisposition::OPEN
    }

    /// Returns the plan with the access that the user is granted on the file that was found.
    pub fn with_access(
        &self,
        GrantedAccess { access, may_read }: GrantedAccess,
    ) -> Cow<'_, OpenPlan> {
        if access == self.terms.access && may_read == self.terms.may_read {
            return Cow::Borrowed(self);
        }
        let terms = OpenTerms { access, may_read, ..self.terms.clone() };
        Cow::Owned(OpenPlan { terms, ..self.clone() })
    }
}

/// Properties that a new file gets.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewFileContexts {
    pub allocation: u64,
    /// A list of extended attributes, not parsed yet. For an existing file it has no meaning, even
    /// if it is invalid (3.3.5.9.1).
    pub extended_attributes: Option<Bytes>,
    /// A security descriptor, not parsed yet. For an existing file it has no meaning (3.3.5.9.2).
    pub security: Option<Bytes>,
}

/// Optional parts of the response.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ResponseOptions {
    /// The MxAc context of the request.
    pub max_access: Option<QueryMaximalAccess>,
    /// The request has a QFid context.
    pub on_disk_id: bool,
    pub durable: DurableContextVersion,
    /// RequestedOplockLevel: the response to a replayed CREATE reports no higher level.
    pub oplock: OplockLevel,
    pub apple: Option<AppleQuery>,
    /// A lease that allows no caching is left out. A Mac asks for one every 30 s for each persistent open. If it gets that, it
    /// stops caching without writing its changed pages, and its `fsync` no longer writes them.
    pub hides_empty_lease: bool,
}

/// The context by which the client requests a durable open. The response uses the same one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum DurableContextVersion {
    #[default]
    None,
    /// DHnQ.
    V1,
    /// DH2Q.
    V2,
    /// DH2Q without the flag for persistence. Only that tells a Mac that it can reconnect the open once more.
    AppleReconnect,
}

/// A reconnect to an existing open (DH2C, DHnC).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReconnectPlan {
    /// None if the CreateGuid and the name identify the open.
    pub file_id: Option<FileId>,
    /// None for DHnC.
    pub create_guid: Option<CreateGuid>,
    pub persistent: bool,
    pub lease: Option<LeaseRequest>,
    pub components: Vec<String>,
    pub response_options: ResponseOptions,
}

/// Plans a request, or refuses it because of its parameters.
pub fn plan(
    request: &CreateRequest,
    caller: &CreateCaller<'_>,
    tree: &DiskTree,
) -> Result<CreatePlan, NtStatus> {
    let contexts = &request.contexts;
    check_contexts(request)?;
    if let Some(reconnect) = reconnect(request, caller, tree) {
        return Ok(CreatePlan::Reconnect(Box::new(reconnect)));
    }
    let ParsedName { components, ending } = name::parse(&request.name)?;
    let privileges = privileges::for_create(request, caller.token, tree.maximal_access);
    let desired_access = parameters::desired_access(request, privileges)?;
    parameters::check(request)?;
    let access = granted_access(desired_access, tree.maximal_access, privileges)?;
    parameters::check_ending(request, ending)?;
    let durable = contexts.durable_request_v2.as_ref();
    let durable_v1 = contexts.durable_request.is_some() && requests_handle_caching(request, caller);
    let durable_version = match (durable_v1, durable) {
        (true, _) => DurableContextVersion::V1,
        (false, Some(_)) => DurableContextVersion::V2,
        (false, None) => DurableContextVersion::None,
    };
    let terms = OpenTerms {
        session: caller.session,
        client_guid: caller.client_guid,
        owner: caller.owner.clone(),
        share: tree.share,
        desired_access_raw: request.desired_access,
        access,
        share_access: request.share_access,
        disposition: request.create_disposition,
        create_options_raw: request.create_options,
        create_options: effective_options(request.create_options, tree, ending),
        file_attributes: request.file_attributes
            & (SETTABLE_ATTRIBUTES | FileAttributes::INTEGRITY_STREAM),
        durability: match durable_v1 {
            true => OpenDurability::Durable { timeout_millis: DURABLE_V1_MILLIS },
            false => durability(durable, caller, tree),
        },
        create_guid: durable.map(|durable| durable.create_guid),
        replay: caller.is_replay,
        lease: lease_request(request, caller),
        oplock: oplock(request.requested_oplock_level).0,
        channel_sequence: caller.channel_sequence,
        continuously_available: tree.settings.continuously_available,
        app_instance: app_instance::from_contexts(contexts, caller.dialect),
        may_read: false,
        has_hard_links: false,
        is_apple_client: false,
        looked_up_at: None,
    };
    let response_options = response_options(request, caller, &terms, durable_version);
    let plan = OpenPlan {
        name: request.name.clone(),
        components,
        ending,
        terms,
        desired_access,
        privileges,
        new_file: new_file_contexts(request),
        response_options,
        created_base_file: None,
    };
    Ok(CreatePlan::Open(Box::new(plan)))
}

fn new_file_contexts(request: &CreateRequest) -> NewFileContexts {
    let contexts = &request.contexts;
    NewFileContexts {
        allocation: contexts.allocation_size.map_or(0, |size| size.allocation_size),
        extended_attributes: contexts.ext_attributes.as_ref().map(|list| list.data.clone()),
        security: contexts.security_descriptor.as_ref().map(|descriptor| descriptor.data.clone()),
    }
}

fn response_options(
    request: &CreateRequest,
    caller: &CreateCaller<'_>,
    terms: &OpenTerms,
    durable: DurableContextVersion,
) -> ResponseOptions {
    let contexts = &request.contexts;
    ResponseOptions {
        max_access: contexts.max_access,
        on_disk_id: contexts.query_on_disk_id.is_some(),
        durable,
        oplock: oplock(request.requested_oplock_level),
        apple: contexts.apple,
        hides_empty_lease: caller.is_apple_client
            && terms.continuously_available
            && terms.lease.is_some_and(|lease| lease.state == LeaseState::NONE),
    }
}

/// Plans a reconnect. Of the rest of the request only the lease's key counts, and with it the name
/// (3.3.5.9.7, 3.3.5.9.12).
fn reconnect(
    request: &CreateRequest,
    caller: &CreateCaller<'_>,
    tree: &DiskTree,
) -> Option<ReconnectPlan> {
    let contexts = &request.contexts;
    let (file_id, create_guid, persistent) =
        match (&contexts.durable_reconnect_v2, &contexts.durable_reconnect) {
            (Some(v2), _) => (Some(v2.file_id), Some(v2.create_guid), is_persistent(v2.flags)),
            (None, Some(v1)) => (Some(v1.file_id), None, false),
            (None, None) => (None, Some(apple_reconnect_guid(request, caller, tree)?), true),
        };
    let response_options = ResponseOptions {
        max_access: contexts.max_access,
        on_disk_id: false,
        durable: DurableContextVersion::None,
        oplock: OplockLevel::BATCH,
        apple: contexts.apple,
        hides_empty_lease: false,
    };
    Some(ReconnectPlan {
        file_id,
        create_guid,
        persistent,
        lease: contexts.lease.as_ref().filter(|_| caller.supports_leasing).map(parse_lease_context),
        // No file has an invalid name, so the path then matches no open.
        components: name::parse(&request.name).map(|name| name.components).unwrap_or_default(),
        response_options,
    })
}

/// The CreateGuid of the persistent open that a Mac wants back. At its first reconnect, it sends no DH2C, but repeats its DH2Q
/// without the flag for persistence. Its other CREATEs have that flag, or ask for a lease.
fn apple_reconnect_guid(
    request: &CreateRequest,
    caller: &CreateCaller<'_>,
    tree: &DiskTree,
) -> Option<CreateGuid> {
    let durable = request.contexts.durable_request_v2.as_ref()?;
    let opens_persistently = caller.is_apple_client
        && caller.supports_persistent_handles
        && tree.settings.continuously_available;
    let can_become_durable = is_persistent(durable.flags)
        || request.contexts.lease.is_some()
        || request.requested_oplock_level == OplockLevel::BATCH;
    let is_reconnect = opens_persistently
        && !can_become_durable
        && request.create_disposition == CreateDisposition::OPEN;
    is_reconnect.then_some(durable.create_guid)
}

/// 3.3.5.9: context names have a minimum length. 3.3.5.9.6, .7, .10, .12: some durable contexts
/// exclude each other.
fn check_contexts(request: &CreateRequest) -> Result<(), NtStatus> {
    let contexts = &request.contexts;
    if contexts.unknown.iter().any(|context| context.tag.0.len() < CONTEXT_NAME_MIN) {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    let v1 = contexts.durable_request.is_some() || contexts.durable_reconnect.is_some();
    let v2 = [contexts.durable_request_v2.is_some(), contexts.durable_reconnect_v2.is_some()];
    match v2 {
        [true, true] => Err(NtStatus::INVALID_PARAMETER),
        [true, false] | [false, true] if v1 => Err(NtStatus::INVALID_PARAMETER),
        // A durable request beside a reconnect of version 1 is ignored.
        _ => Ok(()),
    }
}

/// GrantedAccess on a new file: what is requested, or everything that the share allows.
fn granted_access(
    desired: AccessMask,
    maximal: AccessMask,
    privileges: AccessMask,
) -> Result<AccessMask, NtStatus> {
    let requested = desired.without(AccessMask::MAXIMUM_ALLOWED);
    if !(maximal | privileges).contains(requested) {
        return Err(NtStatus::ACCESS_DENIED);
    }
    Ok(if desired.contains(AccessMask::MAXIMUM_ALLOWED) { requested | maximal } else { requested })
}

/// CreateOptions with those that the server forces. A continuously available share forces
/// write-through (3.3.5.9). A stream type in the name decides between file and directory.
fn effective_options(raw: CreateOptions, tree: &DiskTree, ending: NameEnding) -> CreateOptions {
    let mut options = raw;
    if tree.settings.continuously_available {
        options |= CreateOptions::WRITE_THROUGH;
    }
    match ending {
        NameEnding::DataStream => options | CreateOptions::NON_DIRECTORY_FILE,
        NameEnding::DirectoryIndex => {
            options.without(CreateOptions::NON_DIRECTORY_FILE) | CreateOptions::DIRECTORY_FILE
        }
        NameEnding::Plain | NameEnding::Backslash => options,
    }
}

fn is_persistent(flags: DurableHandleFlags) -> bool {
    flags.contains(DurableHandleFlags::PERSISTENT)
}

/// 3.3.5.9.10: persistent if share, client and request allow it. Otherwise durable, if the granted
/// lease has HANDLE, which the cluster decides.
fn durability(
    durable: Option<&DurableHandleRequestV2>,
    caller: &CreateCaller<'_>,
    tree: &DiskTree,
) -> OpenDurability {
    let Some(durable) = durable else { return OpenDurability::None };
    let requested_millis = u64::from(durable.timeout).min(DURABLE_MAX_MILLIS);
    let requested_or =
        |default: u64| if requested_millis == 0 { default } else { requested_millis };
    if is_persistent(durable.flags)
        && caller.supports_persistent_handles
        && tree.settings.continuously_available
    {
        return OpenDurability::Persistent {
            timeout_millis: requested_or(tree.settings.ca_timeout_millis),
        };
    }
    OpenDurability::Durable { timeout_millis: requested_or(DURABLE_DEFAULT_MILLIS) }
}

/// The requested lease. It counts only if both level and context request it, and if the client was
/// granted leasing.
fn lease_request(request: &CreateRequest, caller: &CreateCaller<'_>) -> Option<LeaseRequest> {
    if !caller.supports_leasing || request.requested_oplock_level != OplockLevel::LEASE {
        return None;
    }
    request.contexts.lease.as_ref().map(parse_lease_context)
}

fn parse_lease_context(lease: &LeaseContext) -> LeaseRequest {
    let v2 = lease.v2.as_ref();
    let with_parent = lease.flags.contains(LeaseFlags::PARENT_LEASE_KEY_SET);
    LeaseRequest {
        key: lease.lease_key,
        state: normalize_lease_state(lease.lease_state),
        parent_key: v2.filter(|_| with_parent).map(|v2| v2.parent_lease_key),
        epoch: v2.map_or(0, |v2| v2.epoch),
        version: if v2.is_some() { 2 } else { 1 },
    }
}

/// Removes unknown bits. A lease state without READ becomes none.
fn normalize_lease_state(state: LeaseState) -> LeaseState {
    let known = state & LeaseState::RWH;
    if known.contains(LeaseState::READ) { known } else { LeaseState::NONE }
}

/// The requested oplock; none if the client requests a lease.
fn oplock(level: OplockLevel) -> OplockLevel {
    if level == OplockLevel::LEASE { OplockLevel::NONE } else { level }
}

/// 3.3.5.9.6: DHnQ counts only together with a request for a batch oplock, or for a lease with
/// HANDLE.
fn requests_handle_caching(request: &CreateRequest, caller: &CreateCaller<'_>) -> bool {
    let lease = lease_request(request, caller);
    request.requested_oplock_level == OplockLevel::BATCH
        || lease.is_some_and(|lease| lease.state.contains(LeaseState::HANDLE))
}
