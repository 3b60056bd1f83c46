//! Operations as SMB requests.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use holdfast_proto::fsctl::{CtlCode, FsctlPayload, ResiliencyRequest, SetZeroData};
use holdfast_proto::info::file::{
    FileBasicInformation, FileDispositionInformation, FileEndOfFileInformation,
    FileRenameInformation,
};
use holdfast_proto::info::{FileInformationClass, Information};
use holdfast_proto::msg::change_notify::ChangeNotifyFlags;
use holdfast_proto::msg::close::CloseFlags;
use holdfast_proto::msg::create::{
    AppInstanceId, AppInstanceVersion, AppleCapabilities, AppleQuery, AppleTopics,
    DurableHandleFlags, DurableHandleReconnect, DurableHandleReconnectV2, DurableHandleRequestV2,
    LeaseContext, LeaseFlags, LeaseV2,
};
use holdfast_proto::msg::ioctl::IoctlFlags;
use holdfast_proto::msg::lock::{LockElement, LockFlags};
use holdfast_proto::msg::oplock_break::{LeaseBreak, OplockBreak};
use holdfast_proto::msg::query_directory::QueryDirectoryFlags;
use holdfast_proto::msg::query_info::{InfoType, SecurityInformation};
use holdfast_proto::msg::{
    ChangeNotifyRequest, CloseRequest, CreateRequest, EchoRequest, FlushRequest, IoctlRequest,
    LockRequest, LogoffRequest, OplockBreakAcknowledgment, QueryDirectoryRequest, QueryInfoRequest,
    ReadRequest, Request, SetInfoRequest, TreeDisconnectRequest, WriteRequest,
};
use holdfast_proto::types::security_descriptor::{Ace, Acl, AclField};
use holdfast_proto::types::{
    AccessMask, CompletionFilter, CreateDisposition, CreateOptions, FileAttributes, FileId,
    FileTime, Guid, LeaseState, OplockLevel, SecurityDescriptor, Sid,
};

use super::target::{TargetServer, TargetShare};
use crate::history::ClientTracker;
use crate::operation::{
    BlockRange, CachingRequest, ClientOperation, HandleOperation, HistoryClientId, HistoryHandleId,
    LeaseNumber, LockSequenceNumber, MacRelease, ModelDurability, ModelFileKind, ModelLeaseId,
    OpenParameters, ReconnectForm, WatchFilter,
};
use crate::path::ModelPath;

/// Bytes that a response may have. They hold any listing of a history.
pub(super) const OUTPUT_MAX: u32 = 16 << 10;
/// The creation time of `touch 0`: 2001-01-01. Each further value is one second later.
pub(super) const FIRST_TOUCH: u64 = 126_227_808_000_000_000;
pub(super) const TICKS_PER_TOUCH: u64 = 10_000_000;

/// The offset of a WRITE that stands for the end of the file ([MS-FSA] 2.1.5.4).
const END_OF_FILE_OFFSET: u64 = u64::MAX;
/// Locks in each [`BlockRange::lock_batch`]. Samba refuses more in one request.
const LOCK_BATCH_SIZE: u64 = 255;
/// Where the first batch of locks begins: beyond every file.
const LOCK_BATCHES_OFFSET: u64 = 1 << 30;

pub(super) const OPLOCK_LEVELS: [(OplockLevel, LeaseState); 4] = [
    (OplockLevel::NONE, LeaseState::NONE),
    (OplockLevel::LEVEL_II, LeaseState::READ),
    (OplockLevel::EXCLUSIVE, LeaseState::RW),
    (OplockLevel::BATCH, LeaseState::RWH),
];

/// What a GUID of a history stands for.
#[derive(Clone, Copy)]
pub(super) enum GuidKind {
    Client,
    Lease,
    Create,
    AppInstance,
    /// The key in a lease context under the oplock level NONE.
    UngrantedLease,
}

