//! Commands about delegations: directories whose files one node decides about without the log
//! ([`crate::state::Delegation`]).

pub mod delegate;
pub mod delegation_end;
pub mod narrow_delegation;
pub mod promise_deletions;
pub mod record_files;
pub mod watch_tree;
