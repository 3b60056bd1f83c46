//! What a request's handler gets and returns: the context of the request, its reply, and NTSTATUS
//! codes. Also submits commands to the cluster.

mod context;
pub mod nt_status;
mod reply;
pub mod submit;

pub use context::{
    CompoundOpenUse, ConnectionContext, PipeContext, RequestContext, RequestInfo, SessionContext,
};
pub use reply::{AssignedId, HandlerResponse, HandlerResult, RequestFailure};