/// An open as the server knows it.
#[derive(Clone, Copy)]
pub(super) struct WireHandle {
    pub client: HistoryClientId,
    pub file_id: FileId,
    /// The FileId that the client got first, before any reclaim.
    pub first_file_id: FileId,
    /// The level of the oplock, which its break notification does not name.
    pub oplock: LeaseState,
}

/// Translates between one history and the wire.
pub(super) struct WireCodec {
    /// The path of the history's directory in the first share.
    directory: String,
    /// The path of the history's directory in each client's share. A nested share has a shorter one.
    client_directories: BTreeMap<HistoryClientId, String>,
    /// The GUIDs of a history differ from this one in their last four bytes.
    base_guid: Guid,
    handle_timeout: Duration,
    pub block_size: u64,
    pub handles: BTreeMap<HistoryHandleId, WireHandle>,
}

impl WireCodec {
    pub fn new(target: &TargetServer, directory: &str, block_size: u32) -> WireCodec {
        WireCodec {
            directory: directory.to_owned(),
            client_directories: BTreeMap::new(),
            base_guid: target.new_guid(),
            handle_timeout: target.timeouts.handle_timeout(),
            block_size: block_size.into(),
            handles: BTreeMap::new(),
        }
    }

    /// Records the share to which a client has connected.
    pub fn set_share(&mut self, client: HistoryClientId, share: &TargetShare) {
        self.client_directories.insert(client, share.path_of(&self.directory).to_owned());
    }

    pub fn guid(&self, kind: GuidKind, client: HistoryClientId, number: u16) -> Guid {
        let mut guid = self.base_guid;
        let [low, high] = number.to_le_bytes();
        guid.0[12..].copy_from_slice(&[kind as u8, client.0, low, high]);
        guid
    }

    /// The number of a client's lease key. None for any other GUID.
    pub fn lease_number(&self, client: HistoryClientId, key: Guid) -> Option<LeaseNumber> {
        let number = u16::from_le_bytes([key.0[14], key.0[15]]);
        (key == self.guid(GuidKind::Lease, client, number)).then_some(LeaseNumber(number))
    }

    /// The requests of an operation, which go into one compound. A logon has none.
    pub fn requests(
        &self,
        client: HistoryClientId,
        operation: &ClientOperation,
        clients: &ClientTracker,
    ) -> Vec<Request> {
        let request = match operation {
            ClientOperation::LogOn { .. } => return Vec::new(),
            ClientOperation::LogOff => LogoffRequest.into(),
            ClientOperation::DisconnectTree => TreeDisconnectRequest.into(),
            ClientOperation::Echo => EchoRequest.into(),
            ClientOperation::Open(handle, open) | ClientOperation::Replay(handle, open) => {
                self.create(client, *handle, open).into()
            }
            ClientOperation::Reconnect(handle, path, form) => {
                self.reconnect(*handle, path, *form, clients).into()
            }
            ClientOperation::Stat(handle, path) => {
                let open =
                    OpenParameters::plain(path.clone(), ModelFileKind::File, AccessMask::NONE);
                let create_options = CreateOptions::NONE;
                return vec![
                    CreateRequest { create_options, ..self.create(client, *handle, &open) }.into(),
                    self.on_handle(client, FileId::ANY, &HandleOperation::Query),
                    self.on_handle(client, FileId::ANY, &HandleOperation::Close),
                ];
            }
            ClientOperation::Acknowledge(ModelLeaseId::Key(_, key), lease_state) => {
                let lease_key = self.guid(GuidKind::Lease, client, key.0);
                let lease_state = *lease_state;
                OplockBreakAcknowledgment::Lease(LeaseBreak { flags: 0, lease_key, lease_state })
                    .into()
            }
            ClientOperation::Acknowledge(ModelLeaseId::Oplock(handle), state) => {
                let file_id = self.handles[handle].file_id;
                let oplock_level = oplock_level(*state);
                OplockBreakAcknowledgment::Oplock(OplockBreak { oplock_level, file_id }).into()
            }
            ClientOperation::OnHandle(handle, operation) => {
                self.on_handle(client, self.handles[handle].file_id, operation)
            }
        };
        vec![request]
    }

