//! Counts a request on its open for as long as its handler runs.

use std::sync::Arc;

use holdfast_node::connection::PendingRequest;
use holdfast_node::request::{HandlerResult, RequestContext};
use holdfast_node::session::{LocalOpen, OutstandingRequest};
use holdfast_proto::NtStatus;

use super::RequestWithFileId;
use super::admitted_request::HandlerFuture;

/// A request that counts on its open until this is dropped: for its ChannelSequence, and for a CLOSE.
pub(super) struct RequestOnOpen {
    open: Arc<LocalOpen>,
    outstanding: Option<OutstandingRequest>,
    /// None if a CLOSE does not wait for the request.
    pending: Option<Arc<PendingRequest>>,
}

impl RequestOnOpen {
    /// Fails if the open is being closed, or if the ChannelSequence is outdated ([MS-SMB2] 3.3.5.2.10).
    pub(super) fn admit<R: RequestWithFileId>(
        ctx: &RequestContext,
        open: &Arc<LocalOpen>,
    ) -> Result<RequestOnOpen, NtStatus> {
        open.mark_used();
        if R::DELAYS_CLOSE && !open.requests.admit(&ctx.pending) {
            return Err(NtStatus::FILE_CLOSED);
        }
        let pending = R::DELAYS_CLOSE.then(|| Arc::clone(&ctx.pending));
        let mut request = RequestOnOpen { open: Arc::clone(open), outstanding: None, pending };
        let entered = open.channel_sequence.lock().enter(
            ctx.info.channel_sequence,
            ctx.info.replay,
            R::MODIFIES_FILE,
        );
        request.outstanding = entered.map_err(|_| NtStatus::FILE_NOT_AVAILABLE)?;
        Ok(request)
    }

    pub(super) async fn run(self, handler: HandlerFuture) -> HandlerResult {
        handler.await.map_err(|failure| {
            let is_ended_by_close = failure == NtStatus::CANCELLED.into()
                && self.pending.is_some()
                && self.open.requests.is_closing();
            if is_ended_by_close { NtStatus::FILE_CLOSED.into() } else { failure }
        })
    }
}

impl Drop for RequestOnOpen {
    fn drop(&mut self) {
        if let Some(outstanding) = self.outstanding.take() {
            self.open.channel_sequence.lock().leave(outstanding);
        }
        if let Some(pending) = &self.pending {
            self.open.requests.finish(pending);
        }
    }
}
