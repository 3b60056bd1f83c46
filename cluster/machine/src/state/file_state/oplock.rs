//! Oplocks ([MS-SMB2] 3.3.1.10, [MS-FSA] 2.1.5.18). Each is the lease of one open, under a name of its own, and has
//! three levels in place of a lease's five states.

use holdfast_proto::types::{LeaseState, OplockLevel};

use super::lease::{Lease, LeaseId};

/// What a client may cache under an oplock of that level. Nothing if the level does not exist.
pub fn state_of_level(level: u8) -> LeaseState {
    match OplockLevel(level) {
        OplockLevel::LEVEL_II => LeaseState::READ,
        OplockLevel::EXCLUSIVE => LeaseState::RW,
        OplockLevel::BATCH => LeaseState::RWH,
        _ => LeaseState::NONE,
    }
}

/// The level of an oplock in that state.
pub fn level_of_state(state: LeaseState) -> OplockLevel {
    match state {
        LeaseState::RWH => OplockLevel::BATCH,
        LeaseState::RW => OplockLevel::EXCLUSIVE,
        state if state.contains(LeaseState::READ) => OplockLevel::LEVEL_II,
        _ => OplockLevel::NONE,
    }
}

impl LeaseId {
    /// The state that a break to `to` leaves: an oplock breaks to level II or to nothing.
    pub(crate) fn break_target(self, to: LeaseState) -> LeaseState {
        if self.key.is_oplock() { to & LeaseState::READ } else { to }
    }

    /// True if the lease breaks when the holder of `own` changes the content. Its own lease does not, unless that is a
    /// level II oplock ([MS-FSA] 2.1.4.12).
    pub(crate) fn is_broken_by_write(self, lease: &Lease, own: Option<LeaseId>) -> bool {
        Some(self) != own || self.key.is_oplock() && !lease.is_exclusive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oplock_levels_survive_conversion_to_lease_states() {
        let levels =
            [OplockLevel::NONE, OplockLevel::LEVEL_II, OplockLevel::EXCLUSIVE, OplockLevel::BATCH];
        for level in levels {
            assert_eq!(level_of_state(state_of_level(level.0)), level);
        }
        assert_eq!(state_of_level(OplockLevel::LEASE.0), LeaseState::NONE);
    }
}
