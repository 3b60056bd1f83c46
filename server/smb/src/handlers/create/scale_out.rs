//! What a client of SMB 3 may cache on a scale-out share ([MS-SMB2] 3.3.5.9, 3.3.5.9.8, 3.3.5.9.11).

use holdfast_proto::msg::CreateRequest;
use holdfast_proto::types::{LeaseState, OplockLevel};

/// Reduces a requested lease to read caching, and a batch oplock to level II. Without a cached
/// handle an open cannot be durable, but it can be persistent.
pub(super) fn limit_caching(request: &mut CreateRequest) {
    if request.requested_oplock_level == OplockLevel::BATCH {
        request.requested_oplock_level = OplockLevel::LEVEL_II;
    }
    if let Some(lease) = &mut request.contexts.lease {
        lease.lease_state = lease.lease_state.intersection(LeaseState::READ);
    }
}
