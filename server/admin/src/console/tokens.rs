//! Tokens for the console. The cluster stores only digests of their secrets.

use holdfast_cluster::command::ConsoleToken;
use holdfast_cluster::ports::RandomSource;
use holdfast_cluster::state::ClusterState;
use holdfast_host::random::HostRandom;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use crate::names::{InvalidName, check_token_name};
use crate::pb;

/// What a token may do. Each role includes those before it. Tokens of release 0.5 have one of the first two.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Role {
    /// Sees nodes, shares, sessions and open files.
    ReadOnly,
    /// Drains and resumes nodes, and closes files and sessions.
    Operator,
    Administrator,
}

impl Role {
    pub fn of(token: &ConsoleToken) -> Role {
        match token {
            ConsoleToken { read_only: true, .. } => Role::ReadOnly,
            ConsoleToken { administers: true, .. } => Role::Administrator,
            _ => Role::Operator,
        }
    }
}

/// A new token, and its secret.
pub fn generate(request: pb::ConsoleToken) -> Result<(ConsoleToken, String), InvalidName> {
    check_token_name(&request.name)?;
    let secret = format!("{:016x}{:016x}", HostRandom.next_u64(), HostRandom.next_u64());
    Ok((
        ConsoleToken {
            name: request.name,
            digest: digest(secret.as_bytes()),
            read_only: request.read_only,
            administers: request.administers,
        },
        secret,
    ))
}

pub fn find<'s>(state: &'s ClusterState, secret: &[u8]) -> Option<&'s ConsoleToken> {
    let digest = digest(secret);
    state.cluster()?.console_tokens.iter().find(|token| token.digest.ct_eq(&digest).into())
}

pub fn list(state: &ClusterState) -> pb::ConsoleTokenList {
    let tokens = state.cluster().into_iter().flat_map(|cluster| &cluster.console_tokens);
    let tokens = tokens.map(|token| pb::ConsoleToken {
        name: token.name.clone(),
        read_only: token.read_only,
        administers: token.administers,
    });
    pb::ConsoleTokenList { tokens: tokens.collect() }
}

fn digest(secret: &[u8]) -> [u8; 16] {
    let hash = Sha256::digest(secret);
    std::array::from_fn(|index| hash[index])
}
