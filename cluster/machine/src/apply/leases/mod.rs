//! Commands about leases and oplocks: breaks, acknowledgements and withdrawal.

pub mod ack_lease_break;
pub mod ack_oplock_break;
pub mod break_for_io;
pub mod break_handles;
pub mod break_listing;
pub mod break_sent;
pub mod directory_leases;
pub mod grant_barrier_passed;
pub mod lease_breaks;
pub mod withdraw_lease;