    /// The requests of an operation on an open, with the FileId from before its first reclaim.
    pub fn requests_with_old_file_id(
        &self,
        client: HistoryClientId,
        handle: HistoryHandleId,
        operation: &HandleOperation,
    ) -> Vec<Request> {
        vec![self.on_handle(client, self.handles[&handle].first_file_id, operation)]
    }

    /// The requests of a compound. A related one uses the open of the one before it.
    pub fn compound_requests(
        &self,
        client: HistoryClientId,
        operations: &[ClientOperation],
        is_related: bool,
        clients: &ClientTracker,
    ) -> Vec<Request> {
        let requests =
            operations.iter().enumerate().flat_map(|(index, operation)| match operation {
                ClientOperation::OnHandle(_, operation) if is_related && index > 0 => {
                    vec![self.on_handle(client, FileId::ANY, operation)]
                }
                _ => self.requests(client, operation, clients),
            });
        requests.collect()
    }

    fn name(&self, client: HistoryClientId, path: &ModelPath) -> String {
        let names = path.names.iter().map(|name| format!("\\{name}"));
        let stream = path.stream.map(|stream| format!(":{stream}"));
        let directory = self.client_directories.get(&client).unwrap_or(&self.directory);
        directory.clone() + &names.chain(stream).collect::<String>()
    }

    pub fn create(
        &self,
        client: HistoryClientId,
        handle: HistoryHandleId,
        open: &OpenParameters,
    ) -> CreateRequest {
        let mut request = CreateRequest {
            name: self.name(client, &open.path),
            desired_access: open.access
                | AccessMask::READ_ATTRIBUTES
                | AccessMask::WRITE_ATTRIBUTES,
            file_attributes: open.attributes,
            share_access: open.share,
            create_disposition: open.disposition,
            create_options: match open.kind {
                ModelFileKind::File => CreateOptions::NON_DIRECTORY_FILE,
                ModelFileKind::Directory => CreateOptions::DIRECTORY_FILE,
            },
            ..CreateRequest::default()
        };
        if open.write_dac {
            request.desired_access |= AccessMask::WRITE_DAC;
        }
        request.contexts.apple = open.apple.map(|_| AppleQuery {
            topics: AppleTopics::SERVER_CAPABILITIES,
            capabilities: AppleCapabilities::NONE,
        });
        if open.delete_on_close {
            request.create_options |= CreateOptions::DELETE_ON_CLOSE;
        }
        match open.caching {
            CachingRequest::None if open.persistent_mac() == Some(MacRelease::MacOs26) => {
                request.contexts.lease =
                    Some(self.ungranted_lease(client, handle.0, LeaseState::RWH));
            }
            CachingRequest::None => {}
            CachingRequest::Oplock(state) => request.requested_oplock_level = oplock_level(state),
            CachingRequest::Lease { key, state, parent } => {
                let guid = |key: LeaseNumber| self.guid(GuidKind::Lease, client, key.0);
                request.requested_oplock_level = OplockLevel::LEASE;
                request.contexts.lease = Some(LeaseContext {
                    lease_key: guid(key),
                    lease_state: state,
                    flags: parent.map_or(LeaseFlags::NONE, |_| LeaseFlags::PARENT_LEASE_KEY_SET),
                    v2: Some(LeaseV2 {
                        parent_lease_key: parent.map_or(Guid::ZERO, guid),
                        epoch: 0,
                    }),
                });
            }
        }
        if let Some(instance) = open.app_instance {
            let app_instance_id = self.guid(GuidKind::AppInstance, HistoryClientId(0), 0);
            request.contexts.app_instance_id = Some(AppInstanceId { app_instance_id });
            request.contexts.app_instance_version =
                instance.version.map(|low| AppInstanceVersion { high: 1, low: low.into() });
        }
        if open.durability != ModelDurability::Volatile {
            request.contexts.durable_request_v2 = Some(DurableHandleRequestV2 {
                timeout: self.handle_timeout.as_millis() as u32,
                flags: durable_flags(open.durability),
                create_guid: self.guid(GuidKind::Create, client, handle.0),
            });
        }
        request
    }

