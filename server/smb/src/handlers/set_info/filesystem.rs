//! Setting information about the file system ([MS-SMB2] 3.3.5.21.2, [MS-FSA] 2.1.5.16). No class
//! can be set; the status depends on the class.

use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::info::filesystem::FileFsObjectIdInformation;
use holdfast_proto::info::{FileSystemInformationClass as Class, Information};
use holdfast_proto::msg::set_info::SetInfoRequest;
use holdfast_proto::types::AccessMask;

/// Size of FILE_FS_CONTROL_INFORMATION ([MS-FSCC] 2.5.2).
const CONTROL_SIZE: usize = 48;

/// The status with which the request is refused.
pub(super) fn refusal_status(open: &LocalOpen, request: &SetInfoRequest) -> NtStatus {
    let length = request.buffer.len();
    match Class(request.file_info_class) {
        Class::CONTROL | Class::OBJECT_ID if !open.access.contains(AccessMask::WRITE_DATA) => {
            NtStatus::ACCESS_DENIED
        }
        Class::CONTROL if length < CONTROL_SIZE => NtStatus::INFO_LENGTH_MISMATCH,
        Class::OBJECT_ID if length < FileFsObjectIdInformation::MINIMUM => {
            NtStatus::INVALID_INFO_CLASS
        }
        // The status of an object store that does not implement these classes.
        Class::CONTROL | Class::OBJECT_ID => NtStatus::INVALID_PARAMETER,
        // Only local programs may use these classes.
        Class::LABEL | Class::DRIVER_PATH | Class::VOLUME_FLAGS => NtStatus::NOT_SUPPORTED,
        _ => NtStatus::INVALID_INFO_CLASS,
    }
}
