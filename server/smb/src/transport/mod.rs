//! The only part that uses sockets: the listener, and one task per connection. It also runs in the
//! simulator, whose sockets send only when they are flushed.

mod binding;
#[cfg(not(madsim))]
mod client_threads;
mod connection_task;
mod frame_writer;
mod held_frames;
mod linux_repetition;
mod listener;
mod mac_repetition;
mod mac_requests;
#[cfg(not(madsim))]
pub mod quic;
#[cfg(not(madsim))]
mod quick_ack;
#[cfg(not(madsim))]
mod recovery_pacing;
mod tcp_connections;

pub use binding::bind_in_advance;
#[cfg(not(madsim))]
pub(crate) use binding::{bind, explain_bind_error};
pub use connection_task::serve;
pub use listener::SmbListener;
#[cfg(not(madsim))]
pub(crate) use listener::set_socket_options;
pub use tcp_connections::{TcpTransport, accept};
