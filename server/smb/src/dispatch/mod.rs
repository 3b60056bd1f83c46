//! From a decoded request to its handler and back: what each opcode needs, what a handler is
//! given, and how it responds.
//!
//! A new handler is a file in `handlers/` and a line in `table`.

mod admit;
mod admitted_request;
mod compound;
mod earlier_file_id;
pub(crate) mod expiry;
mod held_request;
mod request_on_open;
mod request_with_file_id;
mod response_protection;
mod table;
mod undelivered_opens;

pub use admitted_request::{AdmittedRequest, StartedHandler};
pub(crate) use compound::{restart_compound, run_compound};
pub use request_with_file_id::RequestWithFileId;
