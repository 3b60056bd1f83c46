//! A CREATE with FILE_CREATE of a name that no other client uses is carried out exactly once, however often it
//! is sent. Its replay answers "created" like the first response, and no FileId is issued twice.

use std::collections::BTreeMap;

use super::super::history::{ClientEvent, ClientId, RoundTime};
use super::{HistoryChecker, Violation, ViolationKind};

#[derive(Default)]
pub struct CreateChecker {
    /// The file of each FileId.Persistent that was issued.
    opens: BTreeMap<u64, String>,
}

impl HistoryChecker for CreateChecker {
    fn observe(
        &mut self,
        at: RoundTime,
        client: ClientId,
        event: &ClientEvent,
    ) -> Option<Violation> {
        let what = match event {
            ClientEvent::NotCreated { file, answer } => {
                format!("the create of {file} answers {answer}")
            }
            ClientEvent::Opened { open, file, .. } => {
                let other = self.opens.insert(*open, file.clone())?;
                format!("open {open:#x} was given to {other} and to {file}")
            }
            _ => return None,
        };
        let what = format!("at {at:?} client {}: {what}", client.0);
        Some(Violation::new(ViolationKind::DoubledCreate, what))
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::history::HandleId;
    use super::super::testing::first_violation;
    use super::*;

    #[test]
    fn an_open_granted_twice_is_detected() {
        let opened = |handle, open| ClientEvent::Opened {
            handle: HandleId(handle),
            file: format!("file {handle}"),
            open,
            persistent: true,
            replayed: false,
        };
        let mut checker = CreateChecker::default();
        assert_eq!(first_violation(&mut checker, &[(1, opened(1, 7)), (2, opened(2, 8))]), None);
        assert!(first_violation(&mut checker, &[(3, opened(3, 7))]).is_some());
    }
}
