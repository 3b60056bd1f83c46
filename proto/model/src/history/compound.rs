//! Several requests for one open in one frame ([MS-SMB2] 3.2.4.1.4).

use crate::operation::{
    CachingRequest, ClientOperation, HandleOperation, HistoryHandleId, ModelDurability,
    OpenParameters,
};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CompoundCommand {
    /// The CREATE with which the compound begins. None if its open exists.
    pub open: Option<OpenParameters>,
    pub operations: Vec<HandleOperation>,
    /// Each request uses the open of the one before it, and is served after it.
    pub is_related: bool,
}

impl CompoundCommand {
    /// True if the model has rules for the compound.
    ///
    /// A server may answer a compound as a whole. So it has nothing that waits for ever, and no grant whose break its client
    /// would have to acknowledge before the response.
    pub fn is_valid(&self) -> bool {
        let is_plain = |open: &OpenParameters| {
            open.caching == CachingRequest::None
                && open.durability == ModelDurability::Volatile
                && open.app_instance.is_none()
        };
        let Some((_, earlier)) = self.operations.split_last() else { return false };
        self.open.as_ref().is_none_or(|open| self.is_related && is_plain(open))
            && self.operations.iter().all(may_be_part)
            && !earlier.iter().any(HandleOperation::is_close)
    }

    /// The requests, in the order of the frame.
    pub(super) fn requests(&self, handle: HistoryHandleId) -> Vec<ClientOperation> {
        let open = self.open.iter().map(|open| ClientOperation::Open(handle, open.clone()));
        let operations = self.operations.iter().cloned();
        open.chain(operations.map(|it| ClientOperation::OnHandle(handle, it))).collect()
    }
}

fn may_be_part(operation: &HandleOperation) -> bool {
    use HandleOperation::{Append, List, ListStreams, Lock, MakeResilient, Unlock, Watch};
    match operation {
        Lock(lock) => !lock.wait && lock.sequence.is_none(),
        Unlock(_, sequence) => sequence.is_none(),
        Append(_) | List | ListStreams | MakeResilient | Watch { .. } => false,
        _ => true,
    }
}
