//! A node's directory of certificates.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use holdfast_cluster::raft::PeerCredentials;
use holdfast_proto::types::{Guid, NodeId};
use holdfast_system::files::write_atomically;

use super::{CertificateError, CertificateParcel, ensure_private_directory, io_error_at};

/// The directory of certificates that a node's configuration names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CertificateDirectory {
    path: PathBuf,
}

/// Inode, change time and size of a file, which show whether it was replaced.
pub type FileStamp = (u64, i64, i64, u64);

impl CertificateDirectory {
    /// The directory at `path`, whether it exists or not.
    pub fn at(path: impl Into<PathBuf>) -> CertificateDirectory {
        CertificateDirectory { path: path.into() }
    }

    /// Path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Path of the file with the node's key and certificate.
    pub fn identity_path(&self) -> PathBuf {
        self.path.join("node.pem")
    }

    /// Path of the file with the certificates of the CAs that the node trusts.
    pub fn trust_bundle_path(&self) -> PathBuf {
        self.path.join("authorities.pem")
    }

    /// Reads both files: the key with its certificate, and the CAs.
    pub fn read(&self) -> Result<(String, Vec<u8>), CertificateError> {
        let identity = read_private(&self.identity_path())?;
        Ok((identity, read_public(&self.trust_bundle_path())?.into_bytes()))
    }

    /// Reads both files, and checks that they belong to this node.
    pub fn credentials(
        &self,
        cluster_id: Guid,
        node: NodeId,
    ) -> Result<PeerCredentials, CertificateError> {
        let (identity, trust_bundle) = self.read()?;
        PeerCredentials::new(cluster_id, node.0, identity.as_bytes(), &trust_bundle)
            .map_err(|error| CertificateError::Unusable { directory: self.path.clone(), error })
    }

    /// Changes when a file is replaced or gets other permissions. `None` while a file is missing.
    pub fn file_stamps(&self) -> Option<(FileStamp, FileStamp)> {
        let stamp = |path: PathBuf| {
            let metadata = fs::metadata(path).ok()?;
            Some((metadata.ino(), metadata.ctime(), metadata.ctime_nsec(), metadata.len()))
        };
        Some((stamp(self.identity_path())?, stamp(self.trust_bundle_path())?))
    }

    /// Replaces the content of the directory by that of a parcel.
    pub fn install_parcel(&self, parcel: &CertificateParcel) -> Result<(), CertificateError> {
        self.write_trust_bundle(&parcel.trust_bundle)?;
        self.write_identity(&parcel.identity)
    }

    /// Replaces the node's key and certificate.
    pub(super) fn write_identity(&self, pem: &str) -> Result<(), CertificateError> {
        self.write(&self.identity_path(), pem.as_bytes(), 0o600)
    }

    /// Replaces the trusted CAs.
    pub(super) fn write_trust_bundle(&self, pem: &[u8]) -> Result<(), CertificateError> {
        self.write(&self.trust_bundle_path(), pem, 0o644)
    }

    fn write(&self, path: &Path, content: &[u8], mode: u32) -> Result<(), CertificateError> {
        ensure_private_directory(&self.path)?;
        write_atomically(path, content, mode).map_err(io_error_at(path))
    }
}

/// Reads a file that contains a key. Fails if other users may read it.
pub fn read_private(path: &Path) -> Result<String, CertificateError> {
    let file = File::open(path).map_err(io_error_at(path))?;
    let mode = file.metadata().map_err(io_error_at(path))?.mode() & 0o777;
    if mode & 0o077 != 0 {
        return Err(CertificateError::KeyReadableByOthers { path: path.to_owned(), mode });
    }
    holdfast_system::input::read_pem(file).map_err(|error| io_error_at(path)(error.into()))
}

/// Reads a file that contains certificates only.
pub fn read_public(path: &Path) -> Result<String, CertificateError> {
    let file = File::open(path).map_err(io_error_at(path))?;
    holdfast_system::input::read_pem(file).map_err(|error| io_error_at(path)(error.into()))
}
