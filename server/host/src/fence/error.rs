//! The error of fence methods and of their checks.

use holdfast_system::mounts::UnreadableTable;

use crate::config::InvalidSetting;
use crate::mounts::MountError;

/// Why a fence method has failed, or could not work now. The message is for the administrator, and has the remedy if
/// one is known. An attempt that ends with this error proves nothing about the node.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct FenceMethodError(pub(super) String);

/// Creates a [`FenceMethodError`] from the arguments of `format!`.
macro_rules! method_error {
    ($($arguments:tt)*) => { $crate::fence::FenceMethodError(format!($($arguments)*)) };
}
pub(super) use method_error;

impl From<InvalidSetting> for FenceMethodError {
    fn from(error: InvalidSetting) -> FenceMethodError {
        FenceMethodError(error.to_string())
    }
}

impl From<UnreadableTable> for FenceMethodError {
    fn from(error: UnreadableTable) -> FenceMethodError {
        FenceMethodError(error.to_string())
    }
}

impl From<MountError> for FenceMethodError {
    fn from(error: MountError) -> FenceMethodError {
        FenceMethodError(error.to_string())
    }
}