    /// The lease context that macOS 26 sends under the oplock level NONE.
    fn ungranted_lease(
        &self,
        client: HistoryClientId,
        key: u16,
        lease_state: LeaseState,
    ) -> LeaseContext {
        LeaseContext {
            lease_key: self.guid(GuidKind::UngrantedLease, client, key),
            lease_state,
            flags: LeaseFlags::NONE,
            v2: Some(LeaseV2 { parent_lease_key: Guid::ZERO, epoch: 0 }),
        }
    }

    fn reconnect(
        &self,
        id: HistoryHandleId,
        path: &ModelPath,
        form: ReconnectForm,
        clients: &ClientTracker,
    ) -> CreateRequest {
        let handle = &clients.handles[&id];
        let open = OpenParameters {
            path: path.clone(),
            durability: ModelDurability::Volatile,
            ..handle.request.clone()
        };
        if form == ReconnectForm::RepeatedRequest {
            let durability = ModelDurability::Durable;
            let open = OpenParameters { durability, disposition: CreateDisposition::OPEN, ..open };
            return self.create(handle.client, id, &open);
        }
        let mut request = self.create(handle.client, id, &open);
        let file_id = self.handles[&id].file_id;
        if handle.durability == ModelDurability::Resilient {
            request.contexts.durable_reconnect = Some(DurableHandleReconnect { file_id });
            // [MS-SMB2] 3.3.5.9.13 is skipped only for the reconnect context of version 2.
            request.contexts.app_instance_id = None;
            request.contexts.app_instance_version = None;
        } else {
            request.contexts.durable_reconnect_v2 = Some(DurableHandleReconnectV2 {
                file_id,
                create_guid: self.guid(GuidKind::Create, handle.client, id.0),
                flags: match form {
                    ReconnectForm::PersistentFlag => DurableHandleFlags::PERSISTENT,
                    _ => durable_flags(handle.durability),
                },
            });
        }
        if let (ReconnectForm::OtherLeaseVersion, Some(lease)) = (form, &mut request.contexts.lease)
        {
            *lease = LeaseContext { flags: LeaseFlags::NONE, v2: None, ..*lease };
        }
        if !handle.has_lease {
            request.contexts.lease = None;
            request.requested_oplock_level = OplockLevel::NONE;
        }
        if form == ReconnectForm::WithUngrantedLease {
            // The key of a file that the Mac has created differs from that in its CREATE.
            let key = if handle.request.disposition.creates() { !id.0 } else { id.0 };
            request.contexts.lease =
                Some(self.ungranted_lease(handle.client, key, LeaseState::NONE));
        }
        request
    }

    /// Offset and length in bytes.
    fn bytes(&self, range: BlockRange) -> (u64, u64) {
        (u64::from(range.offset) * self.block_size, u64::from(range.length) * self.block_size)
    }

