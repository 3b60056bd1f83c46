//! SET_INFO ([MS-SMB2] 3.3.5.21), with a file for each group of classes.

mod basic;
mod disposition;
mod extended_attributes;
mod filesystem;
pub(super) mod open_mode;
pub(super) mod position;
mod rename;
mod security;
mod short_name;
mod size;
mod stream_name;

use std::sync::Arc;

use holdfast_node::caching::break_wait;
use holdfast_node::change_notify;
use holdfast_node::request::{HandlerResponse, HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::FileRenameInformation;
use holdfast_proto::info::{FileInformationClass as Class, Information};
use holdfast_proto::msg::set_info::{InfoType, SetInfoRequest, SetInfoResponse};
use holdfast_proto::types::AccessMask;
use holdfast_proto::wire::Reader;

use crate::handlers::audit;

/// Serves a SET_INFO of a file or directory.
pub async fn handle(
    ctx: RequestContext,
    open: Arc<LocalOpen>,
    request: SetInfoRequest,
) -> HandlerResult {
    if ctx.tree.settings.read_only {
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    if request.buffer.is_empty() {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    let path = audit::audited_path(&ctx, &open);
    let result = match request.info_type {
        InfoType::FILE => set_file(&ctx, &open, &request).await,
        InfoType::SECURITY => security::set(&ctx, &open, &request).await,
        InfoType::FILESYSTEM => Err(filesystem::refusal_status(&open, &request).into()),
        // Quotas are not supported.
        InfoType::QUOTA => Err(NtStatus::NOT_SUPPORTED.into()),
        _ => Err(NtStatus::INVALID_PARAMETER.into()),
    };
    change_notify::schedule_report(&ctx.node, &open);
    result?;
    if let Some(path) = path {
        audit::record_set_info(&ctx, path, &request);
    }
    Ok(HandlerResponse::success(SetInfoResponse))
}

async fn set_file(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &SetInfoRequest,
) -> Result<(), RequestFailure> {
    match Class(request.file_info_class) {
        Class::BASIC => {
            let information = parse(request)?;
            let affects_listing = basic::affects_listing(&information);
            basic::set(ctx, open, information).await?;
            if affects_listing {
                break_wait::break_directory_leases(&ctx.node, open).await
            } else {
                Ok(())
            }
        }
        Class::RENAME => {
            let information: FileRenameInformation = parse(request)?;
            require_access(open, AccessMask::DELETE)?;
            stream_name::check(&information.name, open.directory)?;
            rename::rename(ctx, open, information).await
        }
        Class::LINK => rename::link(ctx, open, parse(request)?).await,
        Class::DISPOSITION => disposition::set(ctx, open, parse(request)?).await,
        Class::DISPOSITION_EX => disposition::set_ex(ctx, open, parse(request)?).await,
        Class::END_OF_FILE => {
            size::set_end_of_file(ctx, open, parse(request)?).await?;
            break_wait::break_directory_leases(&ctx.node, open).await
        }
        Class::ALLOCATION => {
            size::set_allocation(ctx, open, parse(request)?).await?;
            break_wait::break_directory_leases(&ctx.node, open).await
        }
        Class::FULL_EA => extended_attributes::set(ctx, open, &request.buffer).await,
        Class::POSITION => position::set_position(ctx, open, parse(request)?).await,
        Class::MODE => position::set_mode(ctx, open, parse(request)?).await,
        Class::VALID_DATA_LENGTH => size::set_valid_data_length(ctx, open, parse(request)?).await,
        Class::SHORT_NAME => Err(short_name::refusal_status(ctx, open, &parse(request)?).into()),
        // 3.3.5.21.1: [MS-FSCC] lets these classes be set.
        Class::LINK_EX | Class::RENAME_EX | Class::PIPE | Class::QUOTA => {
            Err(NtStatus::NOT_SUPPORTED.into())
        }
        _ => Err(NtStatus::INVALID_INFO_CLASS.into()),
    }
}

/// Decodes the buffer. One that is too short for its class is refused by its length. Invalid
/// content is an invalid parameter, for example a name whose length is odd or exceeds the buffer.
fn parse<T: Information>(request: &SetInfoRequest) -> Result<T, NtStatus> {
    T::decode(&mut Reader::of(&request.buffer)).map_err(|_| match request.buffer.len() {
        length if length < T::MINIMUM => NtStatus::INFO_LENGTH_MISMATCH,
        _ => NtStatus::INVALID_PARAMETER,
    })
}

/// Checks that the open has any of these rights.
fn require_access(open: &LocalOpen, access: AccessMask) -> Result<(), NtStatus> {
    if open.access.intersects(access) { Ok(()) } else { Err(NtStatus::ACCESS_DENIED) }
}
