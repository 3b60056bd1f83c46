//! FileFullEaInformation ([MS-FSCC] 2.4.16).

use bytes::Bytes;
use holdfast_node::opens::descriptors;
use holdfast_node::opens::gate::Io;
use holdfast_node::request::{Failure, RequestContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::types::{AccessMask, CompletionFilter};
use holdfast_vfs::{VfsFile, VfsResult};

use super::need;
use crate::handlers::extended_attributes::Attributes;
use crate::handlers::{extended_attributes, held_times};

pub(super) async fn set(
    ctx: &RequestContext,
    open: &LocalOpen,
    list: &Bytes,
) -> Result<(), Failure> {
    need(open, AccessMask::WRITE_EA)?;
    let attributes = extended_attributes::parse(list)?;
    let file = descriptors::enter(&ctx.node, open, &Io::Other).await?;
    let change = carry_out(&*file, attributes, open.stable_writes);
    let done = held_times::keep(open, &*file, change).await;
    open.descriptor.note_changed(CompletionFilter::EA | CompletionFilter::ATTRIBUTES);
    file.leave().await?;
    done?;
    Ok(())
}

async fn carry_out(file: &dyn VfsFile, attributes: Attributes, stable: bool) -> VfsResult<()> {
    for (name, value) in attributes {
        file.set_extended_attribute(&name, value).await?;
    }
    if stable {
        file.sync().await?;
    }
    Ok(())
}
