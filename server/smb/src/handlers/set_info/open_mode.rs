//! Open.Mode ([MS-FSA] 2.1.1.6): the options of a CREATE that FileModeInformation reports, two of
//! which a client can change later.

use holdfast_node::session::LocalOpen;
use holdfast_proto::types::CreateOptions;

/// The options that make up the mode. [MS-SMB2] 2.2.13 has the server ignore the SYNCHRONOUS_IO
/// options, so no open has them, and none can get them.
const REPORTED: CreateOptions =
    SETTABLE.union(CreateOptions::NO_INTERMEDIATE_BUFFERING).union(CreateOptions::DELETE_ON_CLOSE);
/// The options that a client can change.
const SETTABLE: CreateOptions = CreateOptions::WRITE_THROUGH.union(CreateOptions::SEQUENTIAL_ONLY);
/// Stands for a mode that was set without any option. 0 means that none was ever set.
const CLEARED: u32 = 1 << 31;

/// The value that is stored with an open, also in the log, for a mode that its client sets. `None`
/// if that has options that cannot be set ([MS-FSA] 2.1.5.15.8).
pub(super) fn to_stored(requested: CreateOptions) -> Option<u32> {
    let stored = if requested.is_empty() { CLEARED } else { requested.bits() };
    SETTABLE.contains(requested).then_some(stored)
}

/// The current mode of an open.
pub(in crate::handlers) fn current_mode(open: &LocalOpen) -> CreateOptions {
    let initial = open.create_options & REPORTED;
    let stored = CreateOptions(open.state.lock().mode);
    if stored.is_empty() {
        return initial;
    }
    let changeable = match initial.contains(CreateOptions::NO_INTERMEDIATE_BUFFERING) {
        true => SETTABLE.without(CreateOptions::WRITE_THROUGH),
        false => SETTABLE,
    };
    initial.without(changeable) | (stored & changeable)
}
