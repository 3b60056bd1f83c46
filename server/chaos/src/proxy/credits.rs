//! The credits of a client, and how a server can be mean with them ([MS-SMB2] 3.3.1.2).

use tokio::time::Instant;

/// Counts the credits that a client has, as the client counts them.
pub struct Credits {
    held: u64,
    /// Credits that the server has granted and the client has not got.
    withheld: u64,
    mean_until: Option<Instant>,
}

impl Credits {
    /// A new connection has one credit.
    pub fn new() -> Credits {
        Credits { held: 1, withheld: 0, mean_until: None }
    }

    /// Withholds credits until this time.
    pub fn withhold_until(&mut self, until: Instant) {
        self.mean_until = Some(until);
    }

    /// The client sends a request that costs this many credits.
    pub fn spend(&mut self, charge: u16) {
        self.held = self.held.saturating_sub(u64::from(charge.max(1)));
    }

    /// Returns how many credits the client gets of those that the server grants. The client always has one that it
    /// can use.
    pub fn grant(&mut self, granted: u16, now: Instant) -> u16 {
        let owed = self.withheld + u64::from(granted);
        let is_mean = self.mean_until.is_some_and(|until| now < until);
        let given = match (is_mean, self.held) {
            (true, 0) => owed.min(1),
            (true, _) => 0,
            (false, _) => owed.min(u64::from(u16::MAX)),
        };
        self.withheld = owed - given;
        self.held += given;
        u16::try_from(given).unwrap_or(u16::MAX)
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
        let mut credits = Credits::new();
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
