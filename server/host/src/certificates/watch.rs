//! Reads a running node's certificates again when their files change, or at SIGHUP.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::ports::Clock;
use holdfast_cluster::raft::PeerCredentials;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;
use tracing::{error, info, warn};

use super::{CertificateDirectory, CertificateError, CertificateExpiry, format_date};

/// How often the files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How often the log warns that a certificate expires soon.
const WARNING_INTERVAL: Duration = Duration::from_secs(12 * 60 * 60);
/// The log warns if a certificate is valid for less than this time.
pub const EXPIRY_WARNING_PERIOD: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// Keeps `credentials` equal to the content of the directory. Files that cannot be used change
/// nothing. Returns only if signals cannot be received.
pub async fn reload_on_change(
    directory: CertificateDirectory,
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
    let mut stamp = directory.file_stamps();
    let mut warned_at = clock.boot();
    warn_of_expiry(&credentials, clock.as_ref());
    loop {
        let got_sighup = tokio::select! {
            biased;
            _ = hangup.recv() => true,
            () = sleep(POLL_INTERVAL) => false,
        };
        let current_stamp = directory.file_stamps();
        if got_sighup || (current_stamp.is_some() && current_stamp != stamp) {
            // The stamp was taken before the files are read, so that later changes are found the next time.
            stamp = current_stamp;
            reload(&directory, &credentials);
            warned_at = clock.boot();
            warn_of_expiry(&credentials, clock.as_ref());
        }
        if clock.boot() >= warned_at + WARNING_INTERVAL {
            warned_at = clock.boot();
            warn_of_expiry(&credentials, clock.as_ref());
        }
    }
}

fn reload(directory: &CertificateDirectory, credentials: &PeerCredentials) {
    let reloaded = directory.read().and_then(|(identity, trust_bundle)| {
        credentials.replace(identity.as_bytes(), &trust_bundle).map_err(|error| {
            CertificateError::Unusable { directory: directory.path().to_owned(), error }
        })
    });
    match reloaded {
        Ok(()) => info!(directory = %directory.path().display(), "loaded the certificates again"),
        Err(failure) => error!(
            %failure,
            "cannot load the new certificates: the previous ones stay in use"
        ),
    }
}

/// Warns if certificates in use expire soon. Those in the files may not have been accepted.
fn warn_of_expiry(credentials: &PeerCredentials, clock: &dyn Clock) {
    let Some(expiry) = CertificateExpiry::of(credentials) else { return };
    for (owner, until) in [("node's", expiry.node), ("CA's", expiry.ca)] {
        if until < clock.wall() + EXPIRY_WARNING_PERIOD {
            warn!(
                until = format_date(until),
                "the {owner} certificate expires soon. Other nodes then refuse this node: see \
                 `holdfast cluster certificates --help`"
            );
        }
    }
}
