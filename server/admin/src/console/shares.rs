//! Shares with their free space, as the console shows them.

use std::time::Duration;

use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_node::Node;
use holdfast_proto::types::{AccessMask, FoldedName, VolumeId};
use holdfast_system::size::format_bytes;
use holdfast_vfs::{DirectoryQuota, VfsError, VolumePath, VolumeStatistics};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Status};

use super::changes::ShareOptions;
use super::overview::advice_about;
use super::tables::{TableQuery, TableRow};
use crate::health::{self, Problem, Topic};
use crate::pb::{self, admin_server::Admin};
use crate::{AdminService, access_name};

/// How long a page waits for the storage. Shares that are not measured by then are shown without sizes.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn list(service: &AdminService, query: &TableQuery) -> Result<Value, Status> {
    let mut found = all_shares(service).await?;
    found.retain(|share| query.matches(|| [share.name.clone(), share.path.clone()]));
    let rows = rows(service, query.items_on_page(&found)).await?;
    Ok(query.page_json(rows, found.len()))
}

/// One share, with what its forms need.
pub(super) async fn details(service: &AdminService, name: &str) -> Result<Value, Status> {
    let share = find_share(service, name).await?;
    let request = pb::ShareAccessRequest { share: share.name.clone(), entries_only: true };
    let access = service.share_access(Request::new(request)).await?.into_inner();
    let entry = |entry: &pb::ShareAccessEntry| {
        let right = match AccessMask(entry.access) {
            AccessMask::FILE_ALL if entry.denied => "deny".to_owned(),
            mask if entry.denied => format!("deny {}", access_name(mask)),
            mask => access_name(mask),
        };
        json!({ "name": if entry.name.is_empty() { &entry.sid } else { &entry.name }, "right": right })
    };
    Ok(json!({
        "name": share.name,
        "revision": share.revision.to_string(),
        "options": ShareOptions::of(&share),
        "entries": Vec::from_iter(access.entries.iter().map(entry)),
        "rights_revision": access.revision.to_string(),
        "row": rows(service, [&share]).await?.pop(),
    }))
}

pub(super) async fn all_shares(service: &AdminService) -> Result<Vec<pb::Share>, Status> {
    Ok(service.list_shares(Request::new(pb::ListSharesRequest {})).await?.into_inner().shares)
}

pub(super) async fn find_share(service: &AdminService, name: &str) -> Result<pb::Share, Status> {
    let wanted = FoldedName::new(name);
    let found =
        all_shares(service).await?.into_iter().find(|share| FoldedName::new(&share.name) == wanted);
    found.ok_or_else(|| Status::not_found(format!("there is no share \"{name}\"")))
}

async fn rows<'s>(
    service: &AdminService,
    shares: impl IntoIterator<Item = &'s pb::Share>,
) -> Result<Vec<TableRow>, Status> {
    let shares = Vec::from_iter(shares);
    let node = &service.joined()?.node;
    let status = super::status(service).await?;
    let verdict = health::assess(&status, HostClock.wall());
    let problems: Vec<&Problem> = verdict.problems.iter().collect();
    let deadline = Instant::now() + STORAGE_TIMEOUT;
    let mut rows = Vec::new();
    for share in shares {
        let volume = VolumeId(share.volume);
        // The page is polled, and each call to storage that hangs would keep a thread.
        let troubles = node.storage_health.troubles(node.clock.boot());
        let is_troubled = troubles.iter().any(|trouble| trouble.volume == volume);
        let is_moving = status.moving_volumes.iter().any(|moving| moving.volume == share.volume);
        let space = if !health::has_quorum(&status) {
            Some(Err("this node has no quorum".to_owned()))
        } else if is_moving && node.volume(volume).is_none() {
            None
        } else if is_troubled || Instant::now() >= deadline {
            Some(Err(VfsError::Unavailable.to_string()))
        } else {
            let measured = timeout_at(deadline, measure(node, share)).await;
            Some(measured.unwrap_or(Err(VfsError::Unavailable)).map_err(|error| error.to_string()))
        };
        let mut row = row(share, space);
        row.problems.extend(advice_about(
            &problems,
            |topic| matches!(topic, Topic::Share(name) if *name == share.name),
        ));
        rows.push(row);
    }
    Ok(rows)
}

struct ShareSpace {
    /// Within the share's size limit.
    sizes: VolumeStatistics,
    /// The bytes in use and the limit, if a quota counts them.
    quota: Option<(u64, u64)>,
}

async fn measure(node: &Node, share: &pb::Share) -> Result<ShareSpace, VfsError> {
    let volume = node.volume(VolumeId(share.volume)).ok_or(VfsError::Unavailable)?;
    let namespace = volume.enter(&node.gate).await.map_err(|_| VfsError::Unavailable)?;
    let path = VolumePath::parse(&share.path)?;
    let sizes = namespace.statistics_at(node.issuer(), &path).await?;
    let Some(limit) = share.policy.as_ref().and_then(|policy| policy.size_limit) else {
        return Ok(ShareSpace { sizes, quota: None });
    };
    let queried = namespace.quota(node.issuer(), &path).await;
    let has_quota = queried.is_ok();
    let used = DirectoryQuota::usage(queried, limit)?;
    let quota = has_quota.then_some((used, limit));
    Ok(ShareSpace { sizes: sizes.within_limit(limit, used), quota })
}

/// `space` is `None` if another host has the volume.
fn row(share: &pb::Share, space: Option<Result<ShareSpace, String>>) -> TableRow {
    let mut cells = vec![
        share.name.clone(),
        format!("volume {}, /{}", share.volume, share.path.trim_matches('/')),
        if share.continuously_available { "yes" } else { "no" }.to_owned(),
    ];
    let mut problems = Vec::new();
    let used = space.as_ref().and_then(|space| space.as_ref().ok()?.quota);
    match space {
        None => cells.extend(["shown on the owner".to_owned(), String::new()]),
        Some(Ok(ShareSpace { sizes, .. })) => {
            cells.extend([sizes.available, sizes.total].map(format_bytes))
        }
        Some(Err(error)) => {
            cells.extend([String::new(), String::new()]);
            problems.push(format!("its free space is unknown: {error}"));
        }
    }
    TableRow { id: share.name.clone(), cells, problems, action: None, space: used }
}
