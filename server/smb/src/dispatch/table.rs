//! The table of opcodes: what each of them needs, and its handler.

use holdfast_node::request::RequestFailure;
use holdfast_proto::opcode::Opcode;

use super::{AdmittedRequest, StartedHandler};
use crate::handlers;
use crate::handlers::{negotiate, session_setup, tree_connect, tree_disconnect};

/// What has to exist before a request reaches its handler.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Prerequisite {
    /// The connection only. SESSION_SETUP looks for its session itself.
    Connection,
    /// A session that was logged on, if the request names one or is signed ([MS-SMB2] 3.3.5.17).
    SessionIfNamed,
    /// A session that was logged on.
    Session,
    /// A tree connect of that session, and an open if the request names one.
    Tree,
}

/// One opcode, with its prerequisite and its handler.
pub struct OpcodeEntry {
    pub opcode: Opcode,
    pub prerequisite: Prerequisite,
    /// True if an interim response may precede the final one. Both then have an asynchronous
    /// header, in which the AsyncId takes the place of the TreeId ([MS-SMB2] 2.2.1.1). So this is
    /// false for TREE_CONNECT, whose result is that TreeId, and for the two opcodes whose responses
    /// are part of the preauthentication hash.
    pub allows_interim: bool,
    /// True if the response is about the open that the request names. Such a response must not be
    /// sent once another node owns the open. CLOSE ends its open, so this is false for it;
    /// CHANGE_NOTIFY decides itself.
    pub response_requires_open: bool,
    /// True if the request uses an open, so that it fails if the CREATE before it has failed.
    pub uses_open: bool,
    /// Decodes the request, and starts its handler.
    pub start: fn(AdmittedRequest) -> Result<StartedHandler, RequestFailure>,
}

impl OpcodeEntry {
    const fn new(
        opcode: Opcode,
        prerequisite: Prerequisite,
        start: fn(AdmittedRequest) -> Result<StartedHandler, RequestFailure>,
    ) -> OpcodeEntry {
        OpcodeEntry {
            opcode,
            prerequisite,
            allows_interim: true,
            response_requires_open: false,
            uses_open: false,
            start,
        }
    }

    const fn with_open(
        opcode: Opcode,
        start: fn(AdmittedRequest) -> Result<StartedHandler, RequestFailure>,
    ) -> OpcodeEntry {
        OpcodeEntry {
            response_requires_open: true,
            uses_open: true,
            ..OpcodeEntry::new(opcode, Prerequisite::Tree, start)
        }
    }

    /// An entry for CLOSE, whose response is about an open that no longer exists, and for
    /// CHANGE_NOTIFY, which decides itself what its response is about.
    const fn with_ending_open(
        opcode: Opcode,
        start: fn(AdmittedRequest) -> Result<StartedHandler, RequestFailure>,
    ) -> OpcodeEntry {
        OpcodeEntry { uses_open: true, ..OpcodeEntry::new(opcode, Prerequisite::Tree, start) }
    }

    const fn without_interim(self) -> OpcodeEntry {
        OpcodeEntry { allows_interim: false, ..self }
    }
}

/// The entry of an opcode; none if it is not served.
pub fn entry(opcode: Opcode) -> Option<&'static OpcodeEntry> {
    OPCODE_TABLE.iter().find(|entry| entry.opcode == opcode)
}

/// CANCEL is not listed: it has no response, and is processed where it is read.
static OPCODE_TABLE: &[OpcodeEntry] = &[
    OpcodeEntry::new(Opcode::NEGOTIATE, Prerequisite::Connection, |request| {
        request.start_with_connection(negotiate::handle)
    })
    .without_interim(),
    OpcodeEntry::new(Opcode::SESSION_SETUP, Prerequisite::Connection, |request| {
        request.start_with_connection(session_setup::handle)
    })
    .without_interim(),
    OpcodeEntry::new(Opcode::LOGOFF, Prerequisite::Session, |request| {
        request.start_with_session(handlers::logoff::handle)
    }),
    OpcodeEntry::new(Opcode::TREE_CONNECT, Prerequisite::Session, |request| {
        request.start_with_session(tree_connect::handle)
    })
    .without_interim(),
    OpcodeEntry::new(Opcode::TREE_DISCONNECT, Prerequisite::Tree, |request| {
        request.start_with_tree(tree_disconnect::handle, tree_disconnect::handle_ipc)
    }),
    OpcodeEntry::new(Opcode::CREATE, Prerequisite::Tree, |request| {
        request.start_with_tree(handlers::create::handle, crate::pipes::create)
    }),
    OpcodeEntry::with_ending_open(Opcode::CLOSE, AdmittedRequest::start_close),
    OpcodeEntry::with_open(Opcode::FLUSH, AdmittedRequest::start_flush),
    OpcodeEntry::with_open(Opcode::READ, |request| {
        request.start_with_open(handlers::read::handle, crate::pipes::read)
    }),
    OpcodeEntry::with_open(Opcode::WRITE, |request| {
        request.start_with_open(handlers::write::handle, crate::pipes::write)
    }),
    OpcodeEntry::with_open(Opcode::LOCK, |request| {
        request.start_with_open(handlers::lock::handle, handlers::refuse_on_pipe)
    }),
    OpcodeEntry::with_open(Opcode::IOCTL, |request| {
        request.start_ioctl(handlers::ioctl::handle, crate::pipes::ioctl)
    }),
    OpcodeEntry::with_open(Opcode::QUERY_DIRECTORY, |request| {
        request.start_with_open(handlers::query_directory::handle, handlers::refuse_on_pipe)
    }),
    OpcodeEntry::with_ending_open(Opcode::CHANGE_NOTIFY, |request| {
        request.start_with_open(handlers::change_notify::handle, handlers::refuse_on_pipe)
    }),
    OpcodeEntry::with_open(Opcode::QUERY_INFO, AdmittedRequest::start_query_info),
    OpcodeEntry::with_open(Opcode::SET_INFO, |request| {
        request.start_with_open(handlers::set_info::handle, handlers::refuse_on_pipe)
    }),
    OpcodeEntry::new(Opcode::OPLOCK_BREAK, Prerequisite::Tree, |request| {
        request.start_with_tree(handlers::oplock_break::handle, handlers::refuse_break_ack_on_ipc)
    }),
    OpcodeEntry::new(Opcode::ECHO, Prerequisite::SessionIfNamed, |request| {
        request.start_with_connection(handlers::echo::handle)
    }),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_opcode_has_one_row_at_most() {
        for opcode in Opcode::ALL {
            assert!(
                OPCODE_TABLE.iter().filter(|entry| entry.opcode == *opcode).count() <= 1,
                "{opcode}"
            );
        }
    }
}
