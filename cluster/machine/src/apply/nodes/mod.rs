//! Commands about nodes: join, leave, removal, suspicion, fencing, and the health of their storage.

pub mod clear_suspicion;
pub mod fence_node;
pub mod incarnation_end;
pub mod join_node;
pub mod leave_node;
pub mod lost_sessions;
pub mod record_fencing;
pub mod remove_node;
pub mod report_volumes;
pub mod suspect_node;
