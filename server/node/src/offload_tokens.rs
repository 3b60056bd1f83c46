//! Tokens of offloaded copies (ODX).
//!
//! The data of a token is a range clone on the volume, so later writes do not change it, and every
//! node can read it. The clone is named by a hash of the token and its user. A token that is
//! altered, guessed or presented by another user therefore names no clone, and the names on the
//! storage reveal no token.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::fsctl::{FsctlPayload, OffloadToken, RangeToken};
use holdfast_proto::types::{Sid, VolumeId};
use holdfast_vfs::{RangeCloneId, VfsError, VfsFile, VfsResult};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use crate::gate::StoragePermit;
use crate::volume::Volume;
use crate::{Node, limits};

const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);
/// Clones that one storage operation removes. A long operation would look like hung storage.
const EXPIRY_BATCH: usize = 64;

/// For each user, when the tokens that this node has issued expire, on the boot clock.
#[derive(Default)]
pub(crate) struct TokenBudget(Mutex<BTreeMap<Sid, Vec<Duration>>>);

impl TokenBudget {
    /// Counts a new token. False if the user has too many.
    fn try_take(&self, user: &Sid, expires: Duration) -> bool {
        let mut users = self.0.lock();
        let tokens = users.entry(user.clone()).or_default();
        let has_room = tokens.len() < limits::OFFLOAD_TOKENS_PER_USER_MAX;
        if has_room {
            tokens.push(expires);
        }
        has_room
    }

    fn release_expired(&self, now: Duration) {
        self.0.lock().retain(|_, tokens| {
            tokens.retain(|expires| *expires > now);
            !tokens.is_empty()
        });
    }
}

/// Issues a token for the current data of `range`. The caller has passed the gate for reading it.
/// [`VfsError::QuotaExceeded`] if the user has too many tokens.
pub async fn issue(
    node: &Node,
    user: &Sid,
    source: &dyn VfsFile,
    permit: &impl StoragePermit,
    range: Range<u64>,
    requested_lifetime: Duration,
) -> VfsResult<RangeToken> {
    let volume = node.volume_with(source.key().volume, permit)?;
    let lifetime = match requested_lifetime.is_zero() {
        true => limits::OFFLOAD_LIFETIME_DEFAULT,
        false => requested_lifetime.min(limits::OFFLOAD_LIFETIME_MAX),
    };
    if !node.offload_budget.try_take(user, node.clock.boot() + lifetime) {
        return Err(VfsError::QuotaExceeded);
    }
    let mut token = RangeToken {
        volume: volume.volume().0,
        offset: range.start,
        length: range.end - range.start,
        expires_millis: now_millis(node) + lifetime.as_millis() as u64,
        secret: [0; 32],
    };
    node.random.fill(&mut token.secret);
    volume.create_range_clone(node.issuer(), clone_id(&token, user), source, range).await?;
    Ok(token)
}

/// Opens the file that has the token's data at the token's offset. `None` unless the token was
/// issued to this user and has not expired.
pub async fn redeem(
    node: &Node,
    user: &Sid,
    token: &RangeToken,
    permit: &impl StoragePermit,
) -> VfsResult<Option<Arc<dyn VfsFile>>> {
    let id = VolumeId(token.volume);
    let Some(volume) = node.volume(id) else { return Ok(None) };
    if token.expires_millis <= now_millis(node) || !node.storage_health.serves(id) {
        return Ok(None);
    }
    match volume.with(permit).open_range_clone(node.issuer(), clone_id(token, user)).await {
        Err(VfsError::NotFound) => Ok(None),
        opened => opened.map(Some),
    }
}

fn clone_id(token: &RangeToken, user: &Sid) -> RangeCloneId {
    let hash = Sha256::new()
        .chain_update(OffloadToken::Range(*token).to_bytes())
        .chain_update(user.to_string());
    RangeCloneId { expires_millis: token.expires_millis, digest: hash.finalize().into() }
}

/// Hosts share only the wall clock. A wrong one changes the lifetime of a token, never its data.
fn now_millis(node: &Node) -> u64 {
    node.clock.wall().as_millis() as u64
}

/// Removes the clones of expired tokens, including those of lost nodes. Never returns.
pub async fn run_expiry(node: &Node) {
    let volumes = || node.volumes.all().into_iter().filter(Volume::supports_block_cloning);
    if volumes().next().is_none() && node.storage_health.moving_volumes().is_empty() {
        return std::future::pending().await;
    }
    loop {
        tokio::time::sleep(EXPIRY_INTERVAL).await;
        node.offload_budget.release_expired(node.clock.boot());
        for volume in volumes() {
            if let Err(error) = remove_expired(node, &volume).await {
                tracing::warn!(volume = volume.id().0, %error, "cannot remove expired offload tokens from .holdfast/offload");
            }
        }
    }
}

async fn remove_expired(node: &Node, volume: &Volume) -> VfsResult<()> {
    while node.storage_health.serves(volume.id()) && !node.rejects_clients() {
        // The gate is closed once this incarnation ends. Other nodes then do the work.
        let Ok(namespace) = volume.enter(&node.gate).await else { break };
        let removed = namespace
            .remove_expired_range_clones(node.issuer(), now_millis(node), EXPIRY_BATCH)
            .await?;
        if removed < EXPIRY_BATCH {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_user_has_a_budget_that_expiry_restores() {
        let budget = TokenBudget::default();
        let [jane, joe] = [1000, 1001].map(|rid| Sid::new(5, &[21, 1, 2, 3, rid]));
        let expires = Duration::from_secs(30);
        assert!((0..limits::OFFLOAD_TOKENS_PER_USER_MAX).all(|_| budget.try_take(&jane, expires)));
        budget.release_expired(expires / 2);
        assert!(!budget.try_take(&jane, expires));
        assert!(budget.try_take(&joe, expires));
        budget.release_expired(expires);
        assert!(budget.try_take(&jane, expires * 2));
    }
}
