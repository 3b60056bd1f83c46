//! NetrFileEnum ([MS-SRVS] 3.1.4.2), levels 2 and 3.

use super::enumeration::{EnumerationResult, read_level};
use crate::rpc::ndr::{NdrReader, NdrWriter};
use crate::types::AccessMask;
use crate::wire::{DecodeError, utf16_len};

/// The levels of FILE_ENUM_UNION ([MS-SRVS] 2.2.3.2).
const UNION_ARMS: [u32; 2] = [2, 3];

/// Arguments of NetrFileEnum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileEnumRequest {
    /// Name of the server, as the client sent it.
    pub server_name: Option<String>,
    /// Beginning of the requested paths.
    pub base_path: Option<String>,
    /// The user whose opens are requested.
    pub user_name: Option<String>,
    /// The level of information.
    pub level: u32,
    /// The most bytes of entries. All ones stand for no limit.
    pub preferred_maximum_length: u32,
    /// Position at which to continue. `None` if the client cannot continue.
    pub resume_handle: Option<u32>,
}

impl FileEnumRequest {
    /// Decodes the stub.
    pub fn decode(stub: &[u8]) -> Result<FileEnumRequest, DecodeError> {
        let mut r = NdrReader::new(stub);
        Ok(FileEnumRequest {
            server_name: r.unique_string()?,
            base_path: r.unique_string()?,
            user_name: r.unique_string()?,
            level: read_level(&mut r, &UNION_ARMS)?,
            preferred_maximum_length: r.u32()?,
            resume_handle: r.unique_u32()?,
        })
    }
}

/// An open, with the fields of all levels ([MS-SRVS] 2.2.4.7).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FileInfo {
    /// Number of the open.
    pub id: u32,
    /// Access rights of the open ([MS-SMB2] 3.3.4.20).
    pub permissions: AccessMask,
    /// Number of its locks.
    pub locks: u32,
    /// Path of the file, as if the share were on a drive.
    pub path: String,
    /// The user who opened the file.
    pub user: String,
}

impl FileInfo {
    /// Size of the open in a list of this level, in bytes.
    pub fn size(&self, level: u32) -> usize {
        let string = |text: &str| 12 + (utf16_len(text) + 2).next_multiple_of(4);
        if level == 2 { 4 } else { 20 + string(&self.path) + string(&self.user) }
    }
}

/// Results of NetrFileEnum.
pub type FileEnumResponse = EnumerationResult<FileInfo>;

impl FileEnumResponse {
    /// True if lists of this level are supported. Otherwise the status is INVALID_LEVEL.
    pub fn supports(level: u32) -> bool {
        matches!(level, 2 | 3)
    }

    /// Encodes the stub.
    pub fn encode(&self) -> Vec<u8> {
        let whole = self.level == 3;
        let fixed = |file: &FileInfo, w: &mut NdrWriter| {
            w.u32(file.id);
            if whole {
                w.u32(file.permissions.bits());
                w.u32(file.locks);
                w.pointer(true);
                w.pointer(true);
            }
        };
        let deferred = |file: &FileInfo, w: &mut NdrWriter| {
            if whole {
                w.string(&file.path);
                w.string(&file.user);
            }
        };
        self.encode_by(&UNION_ARMS, Self::supports(self.level), fixed, deferred)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::rpc::NetStatus;

    pub(in crate::rpc::srvsvc) fn stub(level: u32) -> Vec<u8> {
        let mut w = NdrWriter::new();
        w.pointer(false);
        w.pointer(true);
        w.string("C:\\demo");
        w.pointer(false);
        w.u32(level);
        w.u32(level);
        w.pointer(true);
        w.u32(0);
        w.pointer(false);
        w.u32(u32::MAX);
        w.unique_u32(None);
        w.finish()
    }

    #[test]
    fn arguments() {
        let request = FileEnumRequest {
            server_name: None,
            base_path: Some("C:\\demo".to_owned()),
            user_name: None,
            level: 3,
            preferred_maximum_length: u32::MAX,
            resume_handle: None,
        };
        assert_eq!(FileEnumRequest::decode(&stub(3)), Ok(request));
    }

    #[test]
    fn results() {
        let file = FileInfo {
            id: 7,
            permissions: AccessMask::READ_DATA,
            locks: 2,
            path: "C:\\demo\\a".to_owned(),
            user: "jane".to_owned(),
        };
        let response = |level, status| FileEnumResponse {
            level,
            entries: vec![file.clone()],
            total_entries: 1,
            resume_handle: Some(0),
            status,
        };
        let stub = response(3, NetStatus::SUCCESS).encode();
        let mut r = NdrReader::new(&stub);
        let read: Vec<u32> = (0..11).map(|_| r.u32().unwrap()).collect();
        assert_eq!(read, [3, 3, 0x20000, 1, 0x20004, 1, 7, 1, 2, 0x20008, 0x2000C]);
        for expected in ["C:\\demo\\a", "jane"] {
            assert_eq!(r.string().as_deref(), Ok(expected));
        }
        assert_eq!((r.u32(), r.unique_u32(), r.u32()), (Ok(1), Ok(Some(0)), Ok(0)));
        let ids = response(2, NetStatus::SUCCESS).encode();
        let without = 6 * 4 + 4 * 4;
        assert_eq!((ids.len(), stub.len()), (without + file.size(2), without + file.size(3)));
        let refused = response(3, NetStatus::ACCESS_DENIED).encode();
        assert_eq!(NdrReader::new(&refused[8..]).pointer(), Ok(false));
    }
}
