//! A handle that was promised to persist comes back as the same open, whatever happened.

use super::super::history::{ClientEvent, ClientId, RoundTime};
use super::{HistoryChecker, Violation, ViolationKind};

#[derive(Default)]
pub struct HandleChecker;

impl HistoryChecker for HandleChecker {
    fn observe(
        &mut self,
        at: RoundTime,
        client: ClientId,
        event: &ClientEvent,
    ) -> Option<Violation> {
        let context = format!("at {at:?} client {}", client.0);
        match event {
            ClientEvent::Opened { file, persistent: false, .. } => {
                let what = format!("{context}: the open of {file} was not made persistent");
                Some(Violation::new(ViolationKind::BadAnswer, what))
            }
            ClientEvent::Reclaimed { handle, before, after } if before != after => {
                let what =
                    format!("{context}: {handle:?} was open {before:#x} and is now {after:#x}");
                Some(Violation::new(ViolationKind::LostHandle, what))
            }
            ClientEvent::Lost { handle, file, answer } => {
                let what = format!("{context}: {handle:?} of {file} is gone: {answer}");
                Some(Violation::new(ViolationKind::LostHandle, what))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::history::HandleId;
    use super::super::testing::first_violation;
    use super::*;

    #[test]
    fn a_reclaimed_handle_with_another_open_is_lost() {
        let reclaimed = |after| ClientEvent::Reclaimed { handle: HandleId(1), before: 7, after };
        assert_eq!(first_violation(&mut HandleChecker, &[(1, reclaimed(7))]), None);
        let lost = first_violation(&mut HandleChecker, &[(1, reclaimed(8))]).expect("seen");
        assert_eq!(lost.kind, ViolationKind::LostHandle);
    }
}
