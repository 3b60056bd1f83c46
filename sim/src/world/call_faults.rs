//! A fault of one single storage call, which a case of the rules selects by its position.

use std::time::Duration;

use holdfast_vfs::VfsError;
use holdfast_vfs::memory::{StorageOperation, SubmittedOperation};

#[derive(Clone, Debug)]
pub enum CallFault {
    /// The call has no effect.
    Fail(VfsError),
    /// The call is carried out after this time.
    Delay(Duration),
}

#[derive(Default)]
pub struct CallFaultInjector {
    /// The fault, and how many calls it lets pass.
    armed: Option<(CallFault, usize)>,
    /// The fault, and the call that it has struck.
    struck: Option<(CallFault, SubmittedOperation)>,
}

impl CallFaultInjector {
    pub fn arm(&mut self, fault: CallFault, spared_calls: usize) {
        *self = CallFaultInjector { armed: Some((fault, spared_calls)), struck: None };
    }

    /// Returns the call that was struck, if any.
    pub fn disarm(&mut self) -> Option<StorageOperation> {
        self.armed = None;
        self.struck.as_ref().map(|(_, call)| call.operation.clone())
    }

    /// Counts a new call. Probes belong to no request.
    pub(super) fn count(&mut self, call: &SubmittedOperation) {
        match self.armed.take_if(|_| call.operation != StorageOperation::Probe) {
            Some((fault, 0)) => self.struck = Some((fault, call.clone())),
            Some((fault, spared_calls)) => self.armed = Some((fault, spared_calls - 1)),
            None => {}
        }
    }

    pub(super) fn fault_of(&self, call: &SubmittedOperation) -> Option<CallFault> {
        let (fault, struck) = self.struck.as_ref()?;
        (struck.number == call.number).then(|| fault.clone())
    }
}
