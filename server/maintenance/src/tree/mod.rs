//! Walks, copies and removes trees of clients as root: by descriptors, at any depth, and without following a link.

pub mod content;
pub mod copy;
pub mod homes;
pub mod paths;
pub mod removal;
pub mod streams;
pub mod walk;
