//! Named pipes of IPC$, and the services behind them. With `srvsvc` and `wkssvc`, clients list
//! shares ([MS-SRVS], [MS-WKST]). With `lsarpc`, they translate between SIDs and names ([MS-LSAT]).
//!
//! Pipes exist on one node only: they are never durable, are not in the replicated state, and end
//! with their session.

pub mod channel;
mod lsarpc;
mod open_files;
pub mod principals;
mod srvsvc;
mod wkssvc;

use holdfast_proto::rpc::SyntaxId;
use holdfast_proto::types::{FileTime, OpenId};
use parking_lot::Mutex;

use channel::PipeChannel;
use holdfast_cluster::state::ClusterState;

use crate::access::AccessToken;
use crate::auth::DomainNameCache;
use crate::server_identity::ServerIdentity;

/// The share of named pipes, which every server has.
pub const IPC_SHARE: &str = "IPC$";

/// An open of a pipe.
#[derive(Debug)]
pub struct PipeOpen {
    /// FileId.Volatile.
    pub volatile: u64,
    /// FileId.Persistent. Pipes are not in the replicated state, so that all of them have the same
    /// one.
    pub persistent: OpenId,
    /// The tree connect to IPC$.
    pub tree: u32,
    pub channel: Mutex<PipeChannel>,
}

/// A service that can be opened by name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PipeService {
    Lsarpc,
    Srvsvc,
    Wkssvc,
}

impl PipeService {
    /// Finds a service by the name of its pipe, without case, and with or without a leading
    /// separator.
    pub fn by_name(name: &str) -> Option<PipeService> {
        let name = name.strip_prefix('\\').unwrap_or(name);
        let all = [PipeService::Lsarpc, PipeService::Srvsvc, PipeService::Wkssvc];
        all.into_iter().find(|service| service.name().eq_ignore_ascii_case(name))
    }

    fn name(self) -> &'static str {
        match self {
            PipeService::Lsarpc => "lsarpc",
            PipeService::Srvsvc => "srvsvc",
            PipeService::Wkssvc => "wkssvc",
        }
    }

    fn interface(self) -> SyntaxId {
        match self {
            PipeService::Lsarpc => holdfast_proto::rpc::lsarpc::INTERFACE,
            PipeService::Srvsvc => holdfast_proto::rpc::srvsvc::INTERFACE,
            PipeService::Wkssvc => holdfast_proto::rpc::wkssvc::INTERFACE,
        }
    }
}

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
