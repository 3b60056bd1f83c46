//! Tools for the operating system that every part of the program uses. None of them knows Holdfast's formats.

pub mod duration;
pub mod evictable_lock;
pub mod files;
pub mod input;
pub mod mounts;
#[cfg(not(madsim))]
pub mod process;
pub mod program;
pub mod schedule;
pub mod service_manager;
pub mod shell;
pub mod size;
