//! Wrong responses, missing files, and handles that still exist after their timeout.

use super::super::history::{ClientEvent, ClientId, RoundTime};
use super::{HistoryChecker, Violation, ViolationKind};

#[derive(Default)]
pub struct ResponseChecker;

impl HistoryChecker for ResponseChecker {
    fn observe(
        &mut self,
        at: RoundTime,
        client: ClientId,
        event: &ClientEvent,
    ) -> Option<Violation> {
        let (kind, what) = match event {
            ClientEvent::BadAnswer { what } => (ViolationKind::BadAnswer, what.clone()),
            ClientEvent::Missing { what } => (ViolationKind::LostWrite, what.clone()),
            ClientEvent::OutlivedTimeout { handle, file } => {
                (ViolationKind::BadAnswer, format!("{handle:?} of {file} outlived its time"))
            }
            _ => return None,
        };
        let what = format!("at {at:?} client {}: {what}", client.0);
        Some(Violation::new(kind, what))
    }
}
