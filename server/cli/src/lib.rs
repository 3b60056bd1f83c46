//! The administrative commands of `holdfast`, with a module for each noun.

pub mod acl;
pub mod address;
pub mod apply;
pub mod audit;
pub mod cluster;
pub mod config;
pub mod console;
pub mod doctor;
pub mod domain;
pub mod file;
pub mod group;
pub mod mac_metadata;
pub mod node;
pub mod privilege;
pub mod replaced;
pub mod restore;
pub mod session;
pub mod share;
mod sizes;
pub mod snapshot;
pub mod status;
pub mod user;
pub mod verify;
pub mod volume;
pub mod why;
