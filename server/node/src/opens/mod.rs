//! Access to the file of an open: the gate, descriptors, I/O that breaks leases first, syncs, and
//! the end of opens.

pub mod descriptors;
pub mod emptiness;
pub mod gate;
pub mod gated_io;
pub mod syncs;
pub mod teardown;
