//! Holds a request on an open while an earlier session of its client [lingers](lingering_sessions) on the volume.

use std::sync::Arc;

use holdfast_node::request::RequestContext;
use holdfast_node::session::TreeConnect;

use super::AdmittedRequest;
use super::admitted_request::HandlerFuture;
use crate::handlers::lingering_sessions;

/// A request on a tree connect whose requests must wait.
pub(super) struct HeldRequest(Box<RequestContext>);

impl HeldRequest {
    /// None if the request need not wait.
    pub(super) fn of(request: &AdmittedRequest) -> Option<HeldRequest> {
        let session = request.session.as_ref()?;
        let TreeConnect::Disk(tree) = request.tree.as_ref()? else { return None };
        lingering_sessions::holds_requests(session, tree.settings.volume).then(|| {
            HeldRequest(Box::new(RequestContext {
                node: Arc::clone(&request.node),
                connection: Arc::clone(&request.connection),
                info: request.info,
                pending: Arc::clone(&request.pending),
                session: Arc::clone(session),
                tree: Arc::clone(tree),
            }))
        })
    }

    /// Runs the handler after the wait.
    pub(super) fn delay(self, handler: HandlerFuture) -> HandlerFuture {
        Box::pin(async move {
            lingering_sessions::hold_request(&self.0).await?;
            handler.await
        })
    }
}
