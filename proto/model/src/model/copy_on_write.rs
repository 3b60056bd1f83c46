//! Parts of the model that states share until a step changes them. A search copies and compares whole states, and most
//! steps change only a small part.

use std::cmp::Ordering;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// Behaves like a `T`, but is copied only at its first change after a clone.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct CopyOnWrite<T: Ord>(Arc<T>);

impl<T: Ord> Deref for CopyOnWrite<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Ord + Clone> DerefMut for CopyOnWrite<T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}

impl<T: Ord> Ord for CopyOnWrite<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) { Ordering::Equal } else { self.0.cmp(&other.0) }
    }
}

impl<T: Ord> PartialOrd for CopyOnWrite<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
