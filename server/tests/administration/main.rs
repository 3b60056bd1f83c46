//! Runs administrative commands of the program against a node of their own.

#![allow(clippy::disallowed_methods, reason = "it waits for real processes")]

mod adoption;
mod apply;
mod audit_log;
mod built_in_names;
mod host_checks;
mod input_files;
mod limits;
mod overlapping_shares;
mod restored_cluster;
mod service;
mod settings_import;
mod support;
mod user_import;
mod versions;
