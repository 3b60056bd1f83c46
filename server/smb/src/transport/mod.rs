//! The only part that uses sockets: the listener, and one task per connection. It also runs in the
//! simulator, whose sockets send only when they are flushed.

#[cfg(not(madsim))]
mod client_threads;
mod connection_task;
mod listener;
#[cfg(not(madsim))]
pub mod quic;
#[cfg(not(madsim))]
mod quick_ack;
#[cfg(not(madsim))]
mod recovery_pacing;

pub use connection_task::serve;
pub use listener::{SmbListener, bind_in_advance};
#[cfg(not(madsim))]
pub(crate) use listener::{explain_bind_error, set_socket_options};
