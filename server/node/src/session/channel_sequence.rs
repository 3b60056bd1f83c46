//! Open.ChannelSequence and the counts of outstanding requests ([MS-SMB2] 3.3.5.2.10). A request
//! that a client sent before it lost a channel must not change a file after its repetition.
//!
//! Invariant: only a request that was counted is subtracted again, and from the count that contains
//! it.

use holdfast_cluster::sometimes;

/// The request's sequence is older than the open's, or earlier requests are still in progress.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OutdatedSequenceError;

/// The channel sequence of an open, and its numbers of outstanding requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ChannelSequenceState {
    sequence: u16,
    /// OutstandingRequestCount.
    current: u32,
    /// OutstandingPreRequestCount.
    previous: u32,
}

/// Receipt of a counted request. It is returned to [`ChannelSequenceState::leave`] when the
/// response is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use = "a counted request has to be passed to `leave`"]
pub struct OutstandingRequest {
    sequence: u16,
}

impl ChannelSequenceState {
    /// Counts for an open that was just created or reconnected: the sequence of its CREATE, and no
    /// requests.
    pub fn new(sequence: u16) -> ChannelSequenceState {
        ChannelSequenceState { sequence, current: 0, previous: 0 }
    }

    /// Open.ChannelSequence.
    pub fn sequence(&self) -> u16 {
        self.sequence
    }

    /// Counts a request. `is_modifying` is set for WRITE, SET_INFO and IOCTL, the only ones that
    /// are ever refused. Another request with an outdated sequence runs without being counted.
    pub fn enter(
        &mut self,
        sequence: u16,
        replay: bool,
        is_modifying: bool,
    ) -> Result<Option<OutstandingRequest>, OutdatedSequenceError> {
        let ahead = sequence.wrapping_sub(self.sequence);
        if ahead > 0x7FFF {
            return if is_modifying { Err(OutdatedSequenceError) } else { Ok(None) };
        }
        if ahead > 0 {
            self.previous += self.current;
            self.current = 0;
            self.sequence = sequence;
        }
        if replay && is_modifying && self.previous > 0 {
            sometimes!("repeat_comes_before_the_first_has_ended");
            return Err(OutdatedSequenceError);
        }
        self.current += 1;
        Ok(Some(OutstandingRequest { sequence }))
    }

    /// Subtracts a counted request.
    pub fn leave(&mut self, request: OutstandingRequest) {
        let count =
            if request.sequence == self.sequence { &mut self.current } else { &mut self.previous };
        *count = count.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_of_a_lost_channel_count_as_previous() {
        let mut state = ChannelSequenceState::new(3);
        let old = state.enter(3, false, true).unwrap().unwrap();
        let new = state.enter(4, false, true).unwrap().unwrap();
        assert_eq!((state.current, state.previous, state.sequence()), (1, 1, 4));
        assert_eq!(
            state.enter(4, true, true),
            Err(OutdatedSequenceError),
            "the first try may still run"
        );
        state.leave(old);
        assert!(state.enter(4, true, true).unwrap().is_some());
        state.leave(new);
        assert_eq!((state.current, state.previous), (1, 0));
    }

    #[test]
    fn outdated_changes_are_refused_and_reads_run_uncounted() {
        let mut state = ChannelSequenceState::new(5);
        assert_eq!(state.enter(4, false, true), Err(OutdatedSequenceError));
        assert_eq!(state.enter(4, false, false), Ok(None));
        assert_eq!(state, ChannelSequenceState::new(5));
    }

    #[test]
    fn the_sequence_wraps() {
        let mut state = ChannelSequenceState::new(0xFFFF);
        assert!(state.enter(0, false, true).is_ok());
        assert_eq!(state.sequence(), 0);
        assert_eq!(state.enter(0xFFFF, false, true), Err(OutdatedSequenceError));
    }
}
