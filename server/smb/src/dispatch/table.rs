//! The table of opcodes: what each of them needs, and its handler.

use holdfast_node::request::Failure;
use holdfast_proto::opcode::Opcode;

use super::{Call, Started};
use crate::handlers;
use crate::handlers::{negotiate, session_setup, tree_connect, tree_disconnect};

/// What has to exist before a request reaches its handler.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Needs {
    /// The connection only. SESSION_SETUP looks for its session itself.
    Connection,
    /// A session that was logged on, if the request names one or is signed ([MS-SMB2] 3.3.5.17).
    SessionIfNamed,
    /// A session that was logged on.
    Session,
    /// A tree connect of that session, and an open if the request names one.
    Tree,
}

/// One opcode, with its needs and its handler.
pub struct Row {
    pub opcode: Opcode,
    pub needs: Needs,
    /// True if an interim response may precede the final one. Both then have an asynchronous
    /// header, in which the AsyncId takes the place of the TreeId ([MS-SMB2] 2.2.1.1). So this is
    /// false for TREE_CONNECT, whose result is that TreeId, and for the two opcodes whose responses
    /// are part of the preauthentication hash.
    pub interim: bool,
    /// True if the response is about the open that the request names. Such a response must not be
    /// sent once another node owns the open. CLOSE ends its open, so this is false for it;
    /// CHANGE_NOTIFY decides itself.
    pub about_open: bool,
    /// True if the request uses an open, so that it fails if the CREATE before it has failed.
    pub uses_open: bool,
    pub start: fn(Call) -> Result<Started, Failure>,
}

impl Row {
    const fn new(opcode: Opcode, needs: Needs, start: fn(Call) -> Result<Started, Failure>) -> Row {
        Row { opcode, needs, interim: true, about_open: false, uses_open: false, start }
    }

    const fn on_open(opcode: Opcode, start: fn(Call) -> Result<Started, Failure>) -> Row {
        Row { about_open: true, uses_open: true, ..Row::new(opcode, Needs::Tree, start) }
    }

    /// A row for CLOSE, whose response is about an open that no longer exists, and for
    /// CHANGE_NOTIFY, which decides itself what its response is about.
    const fn ending_open(opcode: Opcode, start: fn(Call) -> Result<Started, Failure>) -> Row {
        Row { uses_open: true, ..Row::new(opcode, Needs::Tree, start) }
    }

    const fn without_interim(self) -> Row {
        Row { interim: false, ..self }
    }
}

/// The row of an opcode; none if it is not served.
pub fn row(opcode: Opcode) -> Option<&'static Row> {
    TABLE.iter().find(|row| row.opcode == opcode)
}

/// CANCEL is not listed: it has no response, and is processed where it is read.
static TABLE: &[Row] = &[
    Row::new(Opcode::NEGOTIATE, Needs::Connection, |c| c.on_connection(negotiate::handle))
        .without_interim(),
    Row::new(Opcode::SESSION_SETUP, Needs::Connection, |c| c.on_connection(session_setup::handle))
        .without_interim(),
    Row::new(Opcode::LOGOFF, Needs::Session, |c| c.on_session(handlers::logoff::handle)),
    Row::new(Opcode::TREE_CONNECT, Needs::Session, |c| c.on_session(tree_connect::handle))
        .without_interim(),
    Row::new(Opcode::TREE_DISCONNECT, Needs::Tree, |c| {
        c.on_tree(tree_disconnect::handle, tree_disconnect::handle_ipc)
    }),
    Row::new(Opcode::CREATE, Needs::Tree, |c| {
        c.on_tree(handlers::create::handle, crate::pipes::create)
    }),
    Row::ending_open(Opcode::CLOSE, |c| c.on_open(handlers::close::handle, crate::pipes::close)),
    Row::on_open(Opcode::FLUSH, Call::on_flush),
    Row::on_open(Opcode::READ, |c| c.on_open(handlers::read::handle, crate::pipes::read)),
    Row::on_open(Opcode::WRITE, |c| c.on_open(handlers::write::handle, crate::pipes::write)),
    Row::on_open(Opcode::LOCK, |c| c.on_open(handlers::lock::handle, handlers::not_for_pipes)),
    Row::on_open(Opcode::IOCTL, |c| c.on_ioctl(handlers::ioctl::handle, crate::pipes::ioctl)),
    Row::on_open(Opcode::QUERY_DIRECTORY, |c| {
        c.on_open(handlers::query_directory::handle, handlers::not_for_pipes)
    }),
    Row::ending_open(Opcode::CHANGE_NOTIFY, |c| {
        c.on_open(handlers::change_notify::handle, handlers::not_for_pipes)
    }),
    Row::on_open(Opcode::QUERY_INFO, |c| {
        c.on_open(handlers::query_info::handle, crate::pipes::query_info)
    }),
    Row::on_open(Opcode::SET_INFO, |c| {
        c.on_open(handlers::set_info::handle, handlers::not_for_pipes)
    }),
    Row::new(Opcode::OPLOCK_BREAK, Needs::Tree, |c| {
        c.on_tree(handlers::oplock_break::handle, handlers::no_leases)
    }),
    Row::new(Opcode::ECHO, Needs::SessionIfNamed, |c| c.on_connection(handlers::echo::handle)),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_opcode_has_one_row_at_most() {
        for opcode in Opcode::ALL {
            assert!(TABLE.iter().filter(|row| row.opcode == *opcode).count() <= 1, "{opcode}");
        }
    }
}
