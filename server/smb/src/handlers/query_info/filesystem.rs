//! Information about the volume under a share ([MS-FSCC] 2.5): equal on every node.

use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_node::{locations, time_machine};
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileSystemInformationClass as Class;
use holdfast_proto::info::filesystem::*;
use holdfast_proto::msg::query_info::QueryInfoRequest;
use holdfast_proto::types::{FileTime, Guid, VolumeId};
use holdfast_vfs::{DirectoryQuota, VfsError, VolumePath, VolumeStatistics, name_rules};

use super::{QueryOutput, encode_within_buffer};
use crate::handlers::object_id;

pub(in crate::handlers) const LOGICAL_SECTOR: u32 = 512;
/// The kernel writes whole pages back, whatever the disk's own sectors are, so a power cut can
/// damage all of a page. Databases pad their log records to this size, to keep a later write from
/// tearing a committed one.
const PHYSICAL_SECTOR: u32 = 4096;
/// FILE_SUPPORTS_INTEGRITY_STREAMS ([MS-FSCC] 2.5.1).
const INTEGRITY_STREAMS: FileSystemAttributes = FileSystemAttributes(0x0400_0000);
const VOLUME_CREATED: FileTime = FileTime(132_000_000_000_000_000);

pub(super) async fn query(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &QueryInfoRequest,
) -> Result<QueryOutput, RequestFailure> {
    match Class(request.file_info_class) {
        Class::VOLUME => encode_within_buffer(&volume(ctx, open), request),
        Class::SIZE => encode_within_buffer(&size(&limited_statistics(ctx, open).await?), request),
        Class::FULL_SIZE => {
            encode_within_buffer(&full_size(&limited_statistics(ctx, open).await?), request)
        }
        Class::DEVICE => encode_within_buffer(&device(ctx), request),
        Class::ATTRIBUTE => {
            encode_within_buffer(&attribute(ctx, statistics(ctx, open).await?.name_max), request)
        }
        Class::OBJECT_ID => encode_within_buffer(&volume_object_id(ctx, open), request),
        Class::SECTOR_SIZE => encode_within_buffer(&sector_size(), request),
        class if Class::ALL.contains(&class) => Err(NtStatus::NOT_SUPPORTED.into()),
        _ => Err(NtStatus::INVALID_INFO_CLASS.into()),
    }
}

/// The sizes that clients see: no more than the share's current size limits allow.
async fn limited_statistics(
    ctx: &RequestContext,
    open: &LocalOpen,
) -> Result<VolumeStatistics, RequestFailure> {
    let mut sizes = statistics(ctx, open).await?;
    let limits = ctx.node.cluster.state().share(ctx.tree.share).map(|share| {
        let policy = &share.settings.policy;
        (policy.size_limit, policy.home_limit, policy.time_machine_limit)
    });
    let (size_limit, home_limit, time_machine_limit) = limits.unwrap_or_default();
    if let Some(limit) = size_limit {
        let share = VolumePath::parse(&ctx.tree.settings.path)?;
        sizes = sizes.within_limit(limit, quota_usage(ctx, &share, limit).await?);
    }
    if let Some(limit) = home_limit.filter(|_| ctx.tree.settings.policy.home_directories) {
        let limit = limit_of_share_at_root(ctx).unwrap_or(limit);
        sizes = sizes.within_limit(limit, quota_usage(ctx, &ctx.tree.root.path, limit).await?);
    }
    if let Some(limit) = time_machine_limit {
        let used =
            time_machine::backup_usage(&ctx.node, &*ctx.namespace().await?, &ctx.tree.root).await?;
        sizes = sizes.within_limit(limit, used);
    }
    Ok(sizes)
}

/// The size limit of another share whose directory is the user's home directory. It takes the place of the home limit.
fn limit_of_share_at_root(ctx: &RequestContext) -> Option<u64> {
    let state = ctx.node.cluster.state();
    let shares = state.shares().map(|share| &share.settings).filter(|share| {
        share.volume == ctx.tree.settings.volume
            && share.path.trim_matches('/') == ctx.tree.root.path.as_str()
    });
    shares.filter_map(|share| share.policy.size_limit).min()
}

/// The part of a directory's `limit` that is not free, as the storage's quota counts it.
async fn quota_usage(
    ctx: &RequestContext,
    path: &VolumePath,
    limit: u64,
) -> Result<u64, RequestFailure> {
    let quota = ctx.namespace().await?.quota(ctx.node.issuer(), path).await;
    Ok(DirectoryQuota::usage(quota, limit)?)
}

/// Sizes of the file system that contains the open file. Other file systems may be mounted below a
/// share.
async fn statistics(
    ctx: &RequestContext,
    open: &LocalOpen,
) -> Result<VolumeStatistics, RequestFailure> {
    let location = open.state.lock().location.clone();
    let dir = locations::parent_dir(&location)?;
    let path = if open.directory { VolumePath::parse(&location.path)? } else { dir.path };
    let issuer = ctx.node.issuer();
    let namespace = ctx.namespace().await?;
    match namespace.statistics_at(issuer, &path).await {
        // The file was moved just now, or the open is a stream, whose parent is a file.
        Err(VfsError::NotFound | VfsError::NotADirectory) => {
            Ok(namespace.statistics(issuer).await?)
        }
        statistics => Ok(statistics?),
    }
}

