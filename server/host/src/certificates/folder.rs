//! A node's folder of certificates.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use holdfast_cluster::raft::PeerCredentials;
use holdfast_proto::types::{Guid, NodeId};

use super::{CertificatesError, Parcel, at, make_private};
use crate::folder::write_whole;

/// The folder of certificates that a node's configuration names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CertificateFolder {
    path: PathBuf,
}

/// Inode, change time and size of a file, which show whether it was replaced.
pub type Stamp = (u64, i64, i64, u64);

impl CertificateFolder {
    /// The folder at `path`, whether it exists or not.
    pub fn at(path: impl Into<PathBuf>) -> CertificateFolder {
        CertificateFolder { path: path.into() }
    }

    /// Path of the folder.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Path of the file with the node's key and certificate.
    pub fn identity(&self) -> PathBuf {
        self.path.join("node.pem")
    }

    /// Path of the file with the certificates of the authorities that the node trusts.
    pub fn authorities(&self) -> PathBuf {
        self.path.join("authorities.pem")
    }

    /// Reads both files: the key with its certificate, and the authorities.
    pub fn read(&self) -> Result<(String, Vec<u8>), CertificatesError> {
        let identity = read_private(&self.identity())?;
        Ok((identity, read_public(&self.authorities())?.into_bytes()))
    }

    /// Reads both files, and checks that they belong to this node.
    pub fn credentials(
        &self,
        cluster_id: Guid,
        node: NodeId,
    ) -> Result<PeerCredentials, CertificatesError> {
        let (identity, authorities) = self.read()?;
        PeerCredentials::new(cluster_id, node.0, identity.as_bytes(), &authorities)
            .map_err(|error| CertificatesError::Unusable { folder: self.path.clone(), error })
    }

    /// Changes when a file is replaced or gets other permissions. `None` while a file is missing.
    pub fn stamp(&self) -> Option<(Stamp, Stamp)> {
        let stamp = |path: PathBuf| {
            let found = fs::metadata(path).ok()?;
            Some((found.ino(), found.ctime(), found.ctime_nsec(), found.len()))
        };
        Some((stamp(self.identity())?, stamp(self.authorities())?))
    }

    /// Replaces the content of the folder by that of a parcel.
    pub fn unpack(&self, parcel: &Parcel) -> Result<(), CertificatesError> {
        self.write_authorities(&parcel.authorities)?;
        self.write_identity(&parcel.identity)
    }

    /// Replaces the node's key and certificate.
    pub(super) fn write_identity(&self, pem: &str) -> Result<(), CertificatesError> {
        self.write(&self.identity(), pem.as_bytes(), 0o600)
    }

    /// Replaces the trusted authorities.
    pub(super) fn write_authorities(&self, pem: &[u8]) -> Result<(), CertificatesError> {
        self.write(&self.authorities(), pem, 0o644)
    }

    fn write(&self, path: &Path, content: &[u8], mode: u32) -> Result<(), CertificatesError> {
        make_private(&self.path)?;
        write_whole(path, content, mode).map_err(at(path))
    }
}

/// Reads a file that contains a key. Fails if other users may read it.
pub(super) fn read_private(path: &Path) -> Result<String, CertificatesError> {
    let file = File::open(path).map_err(at(path))?;
    let mode = file.metadata().map_err(at(path))?.mode() & 0o777;
    if mode & 0o077 != 0 {
        return Err(CertificatesError::Open { path: path.to_owned(), mode });
    }
    holdfast_input::read_pem(file).map_err(|error| at(path)(error.into()))
}

/// Reads a file that contains certificates only.
pub(super) fn read_public(path: &Path) -> Result<String, CertificatesError> {
    let file = File::open(path).map_err(at(path))?;
    holdfast_input::read_pem(file).map_err(|error| at(path)(error.into()))
}
