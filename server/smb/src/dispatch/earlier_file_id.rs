//! The FileId that an open of a Mac had before its reconnect.
//!
//! macOS 14 and 15 take the response to their first reclaim for a new open. The calls that were under way keep the FileId with
//! which they began.

use std::sync::Arc;

use holdfast_node::session::{LocalOpen, TreeConnect};
use holdfast_proto::msg::close::CloseFlags;
use holdfast_proto::msg::{CloseRequest, FileId};
use holdfast_proto::types::{AccessMask, OpenId};

use super::AdmittedRequest;

/// The open that the request's session and tree connect have reclaimed, if the FileId is an earlier one of it.
pub(super) fn find_open(request: &AdmittedRequest, named: FileId) -> Option<Arc<LocalOpen>> {
    let session = request.session.as_ref().filter(|session| session.has_negotiated_aapl())?;
    let tree = request.tree.as_ref().map(TreeConnect::id)?;
    let state = request.node.cluster.state();
    let reclaimed = state.open(OpenId(named.persistent)).filter(|open| open.is_reattached())?;
    let open = session.file_open(reclaimed.open_ref())?;
    (open.volatile != named.volatile && open.tree == tree).then_some(open)
}

/// True for the CLOSE of a file that its program still has open.
///
/// A call such as `ftruncate` borrows the FileId of the file. If that has changed by the end of the call, the Mac takes its own
/// for a temporary open, and closes it. The close of a program asks for the file's attributes, and this one does not. Neither does
/// the close of an open for locks, which is never borrowed and has no READ_CONTROL.
pub(super) fn is_mistaken_close(request: &AdmittedRequest, close: &CloseRequest) -> bool {
    !close.flags.contains(CloseFlags::POSTQUERY_ATTRIB)
        && request.inherited_file_id.is_none()
        && find_open(request, close.file_id)
            .is_some_and(|open| open.access.contains(AccessMask::READ_CONTROL))
}
