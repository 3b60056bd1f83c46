//! Copies in a repository of restic, which encrypts, removes duplicates, resumes and speaks the protocols of the targets.

pub mod cluster_access;
mod locks;
pub mod options;
mod patterns;
pub mod program;
pub mod repository;
pub mod setup;
pub mod writer;
