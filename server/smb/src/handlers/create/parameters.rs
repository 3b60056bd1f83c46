//! Checks the parameters of a CREATE ([MS-SMB2] 2.2.13, [MS-FSA] 2.1.5.1, phase 1). Pure.

use holdfast_proto::NtStatus;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::msg::create::ImpersonationLevel;
use holdfast_proto::types::{AccessMask, CreateDisposition, CreateOptions, FileAttributes};
use holdfast_vfs::SETTABLE_ATTRIBUTES;

use super::name::NameEnding;

/// Options that are refused because they have no meaning. Other unknown ones are ignored, as
/// clients expect.
const INVALID_OPTIONS: CreateOptions = CreateOptions(0xFF00_0000);
/// Options that are not supported: OPEN_BY_FILE_ID, RESERVE_OPFILTER, and 0x80, which Windows calls
/// CREATE_TREE_CONNECTION.
const UNSUPPORTED_OPTIONS: CreateOptions =
    CreateOptions(CreateOptions::OPEN_BY_FILE_ID.0 | CreateOptions::RESERVE_OPFILTER.0 | 0x80);
/// Options that are valid together with DIRECTORY_FILE: ValidDirectoryCreateOptions of [MS-FSA], and the one option
/// beyond them that a server must ignore ([MS-SMB2] 2.2.13).
const DIRECTORY_OPTIONS: CreateOptions =
    CreateOptions(0x00A1_F533).union(CreateOptions::DISALLOW_EXCLUSIVE);
/// The attributes that [MS-FSCC] 2.6 defines. Those that are not supported are ignored: programs
/// that copy a file pass on whatever attributes its source has.
const DEFINED_ATTRIBUTES: FileAttributes = SETTABLE_ATTRIBUTES
    .union(FileAttributes::DIRECTORY)
    .union(FileAttributes::NORMAL)
    .union(FileAttributes::SPARSE_FILE)
    .union(FileAttributes::REPARSE_POINT)
    .union(FileAttributes::COMPRESSED)
    .union(FileAttributes::ENCRYPTED)
    .union(FileAttributes::INTEGRITY_STREAM)
    .union(FileAttributes::NO_SCRUB_DATA)
    .union(FileAttributes::RECALL_ON_OPEN)
    .union(FileAttributes::PINNED)
    .union(FileAttributes::UNPINNED)
    .union(FileAttributes::RECALL_ON_DATA_ACCESS);
/// Access rights that have no meaning.
const INVALID_ACCESS: AccessMask = AccessMask(0x0CE0_FE00);

