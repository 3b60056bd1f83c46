//! Tools for the operating system that every part of the program uses. None of them knows Holdfast's formats.

pub mod duration;
pub mod input;
pub mod mounts;
