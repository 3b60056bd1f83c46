//! Certificates by which the nodes of a cluster authenticate each other.
//!
//! A cluster has an authority ([`Authority`]). Its key is in a folder of the operator, and on no
//! node. Each node has a folder ([`CertificateFolder`]) with two files:
//!
//! - The node's own key and certificate. They are in one file so that they are replaced together.
//! - The certificates of the authorities that the node trusts. There are several while the
//!   authority is being replaced.
//!
//! A running node reads its folder again when it changes ([`keep_current`]). A new node may fetch
//! its first certificate from a running one by a [`Token`]. The running node stores it as a
//! [`Parcel`] in a [`ParcelFolder`].
//!
//! No key is ever logged, and each key is only in a file of mode 0600.

mod authority;
mod described;
mod folder;
mod parcels;
mod token;
mod validity;
mod watch;

use std::io;
use std::path::{Path, PathBuf};

use holdfast_cluster::raft::CredentialsError;

use crate::folder::make_private_folder;

pub use authority::{AUTHORITY_DAYS, Authority, NODE_DAYS};
pub use described::{Described, date, describe};
pub use folder::CertificateFolder;
pub use parcels::ParcelFolder;
pub use token::{Parcel, Token};
pub use validity::Validity;
pub use watch::{ENDS_SOON, keep_current};

/// Reason why there are no usable certificates, or why none can be created.
#[derive(Debug, thiserror::Error)]
pub enum CertificatesError {
    #[error("{}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    /// Other users may read the key.
    #[error(
        "{}: other users may read the private key in this file (mode {mode:03o}): run chmod 0600 \
         {}",
        path.display(),
        path.display()
    )]
    Open { path: PathBuf, mode: u32 },
    #[error("{}: {error}", folder.display())]
    Unusable { folder: PathBuf, error: CredentialsError },
    #[error("{}: this is not the file of an authority: {why}", path.display())]
    NotAnAuthority { path: PathBuf, why: String },
    #[error("{}: there is an authority already: issue certificates with it", .0.display())]
    Exists(PathBuf),
    #[error("{}: this is the authority of cluster {found}, not of {wanted}", path.display())]
    OtherCluster { path: PathBuf, found: String, wanted: String },
    #[error("cannot create a certificate: {0}")]
    Making(#[from] rcgen::Error),
}

/// Adds the path of the file to an error.
fn at(path: &Path) -> impl Fn(io::Error) -> CertificatesError {
    move |error| CertificatesError::Io { path: path.to_owned(), error }
}

/// Creates a folder that only its owner may enter, if it is missing.
fn make_private(path: &Path) -> Result<(), CertificatesError> {
    make_private_folder(path).map_err(at(path))
}
