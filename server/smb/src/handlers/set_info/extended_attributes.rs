//! FileFullEaInformation ([MS-FSCC] 2.4.16).

use bytes::Bytes;
use holdfast_node::gate::IoKind;
use holdfast_node::opens::file_access;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::types::{AccessMask, CompletionFilter};
use holdfast_vfs::{VfsFile, VfsResult};

use super::require_access;
use crate::handlers::extended_attributes::ExtendedAttributeList;
use crate::handlers::{extended_attributes, held_times};

pub(super) async fn set(
    ctx: &RequestContext,
    open: &LocalOpen,
    list: &Bytes,
) -> Result<(), RequestFailure> {
    require_access(open, AccessMask::WRITE_EA)?;
    let attributes = extended_attributes::parse(list)?;
    let file = file_access::enter(&ctx.node, open, &IoKind::Other).await?;
    let change = apply(&*file, attributes, open.stable_writes);
    let result = held_times::preserve_during(open, &file, change).await;
    open.descriptor.record_changes(CompletionFilter::EA | CompletionFilter::ATTRIBUTES);
    file.leave().await?;
    result?;
    Ok(())
}

async fn apply(
    file: &dyn VfsFile,
    attributes: ExtendedAttributeList,
    stable: bool,
) -> VfsResult<()> {
    for (name, value) in attributes {
        file.set_extended_attribute(&name, value).await?;
    }
    if stable {
        file.sync().await?;
    }
    Ok(())
}
