//! Throttles the credits that a client is granted ([MS-SMB2] 3.3.1.2).

use tokio::time::Instant;

/// Counts the credits that a client has, as the client counts them.
pub struct CreditThrottle {
    client_balance: u64,
    /// Credits that the server has granted and the client has not got.
    withheld: u64,
    throttled_until: Option<Instant>,
}

impl CreditThrottle {
    /// A new connection has one credit.
    pub fn new() -> CreditThrottle {
        CreditThrottle { client_balance: 1, withheld: 0, throttled_until: None }
    }

    /// Withholds credits until this time.
    pub fn withhold_until(&mut self, until: Instant) {
        self.throttled_until = Some(until);
    }

    /// The client sends a request that costs this many credits.
    pub fn spend(&mut self, charge: u16) {
        self.client_balance = self.client_balance.saturating_sub(u64::from(charge.max(1)));
    }

    /// Returns how many credits the client gets of those that the server grants. The client always
    /// has one that it can use.
    pub fn grant(&mut self, granted: u16, now: Instant) -> u16 {
        let owed = self.withheld + u64::from(granted);
        let is_throttled = self.throttled_until.is_some_and(|until| now < until);
        let forwarded = match (is_throttled, self.client_balance) {
            (true, 0) => owed.min(1),
            (true, _) => 0,
            (false, _) => owed.min(u64::from(u16::MAX)),
        };
        self.withheld = owed - forwarded;
        self.client_balance += forwarded;
        u16::try_from(forwarded).unwrap_or(u16::MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_client_gets_its_last_credit_at_once_and_the_others_later() {
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        let mut credits = CreditThrottle::new();
        credits.spend(1);
        assert_eq!(credits.grant(3, now), 3, "nothing is withheld yet");
        credits.withhold_until(later);
        credits.spend(1);
        assert_eq!(credits.grant(10, now), 0, "two are left");
        credits.spend(1);
        credits.spend(1);
        assert_eq!(credits.grant(10, now), 1);
        credits.spend(0);
        assert_eq!(credits.grant(1, later), 20, "everything that was withheld");
    }
}
