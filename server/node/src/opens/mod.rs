//! Operations on opens: access to their files, I/O that breaks leases first, syncs, and their end.

pub mod cached_writes;
pub mod emptiness;
pub mod end;
pub mod file_access;
pub mod gated_io;
pub mod syncs;
pub mod teardown;
