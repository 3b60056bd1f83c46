//! Information about a file, by information class.

use holdfast_node::gate::IoKind;
use holdfast_node::opens::file_access;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::info::file::*;
use holdfast_proto::msg::query_info::{InfoType, QueryInfoRequest};
use holdfast_proto::types::{AccessMask, Dialect};
use holdfast_vfs::name_translation;
use holdfast_vfs::short_names::short_name;
use holdfast_vfs::{FileStat, StreamInfo, VfsFile, is_stream};

use super::link_count::{self, NameStatus};
use super::{QueryOutput, encode_within_buffer, extended_attributes, serial_number};
use crate::handlers::create::links;
use crate::handlers::name_policy;
use crate::handlers::set_info::open_mode;

/// True if the file's [`DirEntry`](holdfast_vfs::DirEntry) has all the requested information.
pub fn needs_only_entry(request: &QueryInfoRequest) -> bool {
    request.info_type == InfoType::FILE
        && !matches!(Class(request.file_info_class), Class::FULL_EA | Class::STREAM)
}

/// Serves a request for which [`needs_only_entry`] is false.
pub(super) async fn query_descriptor(
    open: &LocalOpen,
    file: &dyn VfsFile,
    request: &QueryInfoRequest,
) -> Result<QueryOutput, RequestFailure> {
    let class = Class(request.file_info_class);
    check_access(class, open)?;
    match class {
        Class::FULL_EA => extended_attributes::query(open, file, request).await,
        _ => encode_within_buffer(&streams(file).await?, request),
    }
}

/// The part of a directory entry that queries return.
struct FileMetadata {
    stat: FileStat,
    /// 0 unless the class has it.
    ea_size: u32,
}

/// Reads the metadata for `class`, and what the replicated state says about the file's names at the same moment. If the class
/// has the number of links, no change of these names is under way.
async fn read_metadata(
    ctx: &RequestContext,
    open: &LocalOpen,
    class: Class,
) -> Result<(FileMetadata, NameStatus), RequestFailure> {
    let name_status = || NameStatus::of(&ctx.node.cluster.state(), open);
    if let Some(entry) = &open.entry {
        let stat = file_access::stat(&ctx.node, open).await?;
        return Ok((FileMetadata { stat, ea_size: entry.ea_size }, name_status()));
    }
    let reports_deletion = matches!(class, Class::STANDARD | Class::ALL_INFORMATION);
    let mut earlier_links = None;
    loop {
        let earlier_names = name_status();
        let file = file_access::enter(&ctx.node, open, &IoKind::Other).await?;
        let metadata = read_from_descriptor(&*file, class).await;
        file.leave().await?;
        let metadata = metadata?;
        let links = metadata.stat.links;
        if reports_names(class) {
            Box::pin(link_count::catch_up(ctx, open, links)).await?;
        }
        let names = name_status();
        if reports_deletion && !names.has_same_deletions(&earlier_names) {
            // The size may be from before or after that change.
            continue;
        }
        if !reports_deletion || open.directory || names.confirms(links, earlier_links) {
            return Ok((metadata, names));
        }
        earlier_links = Some(links);
        Box::pin(link_count::wait_for_name_change(ctx, open)).await?;
    }
}

/// True if the class has a name of the file or its pending deletion. Both come from the replicated state.
fn reports_names(class: Class) -> bool {
    matches!(
        class,
        Class::STANDARD | Class::ALL_INFORMATION | Class::ALTERNATE_NAME | Class::NORMALIZED_NAME
    )
}

async fn read_from_descriptor(
    file: &dyn VfsFile,
    class: Class,
) -> Result<FileMetadata, RequestFailure> {
    let ea_size = match class {
        Class::EA | Class::ALL_INFORMATION => file.ea_size().await?,
        _ => 0,
    };
    Ok(FileMetadata { stat: file.stat().await?, ea_size })
}

