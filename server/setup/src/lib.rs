//! The commands that build a cluster: from an installed package or a Samba server, and with new disks later.

pub mod disks;
mod empty_disk;
pub mod from_samba;
pub mod host;
