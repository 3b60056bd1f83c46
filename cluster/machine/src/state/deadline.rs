//! Deadlines: rows ordered by time. Only a tick carries one out, after checking that it still applies.

use core::net::IpAddr;

use holdfast_proto::types::{FileKey, OpenId};

use super::file_state::LeaseId;
use super::wait::WaitNumber;

/// What is to be done when a deadline has passed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum DeadlineAction {
    /// Close a disconnected open, if it still has that generation.
    Open { open: OpenId, generation: u64 },
    /// End a lease break of that epoch, if it was not acknowledged.
    Break { file: FileKey, lease: LeaseId, epoch: u16 },
    /// Refuse a request that has waited long enough.
    Wait(WaitNumber),
    /// Assign a floating address: its last holder certainly does not have it any more.
    Address(IpAddr),
}
