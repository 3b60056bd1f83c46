//! SHARE_INFO of several levels ([MS-SRVS] 2.2.4.22 to 2.2.4.29), as parts of one record.

use crate::rpc::ndr::NdrWriter;
use crate::types::flags::wire_flags;

wire_flags! {
    /// Share types ([MS-SRVS] 2.2.2.4).
    ShareType: u32 {
        PRINTQ = 0x0000_0001;
        DEVICE = 0x0000_0002;
        IPC = 0x0000_0003;
        CLUSTER_FS = 0x0200_0000;
        CLUSTER_SOFS = 0x0400_0000;
        CLUSTER_DFS = 0x0800_0000;
        TEMPORARY = 0x4000_0000;
        SPECIAL = 0x8000_0000;
    }
}

impl ShareType {
    /// A share of files: no bit at all.
    pub const DISKTREE: ShareType = ShareType::NONE;
}

wire_flags! {
    /// shi1005_flags ([MS-SRVS] 2.2.4.29).
    Share1005Flags: u32 {
        DFS = 0x0000_0001;
        DFS_ROOT = 0x0000_0002;
        CSC_MASK_EXT = 0x0000_0030;
        RESTRICT_EXCLUSIVE_OPENS = 0x0000_0100;
        FORCE_SHARED_DELETE = 0x0000_0200;
        ALLOW_NAMESPACE_CACHING = 0x0000_0400;
        ACCESS_BASED_DIRECTORY_ENUM = 0x0000_0800;
        FORCE_LEVELII_OPLOCK = 0x0000_1000;
        ENABLE_HASH = 0x0000_2000;
        ENABLE_CA = 0x0000_4000;
        ENCRYPT_DATA = 0x0000_8000;
        COMPRESS_DATA = 0x0010_0000;
    }
}

/// Properties of a share, with the fields of all levels.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShareInfo {
    /// Name of the share.
    pub name: String,
    /// Type of the share.
    pub share_type: ShareType,
    /// Description for people.
    pub remark: String,
    /// The most users at the same time. [`u32::MAX`] stands for no limit.
    pub max_uses: u32,
    /// Number of current users.
    pub current_uses: u32,
    /// Path of the share for clients. It does not disclose the real one.
    pub path: String,
    /// Further properties of the share.
    pub flags: Share1005Flags,
    /// The security descriptor of the share, in self-relative form. Empty if it is not disclosed.
    pub security_descriptor: Vec<u8>,
}

impl ShareInfo {
    /// Size of the share in a list of this level, in bytes.
    pub fn size(&self, level: u32) -> usize {
        let mut w = NdrWriter::new();
        if let Some(level) = ShareLevel::from_wire(level) {
            level.encode_fixed(self, &mut w);
            level.encode_deferred(self, &mut w);
        }
        w.finish().len()
    }
}

/// The levels of information about a share.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ShareLevel {
    Name,
    Remark,
    Uses,
    Permissions,
    Flags501,
    Flags1005,
}

impl ShareLevel {
    pub(super) fn from_wire(level: u32) -> Option<ShareLevel> {
        match level {
            0 => Some(ShareLevel::Name),
            1 => Some(ShareLevel::Remark),
            2 => Some(ShareLevel::Uses),
            501 => Some(ShareLevel::Flags501),
            502 => Some(ShareLevel::Permissions),
            1005 => Some(ShareLevel::Flags1005),
            _ => None,
        }
    }

    /// Encodes the structure without the targets of its pointers.
    pub(super) fn encode_fixed(self, share: &ShareInfo, w: &mut NdrWriter) {
        if self == ShareLevel::Flags1005 {
            w.u32(share.flags.0);
            return;
        }
        w.pointer(true);
        if self == ShareLevel::Name {
            return;
        }
        w.u32(share.share_type.0);
        w.pointer(true);
        match self {
            ShareLevel::Uses | ShareLevel::Permissions => {
                // Permissions, which only share-level security used.
                w.u32(0);
                w.u32(share.max_uses);
                w.u32(share.current_uses);
                w.pointer(true);
                w.pointer(false);
                if self == ShareLevel::Permissions {
                    w.u32(share.security_descriptor.len() as u32);
                    w.pointer(!share.security_descriptor.is_empty());
                }
            }
            ShareLevel::Flags501 => w.u32(share.flags.0 & Share1005Flags::CSC_MASK_EXT.0),
            ShareLevel::Name | ShareLevel::Remark | ShareLevel::Flags1005 => {}
        }
    }

    /// Encodes the targets of the pointers, in their order.
    pub(super) fn encode_deferred(self, share: &ShareInfo, w: &mut NdrWriter) {
        match self {
            ShareLevel::Flags1005 => {}
            ShareLevel::Name => w.string(&share.name),
            ShareLevel::Remark | ShareLevel::Flags501 => {
                w.string(&share.name);
                w.string(&share.remark);
            }
            ShareLevel::Uses | ShareLevel::Permissions => {
                w.string(&share.name);
                w.string(&share.remark);
                w.string(&share.path);
                if self == ShareLevel::Permissions && !share.security_descriptor.is_empty() {
                    w.u32(share.security_descriptor.len() as u32);
                    w.bytes(&share.security_descriptor);
                }
            }
        }
    }
}