    pub fn on_handle(
        &self,
        client: HistoryClientId,
        file_id: FileId,
        operation: &HandleOperation,
    ) -> Request {
        match operation {
            HandleOperation::Close => CloseRequest { file_id, ..CloseRequest::default() }.into(),
            HandleOperation::CloseWithSize => {
                CloseRequest { file_id, flags: CloseFlags::POSTQUERY_ATTRIB }.into()
            }
            HandleOperation::Flush => FlushRequest { file_id, ..FlushRequest::default() }.into(),
            HandleOperation::Read(range) => {
                let (offset, length) = self.bytes(*range);
                ReadRequest { file_id, offset, length: length as u32, ..ReadRequest::default() }
                    .into()
            }
            HandleOperation::Write(range, value) => {
                let (offset, length) = self.bytes(*range);
                let data = vec![*value; length as usize].into();
                WriteRequest { file_id, offset, data, ..WriteRequest::default() }.into()
            }
            HandleOperation::Append(value) => {
                let data = vec![*value; self.block_size as usize].into();
                WriteRequest {
                    file_id,
                    offset: END_OF_FILE_OFFSET,
                    data,
                    ..WriteRequest::default()
                }
                .into()
            }
            HandleOperation::Zero(range) => self.zero(file_id, *range),
            HandleOperation::Lock(lock) => {
                let kind =
                    if lock.exclusive { LockFlags::EXCLUSIVE_LOCK } else { LockFlags::SHARED_LOCK };
                let wait = if lock.wait { LockFlags::NONE } else { LockFlags::FAIL_IMMEDIATELY };
                self.lock(file_id, lock.range, kind | wait, lock.sequence)
            }
            HandleOperation::Unlock(range, sequence) => {
                self.lock(file_id, *range, LockFlags::UNLOCK, *sequence)
            }
            HandleOperation::MakeResilient => {
                let timeout = self.handle_timeout.as_millis() as u32;
                fsctl(file_id, CtlCode::LMR_REQUEST_RESILIENCY, &ResiliencyRequest { timeout })
            }
            HandleOperation::Resize(size) => {
                let end_of_file = (u64::from(*size) * self.block_size) as i64;
                set_info(
                    file_id,
                    FileInformationClass::END_OF_FILE,
                    &FileEndOfFileInformation { end_of_file },
                )
            }
            HandleOperation::Rename { to, replace } => set_info(
                file_id,
                FileInformationClass::RENAME,
                &self.new_name(client, to, *replace),
            ),
            HandleOperation::Link(to) => {
                set_info(file_id, FileInformationClass::LINK, &self.new_name(client, to, false))
            }
            HandleOperation::SetDeletePending(pending) => {
                let disposition = FileDispositionInformation { delete_pending: *pending };
                set_info(file_id, FileInformationClass::DISPOSITION, &disposition)
            }
            HandleOperation::Touch(time) => touch(file_id, *time),
            HandleOperation::SetAttributes(attributes) => set_attributes(file_id, *attributes),
            HandleOperation::Deny(denied) => deny(file_id, *denied),
            HandleOperation::Query => query_info(file_id, FileInformationClass::ALL_INFORMATION),
            HandleOperation::ListStreams => query_info(file_id, FileInformationClass::STREAM),
            HandleOperation::List => list(file_id),
            HandleOperation::Watch { tree, filter } => watch(file_id, *tree, *filter),
        }
    }

    fn new_name(
        &self,
        client: HistoryClientId,
        path: &ModelPath,
        replace_if_exists: bool,
    ) -> FileRenameInformation {
        FileRenameInformation {
            replace_if_exists,
            root_directory: 0,
            name: self.name(client, path),
        }
    }

    fn lock(
        &self,
        file_id: FileId,
        range: BlockRange,
        flags: LockFlags,
        sequence: Option<LockSequenceNumber>,
    ) -> Request {
        let locks = match range.lock_batch_number() {
            Some(number) => {
                let start = LOCK_BATCHES_OFFSET + u64::from(number) * LOCK_BATCH_SIZE;
                (start..start + LOCK_BATCH_SIZE)
                    .map(|offset| LockElement { offset, length: 1, flags })
                    .collect()
            }
            None => {
                let (offset, length) = self.bytes(range);
                vec![LockElement { offset, length, flags }]
            }
        };
        let mut request = LockRequest { file_id, locks, ..LockRequest::default() };
        if let Some(LockSequenceNumber(number)) = sequence {
            request.lock_sequence_index = 1;
            request.lock_sequence_number = number;
        }
        request.into()
    }

    fn zero(&self, file_id: FileId, range: BlockRange) -> Request {
        let (offset, length) = self.bytes(range);
        let payload = SetZeroData { offset, beyond_final_zero: offset + length };
        fsctl(file_id, CtlCode::SET_ZERO_DATA, &payload)
    }
}

