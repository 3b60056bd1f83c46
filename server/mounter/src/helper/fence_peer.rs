//! DRBD's fence-peer handler. DRBD runs it before a host is promoted or goes on writing without its peer.

use std::env;
use std::path::Path;
use std::time::Duration;

use holdfast_device::{DeviceError, OwnershipAnswer};

use super::protocol::{self, Request};
use crate::driver::drbd::{HANDLER_TEST_PASSED, HANDLER_TEST_VARIABLE};

const PEER_IS_OUTDATED: u8 = 4;
/// DRBD gives this code no meaning, so I/O stays suspended and a promotion fails. The code for "the peer is primary" is
/// avoided, because it would mark a copy as outdated that the log may know to be current.
const REFUSED: u8 = 1;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Asks the log, through the helper, about the resource in `DRBD_RESOURCE`, and returns the exit code for DRBD. Waits
/// without a time limit, also while the helper is down.
pub async fn drbd_fence_peer(socket: &Path) -> u8 {
    let Ok(resource) = env::var("DRBD_RESOURCE") else {
        eprintln!("DRBD_RESOURCE is not set. This command is for DRBD, as its fence-peer handler.");
        return REFUSED;
    };
    if env::var_os(HANDLER_TEST_VARIABLE).is_some() {
        return test(socket, resource).await;
    }
    let request = Request::FencePeer { resource };
    let mut last_error = None;
    loop {
        match protocol::call::<_, DeviceError>(socket, &request).await {
            Ok(OwnershipAnswer::Confirmed) => return PEER_IS_OUTDATED,
            Ok(OwnershipAnswer::Denied) => {
                eprintln!(
                    "Holdfast does not let this host write without its peer. See `holdfast status`."
                );
                return REFUSED;
            }
            Err(error) if last_error.as_ref() == Some(&error) => {}
            Err(error) => eprintln!("{} Trying again.", last_error.insert(error)),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn test(socket: &Path, resource: String) -> u8 {
    match protocol::call::<(), DeviceError>(socket, &Request::TestFencePeer { resource }).await {
        Ok(()) => HANDLER_TEST_PASSED,
        Err(error) => {
            eprintln!("{error}");
            REFUSED
        }
    }
}
