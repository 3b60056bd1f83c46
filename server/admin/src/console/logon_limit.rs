//! Limits the failed logons that are logged for each client address.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use tokio::time::Instant;

const FAILURES_MAX: usize = 5;
const WINDOW: Duration = Duration::from_secs(60);
/// Beyond this the oldest failure is forgotten, so that many addresses cannot fill the memory.
const REMEMBERED_FAILURES: usize = 4_096;

/// Recent failures, the oldest first.
#[derive(Default)]
pub struct LogonLimiter(VecDeque<(Instant, IpAddr)>);

impl LogonLimiter {
    pub fn is_blocked(&mut self, client: IpAddr, now: Instant) -> bool {
        self.0.retain(|(failed_at, _)| now - *failed_at < WINDOW);
        self.0.iter().filter(|(_, network)| *network == network_of(client)).count() >= FAILURES_MAX
    }

    pub fn record_failure(&mut self, client: IpAddr, now: Instant) {
        if self.0.len() == REMEMBERED_FAILURES {
            self.0.pop_front();
        }
        self.0.push_back((now, network_of(client)));
    }
}

/// One IPv6 host can use every address of its /64.
fn network_of(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V4(_) => client,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_block_one_network_for_a_while() {
        let mut limiter = LogonLimiter::default();
        let now = Instant::now();
        let host =
            |network: u8, number: usize| format!("2001:db8:{network}::{number}").parse().unwrap();
        for number in 0..FAILURES_MAX {
            assert!(!limiter.is_blocked(host(1, number), now));
            limiter.record_failure(host(1, number), now);
        }
        assert!(limiter.is_blocked(host(1, 9), now));
        assert!(!limiter.is_blocked(host(2, 9), now));
        assert!(!limiter.is_blocked(host(1, 9), now + WINDOW));
    }
}
