//! When the node of a client may have failed. The client learns of that only later.

use std::collections::{BTreeMap, BTreeSet};

use crate::deviation::ModelTolerances;
use crate::event::{HistoryEvent, ModelResponse, ServerMessage};
use crate::operation::{ClientOperation, HandleOperation, HistoryClientId, HistoryHandleId};

/// The position of the last event at which the client's node has certainly not failed. None if it has answered nothing.
///
/// A host loses its unflushed writes with its mount. Until the node notices that, it answers requests that need no storage.
pub(crate) fn last_healthy_position<'a>(
    events: impl Iterator<Item = (usize, &'a HistoryEvent)>,
    client: HistoryClientId,
    tolerances: &ModelTolerances,
) -> Option<usize> {
    let mut requests = BTreeMap::new();
    let mut writers = UnflushedWriters::default();
    let mut healthy_at = None;
    for (position, event) in events {
        match event {
            HistoryEvent::Sent(_, id, operation) => {
                requests.insert(*id, (position, operation));
            }
            HistoryEvent::Received(to, ServerMessage::Response(id, response)) if *to == client => {
                let Some(&(sent_at, operation)) = requests.get(id) else { continue };
                if matches!(operation, ClientOperation::LogOn { .. }) {
                    // The session exists only when its logon is answered.
                    healthy_at = Some(position);
                    writers = UnflushedWriters::default();
                } else if !tolerances.volatile_writes || writers.are_kept_until(operation, response)
                {
                    healthy_at = healthy_at.max(Some(sent_at));
                }
            }
            _ => {}
        }
    }
    healthy_at
}

/// The opens of a session that have written since their last FLUSH.
#[derive(Default)]
struct UnflushedWriters(BTreeSet<HistoryHandleId>);

impl UnflushedWriters {
    /// Records an answered request. True if it shows that no write was lost before it.
    fn are_kept_until(&mut self, operation: &ClientOperation, response: &ModelResponse) -> bool {
        let is_served = matches!(response, ModelResponse::Data(_) | ModelResponse::Closed(_))
            || *response == ModelResponse::SUCCESS;
        let has_used_mount = match operation {
            ClientOperation::OnHandle(handle, operation) if is_served => match operation {
                HandleOperation::Write(..)
                | HandleOperation::Append(_)
                | HandleOperation::Zero(_) => {
                    self.0.insert(*handle);
                    true
                }
                HandleOperation::Flush
                | HandleOperation::Close
                | HandleOperation::CloseWithSize => self.0.remove(handle),
                HandleOperation::Read(_) | HandleOperation::Resize(_) => true,
                _ => false,
            },
            _ => false,
        };
        has_used_mount || self.0.is_empty()
    }
}
