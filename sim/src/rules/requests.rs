//! Requests that several topics send.

use bytes::Bytes;
use holdfast_proto::fsctl::{CtlCode, FsctlPayload};
use holdfast_proto::info::file::{FileDispositionInformation, FileRenameInformation};
use holdfast_proto::info::{FileInformationClass, Information};
use holdfast_proto::msg::change_notify::ChangeNotifyFlags;
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleRequestV2, LeaseContext, LeaseFlags, LeaseV2,
};
use holdfast_proto::msg::ioctl::IoctlFlags;
use holdfast_proto::msg::lock::{LockElement, LockFlags};
use holdfast_proto::msg::query_directory::QueryDirectoryFlags;
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::msg::{
    ChangeNotifyRequest, CreateRequest, IoctlRequest, LockRequest, QueryDirectoryRequest,
    QueryInfoRequest, Request, SetInfoRequest, WriteRequest,
};
use holdfast_proto::types::{
    AccessMask, CompletionFilter, CreateDisposition, CreateOptions, FileId, Guid, LeaseState,
    ShareAccess,
};

/// Bytes that a response may have.
const OUTPUT_MAX: u32 = 16 << 10;

/// Reading and writing data, and reading attributes.
pub const READ_WRITE: AccessMask =
    AccessMask::READ_DATA.union(AccessMask::WRITE_DATA).union(AccessMask::READ_ATTRIBUTES);

/// Opens an existing file or directory, and shares everything.
pub fn open(name: &str, desired_access: AccessMask) -> CreateRequest {
    CreateRequest {
        name: name.to_owned(),
        desired_access,
        share_access: ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE,
        create_disposition: CreateDisposition::OPEN,
        ..CreateRequest::default()
    }
}

/// Creates a file.
pub fn create(name: &str, desired_access: AccessMask) -> CreateRequest {
    CreateRequest { create_disposition: CreateDisposition::CREATE, ..open(name, desired_access) }
}

pub fn create_directory(name: &str) -> CreateRequest {
    let create_options = CreateOptions::DIRECTORY_FILE;
    CreateRequest { create_options, ..create(name, AccessMask::READ_ATTRIBUTES) }
}

pub fn lease(lease_key: Guid, lease_state: LeaseState, is_v2: bool) -> LeaseContext {
    let v2 = is_v2.then_some(LeaseV2 { parent_lease_key: Guid::ZERO, epoch: 0 });
    LeaseContext { lease_key, lease_state, flags: LeaseFlags::NONE, v2 }
}

pub fn durable_flags(is_persistent: bool) -> DurableHandleFlags {
    if is_persistent { DurableHandleFlags::PERSISTENT } else { DurableHandleFlags::NONE }
}

pub fn durable(create_guid: Guid, is_persistent: bool, timeout: u32) -> DurableHandleRequestV2 {
    DurableHandleRequestV2 { timeout, flags: durable_flags(is_persistent), create_guid }
}

pub fn write(file_id: FileId, offset: u64, length: usize) -> Request {
    let data = vec![1; length].into();
    WriteRequest { file_id, offset, data, ..WriteRequest::default() }.into()
}

/// Locks one byte exclusively, without waiting.
pub fn lock(file_id: FileId, offset: u64) -> Request {
    lock_with(file_id, offset, LockFlags::EXCLUSIVE_LOCK | LockFlags::FAIL_IMMEDIATELY)
}

pub fn lock_with(file_id: FileId, offset: u64, flags: LockFlags) -> Request {
    let locks = vec![LockElement { offset, length: 1, flags }];
    LockRequest { file_id, locks, ..LockRequest::default() }.into()
}

pub fn set_info(
    file_id: FileId,
    class: FileInformationClass,
    information: &impl Information,
) -> Request {
    let buffer: Bytes = information.to_bytes();
    SetInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: class.0,
        additional_information: 0,
        file_id,
        buffer,
    }
    .into()
}

pub fn delete(file_id: FileId) -> Request {
    let information = FileDispositionInformation { delete_pending: true };
    set_info(file_id, FileInformationClass::DISPOSITION, &information)
}

pub fn new_name(name: &str, replace_if_exists: bool) -> FileRenameInformation {
    FileRenameInformation { replace_if_exists, root_directory: 0, name: name.to_owned() }
}

pub fn rename(file_id: FileId, name: &str, replace_if_exists: bool) -> Request {
    set_info(file_id, FileInformationClass::RENAME, &new_name(name, replace_if_exists))
}

pub fn query_info(file_id: FileId, class: FileInformationClass) -> Request {
    QueryInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: class.0,
        output_buffer_length: OUTPUT_MAX,
        file_id,
        ..QueryInfoRequest::default()
    }
    .into()
}

pub fn query_all(file_id: FileId) -> Request {
    query_info(file_id, FileInformationClass::ALL_INFORMATION)
}

pub fn list(file_id: FileId, flags: QueryDirectoryFlags) -> Request {
    QueryDirectoryRequest {
        file_information_class: FileInformationClass::DIRECTORY.0,
        flags,
        file_index: 0,
        file_id,
        file_name: "*".to_owned(),
        output_buffer_length: OUTPUT_MAX,
    }
    .into()
}

pub fn fsctl(file_id: FileId, ctl_code: CtlCode, payload: &impl FsctlPayload) -> Request {
    let input = payload.to_bytes();
    let flags = IoctlFlags::IS_FSCTL;
    IoctlRequest { ctl_code, file_id, input, flags, ..IoctlRequest::default() }.into()
}

/// Watches for changes of names and sizes.
pub fn watch(file_id: FileId, is_tree: bool) -> ChangeNotifyRequest {
    ChangeNotifyRequest {
        flags: if is_tree { ChangeNotifyFlags::WATCH_TREE } else { ChangeNotifyFlags::NONE },
        output_buffer_length: 16 << 10,
        file_id,
        completion_filter: CompletionFilter::NAMES | CompletionFilter::SIZE,
    }
}
