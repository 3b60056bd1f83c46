//! What a request's handler gets and returns: the context of the request, its reply, and NTSTATUS
//! codes. Also submits commands to the cluster.

mod context;
pub mod nt_status;
mod pending;
mod reply;
pub mod submit;

pub use context::{
    ConnectionContext, OpenUse, PipeContext, RequestContext, RequestInfo, SessionContext,
};
pub use pending::Pending;
pub use reply::{Failure, Given, HandlerResult, Reply};