fn volume(ctx: &RequestContext, open: &LocalOpen) -> FileFsVolumeInformation {
    FileFsVolumeInformation {
        creation_time: VOLUME_CREATED,
        serial_number: serial_number(ctx, open.file.volume),
        supports_objects: true,
        label: ctx.tree.settings.name.clone(),
    }
}

/// Derived from the cluster's id and the volume's number, so that every node returns the same.
pub(in crate::handlers) fn serial_number(ctx: &RequestContext, volume: VolumeId) -> u32 {
    let state = ctx.node.cluster.state();
    let id = state.cluster().map_or(Guid::ZERO, |cluster| cluster.cluster_id);
    let word = |at: usize| u32::from_le_bytes([id.0[at], id.0[at + 1], id.0[at + 2], id.0[at + 3]]);
    word(0) ^ word(4) ^ word(8) ^ word(12) ^ volume.0 as u32
}

fn units(bytes: u64, statistics: &VolumeStatistics) -> u64 {
    bytes / u64::from(statistics.block_size.max(1))
}

fn sectors_per_unit(statistics: &VolumeStatistics) -> u32 {
    (statistics.block_size / LOGICAL_SECTOR).max(1)
}

fn size(statistics: &VolumeStatistics) -> FileFsSizeInformation {
    FileFsSizeInformation {
        total_allocation_units: units(statistics.total, statistics),
        available_allocation_units: units(statistics.available, statistics),
        sectors_per_allocation_unit: sectors_per_unit(statistics),
        bytes_per_sector: LOGICAL_SECTOR,
    }
}

fn full_size(statistics: &VolumeStatistics) -> FileFsFullSizeInformation {
    FileFsFullSizeInformation {
        total_allocation_units: units(statistics.total, statistics),
        caller_available_allocation_units: units(statistics.available, statistics),
        actual_available_allocation_units: units(statistics.free, statistics),
        sectors_per_allocation_unit: sectors_per_unit(statistics),
        bytes_per_sector: LOGICAL_SECTOR,
    }
}

fn device(ctx: &RequestContext) -> FileFsDeviceInformation {
    let read_only = if ctx.tree.settings.read_only { READ_ONLY_DEVICE } else { 0 };
    FileFsDeviceInformation {
        device_type: DEVICE_DISK,
        characteristics: DEVICE_IS_MOUNTED | read_only,
    }
}

/// Attributes of the file system. Only supported features are reported: no quotas, no compression.
fn attribute(ctx: &RequestContext, name_max: u32) -> FileFsAttributeInformation {
    let shared = match ctx.tree.volume.supports_block_cloning() {
        true if ctx.tree.volume.has_data_checksums() => {
            FileSystemAttributes::SUPPORTS_BLOCK_REFCOUNTING | INTEGRITY_STREAMS
        }
        true => FileSystemAttributes::SUPPORTS_BLOCK_REFCOUNTING,
        false => FileSystemAttributes::NONE,
    };
    FileFsAttributeInformation {
        attributes: FileSystemAttributes::CASE_PRESERVED_NAMES
            | FileSystemAttributes::UNICODE_ON_DISK
            | FileSystemAttributes::PERSISTENT_ACLS
            | FileSystemAttributes::SUPPORTS_SPARSE_FILES
            | FileSystemAttributes::SUPPORTS_REPARSE_POINTS
            | FileSystemAttributes::SUPPORTS_OBJECT_IDS
            | FileSystemAttributes::NAMED_STREAMS
            | FileSystemAttributes::SUPPORTS_HARD_LINKS
            | FileSystemAttributes::SUPPORTS_EXTENDED_ATTRIBUTES
            | shared,
        // The volume counts bytes, and clients count characters. The value is right for ASCII
        // names.
        maximum_component_name_length: name_max.min(name_rules::MAX_NAME_UNITS as u32),
        file_system_name: "NTFS".to_owned(),
    }
}

fn volume_object_id(ctx: &RequestContext, open: &LocalOpen) -> FileFsObjectIdInformation {
    let object_id = object_id::of_volume(ctx, open.file.volume);
    FileFsObjectIdInformation { object_id, extended_info: [0; 48] }
}

fn sector_size() -> FileFsSectorSizeInformation {
    FileFsSectorSizeInformation {
        logical_bytes_per_sector: LOGICAL_SECTOR,
        physical_bytes_per_sector_for_atomicity: PHYSICAL_SECTOR,
        physical_bytes_per_sector_for_performance: PHYSICAL_SECTOR,
        effective_physical_bytes_per_sector_for_atomicity: PHYSICAL_SECTOR,
        flags: ALIGNED_DEVICE | PARTITION_ALIGNED_ON_DEVICE | TRIM_ENABLED,
        ..Default::default()
    }
}