fn fsctl(file_id: FileId, ctl_code: CtlCode, payload: &impl FsctlPayload) -> Request {
    let input = payload.to_bytes();
    IoctlRequest {
        ctl_code,
        file_id,
        input,
        flags: IoctlFlags::IS_FSCTL,
        ..IoctlRequest::default()
    }
    .into()
}

fn oplock_level(state: LeaseState) -> OplockLevel {
    let level = OPLOCK_LEVELS.iter().find(|(_, known)| *known == state);
    level.map_or(OplockLevel::NONE, |(level, _)| *level)
}

fn durable_flags(durability: ModelDurability) -> DurableHandleFlags {
    match durability {
        ModelDurability::Persistent => DurableHandleFlags::PERSISTENT,
        ModelDurability::Volatile | ModelDurability::Durable | ModelDurability::Resilient => {
            DurableHandleFlags::NONE
        }
    }
}

fn set_info(
    file_id: FileId,
    class: FileInformationClass,
    information: &impl Information,
) -> Request {
    let buffer: Bytes = information.to_bytes();
    let info_type = InfoType::FILE;
    SetInfoRequest {
        info_type,
        file_info_class: class.0,
        additional_information: 0,
        file_id,
        buffer,
    }
    .into()
}

fn touch(file_id: FileId, time: u8) -> Request {
    let creation_time = FileTime(FIRST_TOUCH + u64::from(time) * TICKS_PER_TOUCH);
    let mut times = FileBasicInformation { creation_time, ..FileBasicInformation::default() };
    if HandleOperation::touches_write_time(time) {
        times.last_write_time = creation_time;
    }
    set_info(file_id, FileInformationClass::BASIC, &times)
}

fn set_attributes(file_id: FileId, attributes: FileAttributes) -> Request {
    // No attributes at all would mean no change.
    let attributes = attributes | FileAttributes::ARCHIVE;
    let basic = FileBasicInformation { attributes, ..FileBasicInformation::default() };
    set_info(file_id, FileInformationClass::BASIC, &basic)
}

fn deny(file_id: FileId, denied: AccessMask) -> Request {
    let denial = (!denied.is_empty()).then(|| Ace::deny(Sid::everyone(), denied));
    let entries = denial.into_iter().chain([Ace::allow(Sid::everyone(), AccessMask::FILE_ALL)]);
    let dacl = AclField::List(Acl::new(entries.collect()));
    SetInfoRequest {
        info_type: InfoType::SECURITY,
        file_info_class: 0,
        additional_information: SecurityInformation::DACL.0,
        file_id,
        buffer: SecurityDescriptor { dacl, ..SecurityDescriptor::default() }.to_bytes(),
    }
    .into()
}

fn query_info(file_id: FileId, class: FileInformationClass) -> Request {
    let request = QueryInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: class.0,
        output_buffer_length: OUTPUT_MAX,
        file_id,
        ..QueryInfoRequest::default()
    };
    request.into()
}

fn list(file_id: FileId) -> Request {
    let request = QueryDirectoryRequest {
        file_information_class: FileInformationClass::DIRECTORY.0,
        flags: QueryDirectoryFlags::RESTART_SCANS,
        file_index: 0,
        file_id,
        file_name: "*".to_owned(),
        output_buffer_length: OUTPUT_MAX,
    };
    request.into()
}

fn watch(file_id: FileId, tree: bool, filter: WatchFilter) -> Request {
    let request = ChangeNotifyRequest {
        flags: if tree { ChangeNotifyFlags::WATCH_TREE } else { ChangeNotifyFlags::NONE },
        output_buffer_length: OUTPUT_MAX,
        file_id,
        completion_filter: match filter {
            WatchFilter::Names => CompletionFilter::FILE_NAME | CompletionFilter::DIR_NAME,
            WatchFilter::Metadata => {
                CompletionFilter::SIZE | CompletionFilter::CREATION | CompletionFilter::ATTRIBUTES
            }
        },
    };
    request.into()
}
