//! Named pipes of IPC$, and the services behind them. With `srvsvc` and `wkssvc`, clients list
//! shares ([MS-SRVS], [MS-WKST]). With `lsarpc`, they translate between SIDs and names ([MS-LSAT]).
//! `dssetup` reports the domain ([MS-DSSP]), and `samr` changes passwords ([MS-SAMR]).
//!
//! Pipes exist on one node only: they are never durable, are not in the replicated state, and end
//! with their session.

mod call;
pub mod channel;
pub mod cluster_sessions;
mod dssetup;
mod fsrvp;
mod lsarpc;
mod open_files;
mod paging;
pub mod password_attempts;
mod peer_calls;
pub mod principals;
/// The simulation lacks the library that derives keys from passwords.
#[cfg(not(madsim))]
mod samr;
pub mod security;
mod sessions;
mod share_permissions;
mod srvsvc;
mod wkssvc;

pub use call::{CallResult, PipeCall};
use futures::future::BoxFuture;
use holdfast_auth::DomainNameCache;
use holdfast_cluster::state::ClusterState;
use holdfast_node::access::AccessToken;
use holdfast_node::server_identity::ServerIdentity;
use holdfast_proto::rpc::SyntaxId;
use holdfast_proto::types::FileTime;

/// The share of named pipes, which every server has.
pub const IPC_SHARE: &str = "IPC$";

/// An interface, and the pipe through which clients reach it.
struct PipeService {
    pipe: &'static str,
    interface: SyntaxId,
    handle_call: for<'a> fn(&'a PipeCall<'a>) -> BoxFuture<'a, CallResult>,
}

static SERVICES: &[PipeService] = &[
    PipeService {
        pipe: "FssagentRpc",
        interface: holdfast_proto::rpc::fsrvp::INTERFACE,
        handle_call: |call| Box::pin(fsrvp::handle_call(call)),
    },
    PipeService {
        pipe: "lsarpc",
        interface: holdfast_proto::rpc::lsarpc::INTERFACE,
        handle_call: |call| Box::pin(lsarpc::handle_call(call)),
    },
    PipeService {
        pipe: "lsarpc",
        interface: holdfast_proto::rpc::dssetup::INTERFACE,
        handle_call: |call| Box::pin(dssetup::handle_call(call)),
    },
    #[cfg(not(madsim))]
    PipeService {
        pipe: "samr",
        interface: holdfast_proto::rpc::samr::INTERFACE,
        handle_call: |call| Box::pin(samr::handle_call(call)),
    },
    PipeService {
        pipe: "srvsvc",
        interface: holdfast_proto::rpc::srvsvc::INTERFACE,
        handle_call: |call| Box::pin(srvsvc::handle_call(call)),
    },
    PipeService {
        pipe: "wkssvc",
        interface: holdfast_proto::rpc::wkssvc::INTERFACE,
        handle_call: |call| Box::pin(wkssvc::handle_call(call)),
    },
];

/// Data on which the services base their responses.
pub struct RpcContext<'a> {
    pub state: &'a ClusterState,
    pub identity: &'a ServerIdentity,
    /// The user who makes the call.
    pub caller: AccessToken<'a>,
    pub now: FileTime,
    /// Users and groups of the cluster's domain. None if it is in no domain.
    pub domain_names: Option<&'a DomainNameCache>,
}
