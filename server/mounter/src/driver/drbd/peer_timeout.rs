//! Limits how long a primary waits for its peer's disk.
//!
//! DRBD drops a peer that has not completed a write after `ko-count` times `timeout`. Unlike a timeout of the node, that
//! does not count the time that the primary's own disk takes. It must expire before the node's storage monitor gives up.

use std::time::Duration;

use holdfast_device::DeviceError;

use super::DrbdDriver;
use super::configuration::Configuration;
use super::status::Connection;

/// In tenths of a second, the unit of `timeout`.
const PEER_WRITE_LIMIT: u32 = 50;
const DEFAULT_TIMEOUT: u32 = 60;
const DEFAULT_KO_COUNT: u32 = 7;
/// `drbdadm adjust` restores the value of the configuration files.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Returns `None` if the running value is low enough.
fn lowered_ko_count(running: &Configuration) -> Option<u32> {
    let timeout = running.number("timeout").unwrap_or(DEFAULT_TIMEOUT);
    let wanted = PEER_WRITE_LIMIT.div_ceil(timeout.max(1));
    // 0 means that DRBD waits for ever.
    let is_low_enough =
        (1..=wanted).contains(&running.number("ko-count").unwrap_or(DEFAULT_KO_COUNT));
    (!is_low_enough).then_some(wanted)
}

impl DrbdDriver {
    pub(super) fn limit_peer_timeout(&self) -> Result<(), DeviceError> {
        {
            let mut checked_at = self.peer_timeout_checked_at.lock();
            if checked_at.is_some_and(|at| self.host.now() - at < CHECK_INTERVAL) {
                return Ok(());
            }
            *checked_at = Some(self.host.now());
        }
        // DRBD 8.4 has no network settings while it stands alone.
        if self.status()?.is_none_or(|status| status.connection == Connection::StandAlone) {
            return Ok(());
        }
        let resource = self.resource.as_str();
        let running = Configuration::parse(&self.drbdsetup(&["show", resource])?, resource);
        let Some(ko_count) = running.as_ref().and_then(lowered_ko_count) else { return Ok(()) };
        self.drbdadm(&["net-options", &format!("--ko-count={ko_count}"), resource])?;
        tracing::debug!(resource, ko_count, "shortened the wait for the peer's disk");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_the_peer_is_shortened_to_about_five_seconds_but_never_lengthened() {
        for (options, expected) in [
            ("timeout 9; # 1/10 seconds\n ko-count 45;", Some(6)),
            ("timeout 9; ko-count 0;", Some(6)),
            ("timeout 9;", Some(6)),
            ("", Some(1)),
            ("timeout 9; ko-count 6;", None),
            ("timeout 9; ko-count 2;", None),
        ] {
            let shown = format!("resource r0 {{ net {{ {options} }} }}");
            let running = Configuration::parse(&shown, "r0").unwrap();
            assert_eq!(lowered_ko_count(&running), expected, "{options}");
        }
    }
}
