//! From a decoded request to its handler and back: what each opcode needs, what a handler is
//! given, and how it answers.
//!
//! A new handler is a file in `handlers/` and a line in [`table`].

mod admit;
mod call;
mod chain;
mod on_open;
mod reply_protection;
mod table;
mod undelivered_opens;

pub use call::{Call, Started};
pub(crate) use chain::run_chain;
pub use on_open::OnOpen;
