//! The settings of a share.

use holdfast_proto::types::VolumeId;

use super::{DirectoryLeases, SharePolicy};

/// A share, as administrators see it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct ShareSettings {
    pub name: String,
    pub comment: String,
    pub volume: VolumeId,
    /// Path within the volume; empty for its root.
    pub path: String,
    pub continuously_available: bool,
    pub encrypt: bool,
    pub read_only: bool,
    /// CATimeout: how long a persistent open waits for its client, in milliseconds.
    pub ca_timeout_millis: u64,
    /// Other nodes take over the opens of a failed node as soon as its node lease has expired, without a fence proof.
    /// All shares of a volume have the same value.
    pub timed: bool,
    /// Clients that do not sign their requests may use the share, unless it is encrypted.
    pub accept_unsigned: bool,
    /// The server follows symbolic links whose target lies in the share. Otherwise it reports each link to the client,
    /// which follows the link itself.
    pub follow_links: bool,
    /// Durable opens are in the log before their clients get the response. Otherwise they are recorded soon after.
    pub record_durable_first: bool,
    /// Listings leave out what the user may not read.
    pub hide_unreadable: bool,
    /// Mode of new files on the host. `None`: what the directory's default ACL gives, and 0600 without one.
    pub file_mode: Option<u32>,
    /// Mode of new directories on the host. `None`: what the parent's default ACL gives, and 0700 without one.
    pub directory_mode: Option<u32>,
    pub directory_leases: DirectoryLeases,
    pub policy: SharePolicy,
}
