//! Containers that keep the state of a million opens small. Equal contents compare equal, whatever their history.

mod lazy_box;
mod multi_map;
mod small_map;

pub(crate) use lazy_box::{EmptyValue, LazyBox};
pub(crate) use multi_map::MultiMap;
pub(crate) use small_map::SmallMap;