/// Serves a request for which [`needs_only_entry`] is true.
pub(super) async fn query_entry(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &QueryInfoRequest,
) -> Result<QueryOutput, RequestFailure> {
    let class = Class(request.file_info_class);
    check_access(class, open)?;
    let (FileMetadata { stat, ea_size }, names) = read_metadata(ctx, open, class).await?;
    let stat = links::client_stat(ctx, open, stat).await?;
    let stat = name_policy::stat_of_open(&ctx.tree, open, stat);
    let ea = FileEaInformation { ea_size };
    match class {
        Class::BASIC => encode_within_buffer(&basic(&stat), request),
        Class::STANDARD => encode_within_buffer(&standard(open, &stat, &names), request),
        Class::INTERNAL => encode_within_buffer(&internal(&stat), request),
        Class::EA => encode_within_buffer(&ea, request),
        Class::ACCESS => {
            encode_within_buffer(&FileAccessInformation { access: open.access }, request)
        }
        Class::POSITION => encode_within_buffer(&position(open), request),
        Class::MODE => encode_within_buffer(&mode(open), request),
        Class::ALIGNMENT => encode_within_buffer(&FileAlignmentInformation::default(), request),
        Class::ALL_INFORMATION => encode_within_buffer(&all(ctx, open, &stat, &names, ea), request),
        Class::ALTERNATE_NAME => encode_within_buffer(&alternate_name(ctx, open)?, request),
        // 3.3.5.20.1: earlier dialects do not have this class.
        Class::NORMALIZED_NAME if !is_dialect_3_1_1(ctx) => Err(NtStatus::NOT_SUPPORTED.into()),
        Class::NORMALIZED_NAME => {
            encode_within_buffer(&FileNameInformation { name: client_path(ctx, open) }, request)
        }
        Class::COMPRESSION => encode_within_buffer(&compression(&stat), request),
        Class::NETWORK_OPEN => encode_within_buffer(&network_open(&stat), request),
        Class::ATTRIBUTE_TAG => encode_within_buffer(&attribute_tag(&stat), request),
        Class::ID => encode_within_buffer(&id(ctx, &stat), request),
        class if Class::ALL.contains(&class) => Err(NtStatus::NOT_SUPPORTED.into()),
        _ => Err(NtStatus::INVALID_INFO_CLASS.into()),
    }
}

fn is_dialect_3_1_1(ctx: &RequestContext) -> bool {
    let negotiated = ctx.connection.negotiated();
    negotiated.is_some_and(|negotiated| negotiated.dialect == Dialect::SMB_3_1_1)
}

/// [MS-FSA] 2.1.5.12: the access that a class needs.
fn check_access(class: Class, open: &LocalOpen) -> Result<(), NtStatus> {
    let needed = match class {
        Class::BASIC | Class::ALL_INFORMATION | Class::NETWORK_OPEN | Class::ATTRIBUTE_TAG => {
            AccessMask::READ_ATTRIBUTES
        }
        Class::FULL_EA => AccessMask::READ_EA,
        _ => AccessMask::NONE,
    };
    if open.access.contains(needed) { Ok(()) } else { Err(NtStatus::ACCESS_DENIED) }
}

fn basic(stat: &FileStat) -> FileBasicInformation {
    FileBasicInformation {
        creation_time: stat.times.creation,
        last_access_time: stat.times.access,
        last_write_time: stat.times.write,
        change_time: stat.times.change,
        attributes: stat.attributes,
    }
}

fn standard(open: &LocalOpen, stat: &FileStat, names: &NameStatus) -> FileStandardInformation {
    let number_of_links = stat.links.saturating_sub(names.delete_pending_count);
    let delete_pending = names.is_delete_pending || number_of_links == 0;
    FileStandardInformation {
        allocation_size: stat.allocated,
        end_of_file: stat.len,
        number_of_links,
        delete_pending,
        directory: open.directory,
    }
}

