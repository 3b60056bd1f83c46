//! The mounts of this host, and how a node without root's rights gets a new one.

mod remount;
mod request;
mod table;

pub use remount::{UnmountMode, mount, unmount};
pub use request::RemountRequest;
pub use table::MountTable;
