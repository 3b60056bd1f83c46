//! Pins: the resources of commands that this node has submitted to the log, or that wait there. The delegated state
//! machine decides nothing about a pinned resource.

use std::collections::BTreeMap;

use super::footprint::{CommandFootprint, FootprintResource};

/// How many commands have pinned each resource.
#[derive(Default)]
pub(super) struct PinCounts(BTreeMap<FootprintResource, u32>);

impl PinCounts {
    pub fn add(&mut self, footprint: &CommandFootprint) {
        for resource in pinned_by(footprint) {
            *self.0.entry(resource).or_default() += 1;
        }
    }

    pub fn remove(&mut self, footprint: &CommandFootprint) {
        for resource in pinned_by(footprint) {
            let Some(count) = self.0.get_mut(&resource) else { continue };
            *count -= 1;
            if *count == 0 {
                self.0.remove(&resource);
            }
        }
    }

    pub fn contains(&self, resource: &FootprintResource) -> bool {
        self.0.contains_key(resource)
    }
}

fn pinned_by(footprint: &CommandFootprint) -> impl Iterator<Item = FootprintResource> {
    footprint.resources.iter().cloned().chain(footprint.parents().map(FootprintResource::Listing))
}
