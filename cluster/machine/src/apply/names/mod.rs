//! Commands about names: reservations, renames, deletions and changes that clients watch.

pub mod begin_rename;
pub mod change_reports;
pub mod directory_deletion;
pub mod directory_move;
pub mod duties;
pub mod end_duty;
pub mod name_reservations;
pub mod report_changes;
pub mod reserve_path;
pub mod restore;
pub mod set_delete_pending;
pub mod streams;
