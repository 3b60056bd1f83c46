//! Reasons why a directory cannot be a volume.

use std::path::PathBuf;

use thiserror::Error;

/// Why a directory cannot serve as a volume.
#[derive(Debug, Error)]
pub enum VolumeOpenError {
    /// The root cannot be opened as a directory.
    #[error("{path}: cannot be opened as a directory: {reason}")]
    Root {
        /// The root.
        path: PathBuf,
        /// Error of the operating system.
        reason: String,
    },
    /// The staging directory cannot be made or used.
    #[error("{path}/.holdfast: the staging directory cannot be used: {reason}")]
    Staging {
        /// The root.
        path: PathBuf,
        /// Error of the operating system.
        reason: String,
    },
    /// The file system does not support `user.*` extended attributes.
    #[error(
        "{path}: the file system keeps no extended attributes (user.*), which attributes of files \
         and intent markers need: {reason}"
    )]
    NoExtendedAttributes {
        /// The root.
        path: PathBuf,
        /// Error of the operating system.
        reason: String,
    },
    /// The volume id file cannot be read.
    #[error("{path}: the volume id file cannot be read: {reason}")]
    IdFile {
        /// The root.
        path: PathBuf,
        /// Error of the operating system, or what is wrong with the file.
        reason: String,
    },
    /// The files of the volume are identified by birth times, which the storage does not report to this host.
    #[error(
        "the files of this volume are identified by their creation times, as its first node saw \
         them, but the storage does not report these to this host. Other nodes would not see its \
         locks. Give this host the kernel, file system and mount options that the other nodes have"
    )]
    NoBirthTime,
    /// The kernel is older than 5.6, or something forbids the call.
    #[error("{path}: openat2 is not available (Linux 5.6 or later is needed): {reason}")]
    NoOpenat2 {
        /// The root.
        path: PathBuf,
        /// Error of the operating system.
        reason: String,
    },
    /// The process cannot see its own descriptors in `/proc`.
    #[error("/proc is not mounted or cannot be read: {reason}")]
    NoProc {
        /// Error of the operating system.
        reason: String,
    },
}
