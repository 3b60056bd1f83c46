//! Commands about delegations: directories in which one node decides alone ([`crate::state::Delegation`]).

pub mod delegate;
pub mod record_files;
pub mod watch_tree;
