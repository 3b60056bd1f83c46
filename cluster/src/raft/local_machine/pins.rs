//! Pins: what commands of this node concern while they are on their way to the log, or wait there. The node decides
//! nothing alone about a pinned resource.

use std::collections::BTreeMap;

use super::footprint::{Footprint, Resource};

/// How many commands have pinned each resource.
#[derive(Default)]
pub(super) struct Pins(BTreeMap<Resource, u32>);

impl Pins {
    pub fn add(&mut self, footprint: &Footprint) {
        for resource in &footprint.resources {
            *self.0.entry(resource.clone()).or_default() += 1;
        }
    }

    pub fn remove(&mut self, footprint: &Footprint) {
        for resource in &footprint.resources {
            let Some(count) = self.0.get_mut(resource) else { continue };
            *count -= 1;
            if *count == 0 {
                self.0.remove(resource);
            }
        }
    }

    pub fn contains(&self, resource: &Resource) -> bool {
        self.0.contains_key(resource)
    }
}
