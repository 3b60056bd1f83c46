//! Reads a running node's certificates again when their files change, or at SIGHUP.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::ports::Clock;
use holdfast_cluster::raft::PeerCredentials;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;
use tracing::{error, info, warn};

use super::{CertificateFolder, CertificatesError, Validity, date};

/// How often the files are checked for changes.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How often the log warns that a certificate expires soon.
const WARN_EVERY: Duration = Duration::from_secs(12 * 60 * 60);
/// The log warns if a certificate is valid for less than this time.
pub const ENDS_SOON: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// Keeps `credentials` equal to the content of the folder. Files that cannot be used change
/// nothing. Returns only if signals cannot be received.
pub async fn keep_current(
    folder: CertificateFolder,
    credentials: Arc<PeerCredentials>,
    clock: Arc<dyn Clock>,
) {
    let mut hangup = match signal(SignalKind::hangup()) {
        Ok(hangup) => hangup,
        Err(failure) => {
            return error!(
                %failure,
                "cannot watch the certificates for changes: restart the node after you replace them"
            );
        }
    };
    let mut stamp = folder.stamp();
    let mut warned = clock.boot();
    warn_of_ends(&credentials, clock.as_ref());
    loop {
        let asked = tokio::select! {
            biased;
            _ = hangup.recv() => true,
            () = sleep(LOOK_EVERY) => false,
        };
        let now = folder.stamp();
        if asked || (now.is_some() && now != stamp) {
            // The stamp was taken before the files are read, so that later changes are found the next time.
            stamp = now;
            take(&folder, &credentials);
            warned = clock.boot();
            warn_of_ends(&credentials, clock.as_ref());
        }
        if clock.boot() >= warned + WARN_EVERY {
            warned = clock.boot();
            warn_of_ends(&credentials, clock.as_ref());
        }
    }
}

fn take(folder: &CertificateFolder, credentials: &PeerCredentials) {
    let taken = folder.read().and_then(|(identity, authorities)| {
        credentials.replace(identity.as_bytes(), &authorities).map_err(|error| {
            CertificatesError::Unusable { folder: folder.path().to_owned(), error }
        })
    });
    match taken {
        Ok(()) => info!(folder = %folder.path().display(), "loaded the certificates again"),
        Err(failure) => error!(
            %failure,
            "cannot load the new certificates: the previous ones stay in use"
        ),
    }
}

/// Warns if certificates in use expire soon. Those in the files may not have been accepted.
fn warn_of_ends(credentials: &PeerCredentials, clock: &dyn Clock) {
    let Some(validity) = Validity::of(credentials) else { return };
    for (what, until) in [("node's", validity.node), ("authority's", validity.authority)] {
        if until < clock.wall() + ENDS_SOON {
            warn!(
                until = date(until),
                "the {what} certificate expires soon. Other nodes then refuse this node: see \
                 «holdfast cluster certificates --help»"
            );
        }
    }
}
