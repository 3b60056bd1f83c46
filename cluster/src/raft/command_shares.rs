//! How many of the clients' commands come from this node, and whether it should therefore lead.
//!
//! Every node counts the entries that it applies, so a node knows what the others have submitted under any leader. The counts decay
//! slowly. To take leadership from a busy node, another one must submit several times as much, so clients that take turns move nothing.

use std::time::Duration;

use parking_lot::Mutex;

/// A node asks to lead if it has submitted this many times as many commands as all others together.
const DOMINANCE: u64 = 4;
/// The counts are halved at this interval.
const HALF_LIFE: Duration = Duration::from_secs(120);
/// The pause after a request for leadership. It doubles with each request, so that failing transfers become rare.
const REQUEST_PAUSE_MIN: Duration = Duration::from_secs(2);

/// Numbers of commands that were submitted for clients.
#[derive(Clone, Copy, Default, Debug)]
pub struct CommandCounts {
    pub own: u64,
    pub others: u64,
}

/// All times are on the boot clock.
#[derive(Default)]
pub struct CommandShares(Mutex<SharesState>);

#[derive(Default)]
struct SharesState {
    counts: CommandCounts,
    /// This node has submitted a command since the last check.
    is_active: bool,
    halved_at: Duration,
    abstains_until: Duration,
    request_pause: Duration,
}

impl CommandShares {
    pub fn record(&self, applied: CommandCounts) {
        let mut state = self.0.lock();
        state.counts.own += applied.own;
        state.counts.others += applied.others;
        state.is_active |= applied.own > 0;
    }

    /// Keeps this node from asking for leadership before `until`.
    pub fn abstain_until(&self, until: Duration) {
        let mut state = self.0.lock();
        state.abstains_until = state.abstains_until.max(until);
    }

    /// True if this node is the source of most commands, and of at least `commands_min`. Must be called regularly, because it also
    /// lets the counts decay.
    pub fn check_dominance(&self, commands_min: u64, now: Duration) -> bool {
        let mut state = self.0.lock();
        if now >= state.halved_at + HALF_LIFE {
            state.halved_at = now;
            state.counts.own /= 2;
            state.counts.others /= 2;
            if now >= state.abstains_until {
                state.request_pause /= 2;
            }
        }
        let CommandCounts { own, others } = state.counts;
        std::mem::take(&mut state.is_active)
            && now >= state.abstains_until
            && own >= commands_min.max(DOMINANCE * others)
    }

    /// Records that this node asks for leadership.
    pub fn record_request(&self, now: Duration) {
        let mut state = self.0.lock();
        state.request_pause = REQUEST_PAUSE_MIN.max(2 * state.request_pause);
        state.abstains_until = state.abstains_until.max(now + state.request_pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMANDS_MIN: u64 = 256;

    /// Two nodes submit 1,000 commands a second, in turns of this length. Returns how often leadership moves within an hour.
    fn moves_in_an_hour(turn_seconds: u64) -> u32 {
        let nodes = [CommandShares::default(), CommandShares::default()];
        let mut leader = 1;
        let mut moves = 0;
        for second in 0..3_600 {
            let now = Duration::from_secs(second);
            let active = (second / turn_seconds % 2) as usize;
            nodes[active].record(CommandCounts { own: 1_000, others: 0 });
            nodes[1 - active].record(CommandCounts { own: 0, others: 1_000 });
            for (number, node) in nodes.iter().enumerate() {
                if node.check_dominance(COMMANDS_MIN, now) && number != leader {
                    node.record_request(now);
                    leader = number;
                    moves += 1;
                }
            }
        }
        moves
    }

    #[test]
    fn leadership_follows_a_lasting_change_but_no_turns() {
        for turn_seconds in [1, 5, 30, 60, 120] {
            assert_eq!(moves_in_an_hour(turn_seconds), 1, "turns of {turn_seconds} s");
        }
        assert_eq!(moves_in_an_hour(1_200), 3);
    }

    #[test]
    fn a_node_asks_only_while_it_submits() {
        let shares = CommandShares::default();
        shares.record(CommandCounts { own: COMMANDS_MIN - 1, others: 0 });
        assert!(!shares.check_dominance(COMMANDS_MIN, Duration::ZERO));
        shares.record(CommandCounts { own: 1, others: 0 });
        assert!(shares.check_dominance(COMMANDS_MIN, Duration::ZERO));
        assert!(!shares.check_dominance(COMMANDS_MIN, Duration::ZERO));
    }

    #[test]
    fn requests_that_achieve_nothing_become_rare() {
        let shares = CommandShares::default();
        let mut requests = 0;
        for now in (0..3_600).map(Duration::from_secs) {
            shares.record(CommandCounts { own: 1_000, others: 0 });
            if shares.check_dominance(COMMANDS_MIN, now) {
                shares.record_request(now);
                requests += 1;
            }
        }
        assert!((2..=16).contains(&requests), "{requests}");
    }
}
