//! The SMB protocol, from the socket to the handler of each request.
//!
//! `transport` reads and writes frames, `dispatch` checks requests, and `handlers` carry them out.

pub mod address_keeper;
mod dfs;
pub mod dispatch;
pub mod handlers;
pub mod incarnation;
pub mod pipes;
#[cfg(test)]
pub mod tests;
pub mod transport;
#[cfg(any(test, feature = "testing"))]
pub mod wire_client;
#[cfg(not(madsim))]
pub mod witness;
