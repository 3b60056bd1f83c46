//! Random numbers of a node, different for each boot.

use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::ports::RandomSource;
use parking_lot::Mutex;

pub struct NodeRandom(Mutex<SimRandom>);

impl NodeRandom {
    pub fn new(seed: u64, node: u64, boot: u64) -> NodeRandom {
        let mixed =
            seed ^ node.wrapping_mul(0x517c_c1b7_2722_0a95) ^ boot.wrapping_mul(0x9e37_79b9);
        NodeRandom(Mutex::new(SimRandom::new(mixed)))
    }
}

impl RandomSource for NodeRandom {
    fn fill(&self, out: &mut [u8]) {
        self.0.lock().fill(out);
    }
}
