//! The limits of home directories: what the log asks for, and what the node finds on the storage.

use std::collections::BTreeMap;

use holdfast_node::Node;
use holdfast_node::home_budget::HomeBudget;
use holdfast_node::home_directories;
use holdfast_proto::types::VolumeId;
use holdfast_system::size::format_bytes;
use holdfast_vfs::{DirectoryQuota, QuotaError, VfsError, VolumePath};

use crate::pb;

impl pb::LimitOrder {
    /// The key under which a pass reports the obstacle of the home directories in the directory `path`.
    pub fn path_of_homes(path: &str) -> String {
        format!("{path}/*").trim_start_matches('/').to_owned()
    }
}

pub(crate) struct Home {
    pub path: VolumePath,
    pub quota: Result<DirectoryQuota, QuotaError>,
}

/// The home directories in one directory, at one time.
pub(crate) struct HomeSurvey {
    pub homes: Vec<Home>,
}

/// How the quotas of home directories differ from their budget.
pub(super) struct HomeDifference {
    pub cause: String,
    /// False if only an administrator can end the difference.
    pub is_for_service: bool,
}

impl HomeSurvey {
    /// Takes a permit for each home, so that a long survey does not keep the node from draining.
    pub async fn take(node: &Node, id: VolumeId, path: &str) -> Result<HomeSurvey, VfsError> {
        let directory = VolumePath::parse(path)?;
        let paths = {
            let permit = node.gate.enter_for_lookup().await.map_err(|_| VfsError::Unavailable)?;
            let volume = node.volume(id).ok_or(VfsError::Unavailable)?;
            home_directories::list(node, volume.with(&permit), &directory).await?
        };
        let mut homes = Vec::new();
        for path in paths {
            let permit = node.gate.enter_for_lookup().await.map_err(|_| VfsError::Unavailable)?;
            let volume = node.volume(id).ok_or(VfsError::Unavailable)?;
            match volume.with(&permit).quota(node.issuer(), &path).await {
                Err(QuotaError::Storage(error)) if error.is_gone() => {}
                Err(QuotaError::Storage(error)) if error.is_transient() => return Err(error),
                quota => homes.push(Home { path, quota }),
            }
        }
        Ok(HomeSurvey { homes })
    }

    pub fn quotas(&self) -> impl Iterator<Item = DirectoryQuota> {
        self.homes.iter().filter_map(|home| home.quota.as_ref().ok().copied())
    }

    /// `needs_quota` is false if a home without a quota of its own is in order. A home that is among `limited_shares` has the
    /// limit of that share instead.
    pub(super) fn difference(
        &self,
        budget: &HomeBudget,
        needs_quota: bool,
        limited_shares: &BTreeMap<String, u64>,
    ) -> Option<HomeDifference> {
        let ordinary =
            self.homes.iter().filter(|home| !limited_shares.contains_key(home.path.as_str()));
        let differences = ordinary.filter_map(|home| {
            let (cause, is_for_service) = match &home.quota {
                Ok(quota) if budget.home_target(quota.used)?.is_met_by(quota) => (!quota
                    .is_counted)
                    .then(|| ("btrfs calls its quotas inconsistent".to_owned(), true))?,
                Ok(DirectoryQuota { limit: Some(other), .. }) => {
                    (format!("its quota is {}", format_bytes(*other)), true)
                }
                Ok(_) => ("it has no quota".to_owned(), true),
                Err(_) if !needs_quota => return None,
                Err(error) => (
                    error.to_string(),
                    matches!(error, QuotaError::Disabled | QuotaError::Unsupported),
                ),
            };
            Some(HomeDifference {
                cause: format!("\"{}\": {cause}", home.path.as_str()),
                is_for_service,
            })
        });
        differences.min_by_key(|difference| !difference.is_for_service)
    }
}
