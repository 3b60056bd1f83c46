//! Copies by `btrfs send` through ssh. `sender` and `reader` run on the cluster, `receiver` and `lender` at the other site.

pub mod archive;
pub mod authorization;
mod changes;
pub mod lender;
pub mod reader;
pub mod receiver;
pub mod sender;
mod stream;
mod zero_runs;
