//! Certificates by which the nodes of a cluster authenticate each other.
//!
//! A cluster has a CA ([`CertificateAuthority`]). Its key is in a directory of the operator, and on no
//! node. Each node has a directory ([`CertificateDirectory`]) with two files:
//!
//! - The node's own key and certificate. They are in one file so that they are replaced together.
//! - The certificates of the CAs that the node trusts. There are several while the
//!   CA is being replaced.
//!
//! A running node reads its directory again when it changes ([`reload_on_change`]). A new node may fetch
//! its first certificate from a running one by a [`JoinToken`]. The running node stores it as a
//! [`CertificateParcel`] in a [`ParcelDirectory`].
//!
//! No key is ever logged, and each key is only in a file of mode 0600.

mod ca;
mod console;
mod directory;
mod info;
mod parcels;
mod token;
mod validity;
mod watch;

use std::io;
use std::path::{Path, PathBuf};

use holdfast_cluster::raft::CredentialsError;

use crate::data_directory::create_private_directory;

pub use ca::{CA_VALIDITY_DAYS, CaFileDefect, CertificateAuthority, NODE_VALIDITY_DAYS};
pub use console::{fingerprint, generate_console_identity};
pub use directory::{CertificateDirectory, read_private, read_public};
pub use info::{
    CertificateInfo, InvalidCertificate, format_date, parse_der_certificate, parse_pem_certificates,
};
pub use parcels::ParcelDirectory;
pub use token::{CertificateParcel, JoinToken, JoinTokenError};
pub use validity::CertificateExpiry;
pub use watch::{EXPIRY_WARNING_PERIOD, reload_on_change};

/// Reason why there are no usable certificates, or why none can be created.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("{}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    /// Other users may read the key.
    #[error(
        "{}: other users may read the private key in this file (mode {mode:03o}): run chmod 0600 \
         {}",
        path.display(),
        path.display()
    )]
    KeyReadableByOthers { path: PathBuf, mode: u32 },
    #[error("{}: {error}", directory.display())]
    Unusable { directory: PathBuf, error: CredentialsError },
    #[error("{}: this is not the file of a CA: {defect}", path.display())]
    InvalidCaFile { path: PathBuf, defect: CaFileDefect },
    #[error("{}: there is a CA already: issue certificates with it", .0.display())]
    CaExists(PathBuf),
    #[error("{}: this is the CA of cluster {found}, not of {expected}", path.display())]
    OtherCluster { path: PathBuf, found: String, expected: String },
    #[error("cannot create a certificate: {0}")]
    Generation(#[from] rcgen::Error),
}

/// Adds the path of the file to an error.
fn io_error_at(path: &Path) -> impl Fn(io::Error) -> CertificateError {
    move |error| CertificateError::Io { path: path.to_owned(), error }
}

/// Creates a directory that only its owner may enter, if it is missing.
fn ensure_private_directory(path: &Path) -> Result<(), CertificateError> {
    create_private_directory(path).map_err(io_error_at(path))
}
