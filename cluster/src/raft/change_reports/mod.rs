//! The way of a change that has no log entry of its own to the watches of trees (`docs/design/delegation.md`).
//!
//! 1. Its node queues it in the [`ChangeOutbox`], and sends it to the leader in a report.
//! 2. The leader keeps the report in its [`ReportBuffer`], and attaches it to the next entry.
//! 3. Each replica's [`ReportReader`] passes the change on, before those of that entry.
//!
//! Invariant: a change of names is answered only when the leader has it. So the leader gives all changes one order, whether they
//! have entries or not. `raft::submit::change_forwarding` does the I/O.

mod buffer;
mod outbox;
mod reader;

pub use buffer::ReportBuffer;
pub use outbox::ChangeOutbox;
pub use reader::ReportReader;
