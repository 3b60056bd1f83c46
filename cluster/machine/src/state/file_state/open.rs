//! The Open of [MS-SMB2] 3.3.1.10, as far as it outlives a connection.
//!
//! Invariant: an open is bound to one session on one incarnation, or it waits for its client until its deadline. Each
//! time the open is reattached, its generation rises, and references to older generations are invalid.

use std::sync::Arc;

use holdfast_proto::types::{
    AccessMask, ClientGuid, CreateAction, CreateDisposition, CreateGuid, CreateOptions,
    FileAttributes, LeaseKey, OpenId, SessionId, ShareAccess, ShareId, Sid,
};
use imbl::OrdMap;

use super::lease::LeaseId;
use super::share_modes::ShareMode;
use crate::collections::LazyBox;
use crate::command::{
    AppInstance, FileLocation, LeaseName, NodeIncarnation, OpenDurability, OpenRef,
};
use crate::log_time::LogTime;
use crate::state::path_quota::excess_path_bytes;

/// What an open belongs to now.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum OpenBinding {
    /// A session serves the open.
    Bound { incarnation: NodeIncarnation, session: SessionId },
    /// The open waits for its client at least until the deadline: see [`crate::state::ClusterState::expiry_of`].
    Disconnected { deadline: LogTime },
    /// The close of the open may delete its name, and waits for a storage step. No client can use or reclaim it, but its share
    /// mode and locks still count. `session` has served it last.
    Closing { session: Option<SessionId>, cause: CloseCause },
}

/// What closes an open. Decides which leases on its directory break.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum CloseCause {
    /// The client. `unchanged`: the directory's listing shows no change that was not reported.
    Client { unchanged: bool },
    /// The server: at the end of the open's session, node or timeout, or because it conflicts with a request.
    Server,
}

/// An open.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Open {
    pub id: OpenId,
    pub generation: u64,
    pub binding: OpenBinding,
    pub client_guid: ClientGuid,
    /// Shared with other opens of the same user, to save memory.
    pub owner: Arc<Sid>,
    pub share: ShareId,
    pub location: FileLocation,
    pub desired_access_raw: AccessMask,
    pub access: AccessMask,
    pub share_access: ShareAccess,
    pub disposition: CreateDisposition,
    pub create_options_raw: CreateOptions,
    pub create_options: CreateOptions,
    pub file_attributes: FileAttributes,
    /// The granted durability and its timeout.
    pub durability: OpenDurability,
    pub create_guid: Option<CreateGuid>,
    /// Open.IsReplayEligible is FALSE. The client has used the open, so that its CREATE cannot be under way any more,
    /// or the open never was eligible.
    pub used: bool,
    /// Key of the open's lease. The lease is in the state of the same file.
    pub lease_key: Option<LeaseKey>,
    /// The oplock level that was last reported to the client; 0 without an oplock. What the client may cache is in the
    /// state of the same file, as for a lease.
    pub oplock: u8,
    pub channel_sequence: u16,
    /// What the CREATE did. The response to a replay repeats it.
    pub action: CreateAction,
    /// LockSequenceArray: only valid entries, by index.
    pub lock_sequences: OrdMap<u8, u8>,
    /// Position of a directory's listing: search pattern and last returned name.
    pub search: LazyBox<Option<(String, String)>>,
    /// The barriers of the open's grants are known to be passed.
    pub barrier_passed: bool,
    /// The path before the last rename. The client may still use it, because the response to the rename may be lost.
    pub former_path: LazyBox<Option<String>>,
    /// The application instance that opened the file, if its CREATE named one.
    pub app_instance: LazyBox<Option<AppInstance>>,
    /// FilePositionInformation and FileModeInformation, as its client set them.
    pub position: u64,
    pub mode: u32,
    /// The client watches the directory with everything beneath it.
    pub watches_tree: bool,
    /// The client has negotiated Apple's extensions.
    pub is_apple_client: bool,
}

impl Open {
    /// This open in its present generation.
    pub fn open_ref(&self) -> OpenRef {
        OpenRef { open: self.id, generation: self.generation }
    }

    /// The incarnation and session that serve the open; none while it waits for its client.
    pub fn bound_to(&self) -> Option<(NodeIncarnation, SessionId)> {
        match self.binding {
            OpenBinding::Bound { incarnation, session } => Some((incarnation, session)),
            OpenBinding::Disconnected { .. } | OpenBinding::Closing { .. } => None,
        }
    }

    /// True while the close of the open waits for a storage step.
    pub fn is_closing(&self) -> bool {
        matches!(self.binding, OpenBinding::Closing { .. })
    }

    /// True while no session serves the open.
    pub fn is_disconnected(&self) -> bool {
        self.bound_to().is_none()
    }

    /// Open.IsPersistent.
    pub fn is_persistent(&self) -> bool {
        matches!(self.durability, OpenDurability::Persistent { .. })
    }

    /// How long the open waits for its client, in milliseconds; none if it does not wait.
    pub fn timeout_millis(&self) -> Option<u64> {
        match self.durability {
            OpenDurability::None => None,
            OpenDurability::Durable { timeout_millis }
            | OpenDurability::Persistent { timeout_millis }
            | OpenDurability::Resilient { timeout_millis } => Some(timeout_millis),
        }
    }

    /// True if the open is resilient (Open.IsResilient) and not persistent. While its client is disconnected, others
    /// may take what it caches, and the open stays.
    pub fn is_resilient(&self) -> bool {
        matches!(self.durability, OpenDurability::Resilient { .. })
    }

    /// The open's lease, or its oplock.
    pub fn lease_id(&self) -> Option<LeaseId> {
        let oplock = (self.oplock != 0).then_some(LeaseName::Oplock(self.id));
        let key = self.lease_key.map(LeaseName::Key).or(oplock)?;
        Some(LeaseId { client_guid: self.client_guid, key })
    }

    /// The access of the open, and what it shares with others.
    pub(crate) fn share_mode(&self) -> ShareMode {
        ShareMode { access: self.access, share: self.share_access }
    }

    /// True if the content may be changed through the open.
    pub fn may_write(&self) -> bool {
        self.access.intersects(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA)
    }

    /// True if data is on stable storage as soon as a WRITE through the open is answered.
    pub fn writes_are_stable(&self) -> bool {
        self.create_options.contains(CreateOptions::WRITE_THROUGH) || !self.may_write()
    }

    /// Bytes of its location and former path that count towards the path quota.
    pub(crate) fn excess_path_bytes(&self) -> u64 {
        excess_path_bytes(
            self.location.approximate_size() + self.former_path.as_ref().map_or(0, String::len),
        )
    }

    /// True if a client that never got the response to its CREATE can still find the open. Either the client can send
    /// the CREATE again ([MS-SMB2] 3.3.5.9.10), or it had the open before.
    pub fn is_recoverable_without_response(&self) -> bool {
        let is_replayable = self.create_guid.is_some() && (!self.used || self.is_persistent());
        is_replayable || self.is_reattached()
    }

    /// True once a reconnect or a replay has bound the open to another session.
    pub fn is_reattached(&self) -> bool {
        self.generation > 1
    }

    /// FILE_DELETE_ON_CLOSE was requested at its CREATE.
    pub fn deletes_on_close(&self) -> bool {
        self.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
    }
}
