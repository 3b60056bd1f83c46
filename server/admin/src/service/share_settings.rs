//! Converts the settings of a share between the admin protocol and the state machine.

use holdfast_cluster::command::{ClusterTimers, DfsLink, SharePolicy};
use holdfast_cluster::command::{DirectoryLeases, ShareSettings};
use holdfast_proto::types::VolumeId;
use tonic::Status;

use crate::pb;
use crate::policy_values::parse_network;

impl pb::Share {
    /// A share as `holdfast share add` makes it without options, but for its volume and path.
    pub(crate) fn with_defaults(name: &str) -> pb::Share {
        pb::Share {
            name: name.to_owned(),
            continuously_available: true,
            follow_links: true,
            ca_timeout_millis: ClusterTimers::default().persistent_millis,
            ..pb::Share::default()
        }
    }
}

/// The settings that a request names. Name, volume, path and timeout are left to the caller to
/// check.
pub(super) fn share_from_proto(share: pb::Share) -> Result<ShareSettings, Status> {
    let directory_leases =
        DirectoryLeases::from_number(share.directory_leases).ok_or_else(|| {
            Status::invalid_argument(
                "this node does not know that rule for directory leases: update it",
            )
        })?;
    let settings = ShareSettings {
        name: share.name,
        comment: share.comment,
        volume: VolumeId(share.volume),
        path: share.path,
        continuously_available: share.continuously_available,
        encrypt: share.encrypt,
        read_only: share.read_only,
        ca_timeout_millis: share.ca_timeout_millis,
        timed: share.timed,
        accept_unsigned: share.accept_unsigned,
        follow_links: share.follow_links,
        record_durable_first: share.record_durable_first,
        hide_unreadable: share.hide_unreadable,
        file_mode: share.file_mode,
        directory_mode: share.directory_mode,
        directory_leases,
        policy: policy_from_proto(share.policy.unwrap_or_default())?,
    };
    settings.check_modes().map_err(|error| Status::invalid_argument(error.to_string()))?;
    Ok(settings)
}

pub(super) fn share_to_proto(settings: &ShareSettings) -> pb::Share {
    pb::Share {
        name: settings.name.clone(),
        comment: settings.comment.clone(),
        volume: settings.volume.0,
        path: settings.path.clone(),
        continuously_available: settings.continuously_available,
        encrypt: settings.encrypt,
        read_only: settings.read_only,
        ca_timeout_millis: settings.ca_timeout_millis,
        timed: settings.timed,
        accept_unsigned: settings.accept_unsigned,
        follow_links: settings.follow_links,
        record_durable_first: settings.record_durable_first,
        hide_unreadable: settings.hide_unreadable,
        file_mode: settings.file_mode,
        directory_mode: settings.directory_mode,
        directory_leases: settings.directory_leases as u32,
        policy: Some(policy_to_proto(settings.policy.clone())),
        revision: crate::share_revision::of(settings),
    }
}

fn policy_from_proto(policy: pb::SharePolicy) -> Result<SharePolicy, Status> {
    let networks = |texts: &[String]| {
        let parsed: Result<Vec<_>, _> = texts.iter().map(|text| parse_network(text)).collect();
        parsed.map_err(|error| Status::invalid_argument(error.to_string()))
    };
    let policy = SharePolicy {
        allowed_networks: networks(&policy.allowed_networks)?,
        denied_networks: networks(&policy.denied_networks)?,
        size_limit: policy.size_limit,
        home_directories: policy.home_directories,
        home_limit: policy.home_limit,
        recycle_days: policy.recycle_days,
        recycle_exclude: policy.recycle_exclude,
        hidden_names: policy.hidden_names,
        forbidden_names: policy.forbidden_names,
        unlisted: policy.unlisted,
        strict_permissions: policy.strict_permissions,
        acl_xattr_rules: policy.acl_xattr_rules,
        min_dialect: policy.min_dialect,
        scale_out: policy.scale_out,
        time_machine_limit: policy.time_machine_limit,
        by_user_name: policy.by_user_name,
        home_domain: policy.home_domain,
        unix_owners: policy.unix_owners,
        delete_forbidden_names: policy.delete_forbidden_names,
        keep_acls_after_chmod: policy.keep_acls_after_chmod,
        allow_overlap: policy.allow_overlap,
        dfs_links: policy
            .dfs_links
            .into_iter()
            .map(|link| DfsLink { name: link.name, targets: link.targets })
            .collect(),
    };
    policy.check().map_err(|error| Status::invalid_argument(error.to_string()))?;
    Ok(policy)
}

fn policy_to_proto(policy: SharePolicy) -> pb::SharePolicy {
    pb::SharePolicy {
        allowed_networks: policy.allowed_networks.iter().map(ToString::to_string).collect(),
        denied_networks: policy.denied_networks.iter().map(ToString::to_string).collect(),
        size_limit: policy.size_limit,
        home_directories: policy.home_directories,
        home_limit: policy.home_limit,
        recycle_days: policy.recycle_days,
        recycle_exclude: policy.recycle_exclude,
        hidden_names: policy.hidden_names,
        forbidden_names: policy.forbidden_names,
        unlisted: policy.unlisted,
        strict_permissions: policy.strict_permissions,
        acl_xattr_rules: policy.acl_xattr_rules,
        min_dialect: policy.min_dialect,
        scale_out: policy.scale_out,
        time_machine_limit: policy.time_machine_limit,
        by_user_name: policy.by_user_name,
        home_domain: policy.home_domain,
        unix_owners: policy.unix_owners,
        delete_forbidden_names: policy.delete_forbidden_names,
        keep_acls_after_chmod: policy.keep_acls_after_chmod,
        allow_overlap: policy.allow_overlap,
        dfs_links: policy
            .dfs_links
            .into_iter()
            .map(|link| pb::DfsLink { name: link.name, targets: link.targets })
            .collect(),
    }
}
