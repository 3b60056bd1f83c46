//! Commands about opens: create, reconnect, release and close.

pub mod adopt_create_guid;
pub mod app_instance;
pub mod begin_create;
pub mod close_disconnected;
pub mod close_open;
pub mod close_opens;
pub(super) mod closing;
pub mod end_create;
pub mod fail_create;
pub mod grant_create;
pub mod make_resilient;
pub mod new_open;
pub mod open_end;
pub mod open_file;
pub mod reattachment;
pub mod reconnect_open;
pub mod record_open_used;
pub mod record_search_position;
pub mod record_syncs;
pub mod release_open;
pub mod replay;
pub mod set_position;
pub mod staged_create;
pub mod takeover;
