//! A field that is empty in nearly all records.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::{Deref, DerefMut};

/// A type whose default value can be borrowed without storing one.
pub trait EmptyValue: Default + PartialEq + 'static {
    fn empty() -> &'static Self;
}

impl<T: PartialEq + 'static> EmptyValue for Option<T> {
    fn empty() -> &'static Self {
        &None
    }
}

impl<T: PartialEq + 'static> EmptyValue for Vec<T> {
    fn empty() -> &'static Self {
        const { &Vec::new() }
    }
}

/// Behaves as a `T`, but takes only the space of a pointer until it is changed.
#[derive(Clone, Default)]
pub struct LazyBox<T>(Option<Box<T>>);

impl<T: EmptyValue> From<T> for LazyBox<T> {
    fn from(value: T) -> Self {
        LazyBox((value != *T::empty()).then(|| Box::new(value)))
    }
}

impl<T: EmptyValue> Deref for LazyBox<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or_else(|| T::empty())
    }
}

impl<T: EmptyValue> DerefMut for LazyBox<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }
}

impl<T: PartialEq + 'static> FromIterator<T> for LazyBox<Vec<T>> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Vec::from_iter(items).into()
    }
}

impl<T: EmptyValue> PartialEq for LazyBox<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: EmptyValue + Eq> Eq for LazyBox<T> {}

impl<T: EmptyValue + Hash> Hash for LazyBox<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl<T: EmptyValue + fmt::Debug> fmt::Debug for LazyBox<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}
