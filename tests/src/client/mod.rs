//! The runners' use of the SMB client in `proto/client`. It uses no type of the server.

mod logon;

pub use logon::{ShareConnection, TestAccount};

pub use holdfast_client::connection::{
    CachedBlock, ClientConnection, CloseMode, ConnectionMonitor, LeaseCache,
};
pub use holdfast_client::{
    LogonAttempt, NoResponse, ResponseTimeouts, ShareSession, SmbConnection,
};
use holdfast_proto::NtStatus;
pub use holdfast_proto::msg::Envelope;

/// True for the statuses that mean that an open does not exist.
pub fn is_gone(status: NtStatus) -> bool {
    matches!(
        status,
        NtStatus::OBJECT_NAME_NOT_FOUND | NtStatus::FILE_CLOSED | NtStatus::INVALID_HANDLE
    )
}
