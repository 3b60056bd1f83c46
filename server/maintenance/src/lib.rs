//! What root does beside a node: the mount helper, and the service for notifications, quotas, scrubs and backups, with the commands
//! that do the same work on request.

pub mod backup;
mod incident;
pub mod jobs;
pub mod local_node;
pub mod mandate;
pub mod mount_helper;
pub mod quota;
pub mod restore;
pub mod scrub;
pub mod service;
mod state_directory;
mod tree;
pub mod tunnel;
pub mod volume_job;