fn internal(stat: &FileStat) -> FileInternalInformation {
    FileInternalInformation { index_number: stat.index_number() }
}

fn position(open: &LocalOpen) -> FilePositionInformation {
    FilePositionInformation { current_byte_offset: open.state.lock().position as i64 }
}

fn mode(open: &LocalOpen) -> FileModeInformation {
    FileModeInformation { mode: open_mode::current_mode(open).bits() }
}

fn all(
    ctx: &RequestContext,
    open: &LocalOpen,
    stat: &FileStat,
    names: &NameStatus,
    ea: FileEaInformation,
) -> FileAllInformation {
    FileAllInformation {
        basic: basic(stat),
        standard: standard(open, stat, names),
        internal: internal(stat),
        ea,
        access: FileAccessInformation { access: open.access },
        position: position(open),
        mode: mode(open),
        alignment: FileAlignmentInformation::default(),
        name: FileNameInformation { name: format!("\\{}", client_path(ctx, open)) },
    }
}

/// The path below the share as clients get it, with backslashes between components.
pub(in crate::handlers) fn client_path(ctx: &RequestContext, open: &LocalOpen) -> String {
    name_translation::to_client_path(&path(ctx, open))
}

/// The path below the share as the storage spells it. Read from the replicated state, because the
/// file may have been renamed through another open.
fn path(ctx: &RequestContext, open: &LocalOpen) -> String {
    let state = ctx.node.cluster.state();
    let path = match state.open_by_ref(open.open_ref) {
        Some(found) => state.displayed_path(found).to_owned(),
        None => open.state.lock().location.path.clone(),
    };
    let root = open.root.as_str();
    let below = path.strip_prefix(root).unwrap_or(&path);
    below.trim_start_matches('/').to_owned()
}

/// The 8.3 name of the file, whichever of its streams is open. A share's own directory has none.
fn alternate_name(ctx: &RequestContext, open: &LocalOpen) -> Result<FileNameInformation, NtStatus> {
    let path = path(ctx, open);
    let name = path.rsplit('/').find(|name| !is_stream(name)).filter(|name| !name.is_empty());
    let name = name.ok_or(NtStatus::OBJECT_NAME_NOT_FOUND)?;
    Ok(FileNameInformation { name: short_name(name).unwrap_or_else(|| name.to_ascii_uppercase()) })
}

/// Lists all streams of the file, whichever of them is open.
async fn streams(file: &dyn VfsFile) -> Result<FileStreamInformation, RequestFailure> {
    let entry = |stream: StreamInfo| StreamEntry {
        name: format!("{}:$DATA", stream.name),
        size: stream.len,
        allocation_size: stream.allocated,
    };
    Ok(FileStreamInformation(file.streams().await?.into_iter().map(entry).collect()))
}

fn compression(stat: &FileStat) -> FileCompressionInformation {
    FileCompressionInformation { compressed_file_size: stat.len, ..Default::default() }
}

fn network_open(stat: &FileStat) -> FileNetworkOpenInformation {
    FileNetworkOpenInformation {
        creation_time: stat.times.creation,
        last_access_time: stat.times.access,
        last_write_time: stat.times.write,
        change_time: stat.times.change,
        allocation_size: stat.allocated,
        end_of_file: stat.len,
        attributes: stat.attributes,
    }
}

fn attribute_tag(stat: &FileStat) -> FileAttributeTagInformation {
    FileAttributeTagInformation { attributes: stat.attributes, reparse_tag: stat.reparse_tag.0 }
}

fn id(ctx: &RequestContext, stat: &FileStat) -> FileIdInformation {
    let mut file_id = [0; 16];
    file_id[..8].copy_from_slice(&stat.index_number().to_le_bytes());
    let volume_serial_number = serial_number(ctx, stat.key.volume).into();
    FileIdInformation { volume_serial_number, file_id }
}