/// Refuses parameters that contradict each other, or that are not supported.
pub fn check(request: &CreateRequest) -> Result<(), NtStatus> {
    if request.impersonation_level.0 > ImpersonationLevel::DELEGATE.0 {
        return Err(NtStatus::BAD_IMPERSONATION_LEVEL);
    }
    let options = request.create_options;
    let disposition = request.create_disposition;
    let directory = options.contains(CreateOptions::DIRECTORY_FILE);
    let contradicts_directory = directory
        && (options.contains(CreateOptions::NON_DIRECTORY_FILE)
            || is_only_valid_for_files(request));
    if contradicts_directory
        || options.intersects(INVALID_OPTIONS)
        || disposition.0 > CreateDisposition::OVERWRITE_IF.0
        || request.share_access.bits() & !0x7 != 0
        || !DEFINED_ATTRIBUTES.contains(request.file_attributes)
    {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    if options.intersects(UNSUPPORTED_OPTIONS) {
        return Err(NtStatus::NOT_SUPPORTED);
    }
    if directory && !options.without(DIRECTORY_OPTIONS).is_empty() {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    let encrypted = request.file_attributes.contains(FileAttributes::ENCRYPTED);
    if encrypted && disposition.creates() {
        // A file that should be encrypted must not be stored in the clear.
        return Err(NtStatus::ACCESS_DENIED);
    }
    if options.contains(CreateOptions::NO_EA_KNOWLEDGE) && request.contexts.ext_attributes.is_some()
    {
        return Err(NtStatus::ACCESS_DENIED);
    }
    Ok(())
}

/// Refuses parameters that contradict the end of the name.
pub fn check_ending(request: &CreateRequest, ending: NameEnding) -> Result<(), NtStatus> {
    let options = request.create_options;
    match ending {
        NameEnding::Backslash if options.contains(CreateOptions::NON_DIRECTORY_FILE) => {
            Err(NtStatus::OBJECT_NAME_INVALID)
        }
        NameEnding::DataStream if options.contains(CreateOptions::DIRECTORY_FILE) => {
            Err(NtStatus::NOT_A_DIRECTORY)
        }
        NameEnding::DirectoryIndex if is_only_valid_for_files(request) => {
            Err(NtStatus::INVALID_PARAMETER)
        }
        _ => Ok(()),
    }
}

/// True for a disposition or an attribute that no directory can have.
fn is_only_valid_for_files(request: &CreateRequest) -> bool {
    request.create_disposition.overwrites()
        || request.file_attributes.contains(FileAttributes::TEMPORARY)
}

/// The effective DesiredAccess, with generic rights replaced by specific ones. MAXIMUM_ALLOWED
/// stays in it.
pub fn desired_access(
    request: &CreateRequest,
    privileges: AccessMask,
) -> Result<AccessMask, NtStatus> {
    let options = request.create_options;
    let desired = match options.contains(CreateOptions::NO_INTERMEDIATE_BUFFERING) {
        // 3.3.5.9: an unbuffered open cannot append.
        true => request.desired_access.without(AccessMask::APPEND_DATA),
        false => request.desired_access,
    };
    if desired.is_empty() || desired.intersects(INVALID_ACCESS) {
        return Err(NtStatus::ACCESS_DENIED);
    }
    // [MS-DTYP] 2.5.3.2: no security descriptor grants this right.
    if desired.without(privileges).contains(AccessMask::ACCESS_SYSTEM_SECURITY) {
        return Err(NtStatus::PRIVILEGE_NOT_HELD);
    }
    let desired = desired.map_generic();
    if options.contains(CreateOptions::DELETE_ON_CLOSE) && !desired.contains(AccessMask::DELETE) {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    Ok(desired)
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::{OplockLevel, ShareAccess};

    use super::*;

    fn request(create_options: CreateOptions) -> CreateRequest {
        CreateRequest {
            security_flags: 0,
            requested_oplock_level: OplockLevel::NONE,
            impersonation_level: ImpersonationLevel::IMPERSONATION,
            desired_access: AccessMask::MAXIMUM_ALLOWED,
            file_attributes: FileAttributes::NONE,
            share_access: ShareAccess::NONE,
            create_disposition: CreateDisposition::OPEN_IF,
            create_options,
            name: "f".to_owned(),
            contexts: Default::default(),
        }
    }

    /// The status that Windows returns for each option alone.
    #[test]
    fn options_one_by_one() {
        for bit in 0..32 {
            let expected = match bit {
                7 | 13 | 20 => Err(NtStatus::NOT_SUPPORTED),
                24.. => Err(NtStatus::INVALID_PARAMETER),
                _ => Ok(()),
            };
            assert_eq!(check(&request(CreateOptions(1 << bit))), expected, "bit {bit}");
        }
    }

    #[test]
    fn directories_have_fewer_options() {
        let with = |options| check(&request(CreateOptions::DIRECTORY_FILE | options));
        assert_eq!(with(CreateOptions::OPEN_FOR_BACKUP_INTENT), Ok(()));
        assert_eq!(with(CreateOptions::SEQUENTIAL_ONLY), Err(NtStatus::INVALID_PARAMETER));
        let overwriting = CreateRequest {
            create_disposition: CreateDisposition::OVERWRITE_IF,
            ..request(CreateOptions::DIRECTORY_FILE)
        };
        assert_eq!(check(&overwriting), Err(NtStatus::INVALID_PARAMETER));
    }

    /// [MS-SMB2] 2.2.13.
    #[test]
    fn options_that_a_server_must_ignore_are_ignored_for_directories() {
        for option in [0x10, 0x20, 0x100, 0x400, 0x1_0000, 0x2_0000, 0x80_0000] {
            let options = CreateOptions::DIRECTORY_FILE | CreateOptions(option);
            assert_eq!(check(&request(options)), Ok(()), "{option:#x}");
        }
    }

    #[test]
    fn access_that_is_asked_for() {
        let desired = |access, options| {
            let request = CreateRequest { desired_access: access, ..request(options) };
            super::desired_access(&request, AccessMask::NONE)
        };
        let unbuffered = CreateOptions::NO_INTERMEDIATE_BUFFERING;
        let appending = AccessMask::APPEND_DATA;
        assert_eq!(desired(appending, CreateOptions::NONE), Ok(appending));
        assert_eq!(desired(appending, unbuffered), Err(NtStatus::ACCESS_DENIED));
        assert_eq!(
            desired(appending | AccessMask::READ_DATA, unbuffered),
            Ok(AccessMask::READ_DATA)
        );
        let deleting = CreateOptions::DELETE_ON_CLOSE;
        assert_eq!(desired(AccessMask::READ_DATA, deleting), Err(NtStatus::INVALID_PARAMETER));
        assert_eq!(desired(AccessMask::GENERIC_ALL, deleting), Ok(AccessMask::FILE_ALL));
        for nothing in [AccessMask::NONE, AccessMask(0x0400_0000), AccessMask(0x0800_0000)] {
            assert_eq!(desired(nothing, CreateOptions::NONE), Err(NtStatus::ACCESS_DENIED));
        }
    }
}
