//! Tree connects ([MS-SMB2] 3.3.1.9).

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::command::{ShareEntry, ShareSettings};
use holdfast_cluster::state::{ClusterState, ShareRecord};
use holdfast_proto::types::{AccessMask, ShareId, Sid};
use holdfast_vfs::unix_rights::StrictPermissions;
use holdfast_vfs::{DirRef, UnixOwner};
use holdfast_vfs::{VfsFile, VfsResult};

use crate::access::{self, AccessToken};
use crate::volume::Volume;

/// A tree connect to a share of files. The share's settings are those of the moment at which
/// the client connected.
#[derive(Clone, Debug)]
pub struct DiskTree {
    /// TreeId.
    pub id: u32,
    /// The share in the cluster's state. A share that is removed and added again under the same
    /// name has another id.
    pub share: ShareId,
    pub settings: ShareSettings,
    /// MaximalAccess: all rights that the user can be granted here.
    pub maximal_access: AccessMask,
    /// [`ClusterState::access_changed_index`] of the state from which `maximal_access` follows.
    pub access_changed: u64,
    /// Kinds of events on the share that are written to the audit log, as a bit mask.
    pub audit: u32,
    /// The volume that the share is on.
    pub volume: Volume,
    /// The share's own directory on the volume, or the user's home directory.
    pub root: DirRef,
}

/// The security descriptor that applies to an open file on a share.
pub async fn security_descriptor(
    settings: &ShareSettings,
    file: &dyn VfsFile,
) -> VfsResult<Option<Bytes>> {
    match strict_permissions(settings) {
        Some(strict) => file.strict_security_descriptor(strict).await,
        None => file.security_descriptor().await,
    }
}

/// The Unix ids to which a user's new files belong on a share. `None`: the node's account.
///
/// The ids of a host account follow those in the user's settings, and take precedence. In both, the primary group
/// directly follows the user id.
pub fn owner_of_new_files(settings: &ShareSettings, token: AccessToken<'_>) -> Option<UnixOwner> {
    if !settings.policy.unix_owners {
        return None;
    }
    let id_in = |sid: &Sid, sid_of: fn(u32) -> Sid| {
        // To `chown`, the largest id means "unchanged".
        sid.sub_authorities.last().copied().filter(|id| *id != u32::MAX && *sid == sid_of(*id))
    };
    token.groups.iter().enumerate().rev().find_map(|(index, sid)| {
        let user = id_in(sid, Sid::unix_user)?;
        let group = token.groups.get(index + 1).and_then(|next| id_in(next, Sid::unix_group));
        Some(UnixOwner { user, group })
    })
}

/// The view of a volume whose paths resolve to the security descriptors that apply on a share.
pub fn volume_for_share(volume: &Volume, settings: &ShareSettings) -> Volume {
    let strict =
        strict_permissions(settings).and_then(|strict| volume.with_strict_permissions(strict));
    strict.unwrap_or_else(|| volume.clone())
}

fn strict_permissions(settings: &ShareSettings) -> Option<StrictPermissions> {
    let strict = StrictPermissions::new(settings.file_mode, settings.directory_mode)
        .with_acl_xattr_rules(settings.policy.acl_xattr_rules)
        .with_outdated_descriptors(settings.policy.keep_acls_after_chmod);
    settings.policy.strict_permissions.then_some(strict)
}

/// All rights that a user can be granted on a share.
pub fn maximal_access(
    settings: &ShareSettings,
    entries: &[ShareEntry],
    token: AccessToken<'_>,
) -> AccessMask {
    let granted = access::granted_by_share(entries, token);
    if settings.read_only { granted & access::SHARE_READ } else { granted }
}

/// Kinds of events that are written to the audit log for a share: those of the share and of the
/// whole cluster.
pub fn audit_mask(state: &ClusterState, share: &ShareRecord) -> u32 {
    state.cluster().map_or(0, |cluster| cluster.audit) | share.audit
}

/// An entry of Session.TreeConnectTable.
#[derive(Clone, Debug)]
pub enum TreeConnect {
    /// A share of files.
    Disk(Arc<DiskTree>),
    /// IPC$, with its TreeId.
    Ipc(u32),
}

impl TreeConnect {
    /// TreeId.
    pub fn id(&self) -> u32 {
        match self {
            TreeConnect::Disk(tree) => tree.id,
            TreeConnect::Ipc(id) => *id,
        }
    }

    /// TreeConnect.Share.EncryptData.
    pub fn encrypt(&self) -> bool {
        match self {
            TreeConnect::Disk(tree) => tree.settings.encrypt,
            TreeConnect::Ipc(_) => false,
        }
    }

    /// True if the share may be used from this address.
    pub fn admits(&self, client: Option<IpAddr>) -> bool {
        match self {
            TreeConnect::Disk(tree) => tree.settings.policy.admits(client),
            TreeConnect::Ipc(_) => true,
        }
    }

    /// True if clients that cannot sign may use the tree connect. IPC$ is open to all clients of
    /// the session.
    pub fn accepts_unsigned(&self) -> bool {
        match self {
            TreeConnect::Disk(tree) => tree.settings.accept_unsigned,
            TreeConnect::Ipc(_) => true,
        }
    }
}
