//! A share with DFS links is the root of a stand-alone DFS namespace ([MS-DFSC] 3.2).
//!
//! Links are settings of the share, and nothing on the storage. A link takes precedence over
//! whatever the storage has under its name. Requests use the links of the current state, not those
//! of their tree connect, so that they agree with referrals.

pub mod referrals;

use holdfast_cluster::command::DfsLink;
use holdfast_cluster::state::ClusterState;
use holdfast_node::home_directories;
use holdfast_node::request::RequestContext;
use holdfast_proto::NtStatus;
use holdfast_proto::types::{ShareId, fold_char};

/// IsDfsCapable ([MS-SMB2] 3.3.1.5). Without links, clients are spared their requests for referrals.
pub fn is_capable(state: &ClusterState) -> bool {
    state.shares().any(|share| !share.settings.policy.dfs_links.is_empty())
}

/// The DFS links of one share. Paths count from the root of the share.
#[derive(Clone, Copy)]
pub struct DfsNamespace<'s>(&'s [DfsLink]);

impl<'s> DfsNamespace<'s> {
    pub fn of_share(state: &'s ClusterState, share: ShareId) -> DfsNamespace<'s> {
        DfsNamespace(state.share(share).map_or(&[], |share| &share.settings.policy.dfs_links))
    }

    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// The link that a path names or leads through.
    pub fn link_on<'p>(self, path: impl Iterator<Item = &'p str> + Clone) -> Option<&'s DfsLink> {
        self.0.iter().find(|link| {
            let mut path = path.clone();
            link.name.split('/').all(|name| path.next().is_some_and(|it| is_same_name(it, name)))
        })
    }

    /// The links at any depth beneath a directory, as paths from there with `/`.
    pub fn links_beneath<'p>(
        self,
        directory: impl Iterator<Item = &'p str> + Clone,
    ) -> impl Iterator<Item = &'s str> {
        self.0.iter().filter_map(move |link| {
            directory.clone().try_fold(link.name.as_str(), |rest, name| {
                let (first, rest) = rest.split_once('/')?;
                is_same_name(first, name).then_some(rest)
            })
        })
    }
}

/// Removes `server\share` from the name of a CREATE with SMB2_FLAGS_DFS_OPERATIONS ([MS-DFSC]
/// 3.2.4.1). Some clients set the flag for names without that prefix, which stay as they are.
pub fn normalize_name(ctx: &RequestContext, name: &mut String) {
    let settings = &ctx.tree.settings;
    // What counts is whether the TREE_CONNECT response has announced a DFS share.
    if !ctx.info.dfs_operation || settings.policy.dfs_links.is_empty() {
        return;
    }
    let Some((share, path)) = split_share(name) else { return };
    let user = ctx.session.user.rsplit('\\').next().unwrap_or_default();
    let is_own_home =
        home_directories::accepts_user_name(&settings.policy) && is_same_name(share, user);
    if is_own_home || is_same_name(share, &settings.name) {
        *name = path.to_owned();
    }
}

/// Refuses the normalized name of a CREATE if the client has to request a referral for it.
pub fn check_covered(ctx: &RequestContext, name: &str) -> Result<(), NtStatus> {
    let without_streams =
        name.split('\\').map(|part| part.split_once(':').map_or(part, |(file, _)| file));
    let state = ctx.node.cluster.state();
    match DfsNamespace::of_share(&state, ctx.tree.share).link_on(without_streams) {
        Some(_) => Err(NtStatus::PATH_NOT_COVERED),
        None => Ok(()),
    }
}

/// Share and path of `\server\share\path`. Clients differ in the number of leading backslashes, and
/// the server's name may be any alias.
fn split_share(dfs_path: &str) -> Option<(&str, &str)> {
    let (_server, rest) = dfs_path.trim_start_matches('\\').split_once('\\')?;
    Some(rest.split_once('\\').unwrap_or((rest, "")))
}

fn is_same_name(a: &str, b: &str) -> bool {
    a.chars().map(fold_char).eq(b.chars().map(fold_char))
}
