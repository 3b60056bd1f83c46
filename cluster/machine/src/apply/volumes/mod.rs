//! The ownership of [moving volumes](crate::state::MovingVolume).

mod change_volume;
mod copies;
mod grants;
