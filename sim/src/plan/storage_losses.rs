//! Runs in which nodes lose the path to their storage for a while.

use super::extras::{LONG_RUN, draw_millis};
use super::{ClientRole, Fault, Plan};
use crate::random_stream::RandomStream;

impl Plan {
    /// In some runs, a node or all nodes do not reach a volume for a while. Often clients change names meanwhile: such a
    /// step must be repeated until the storage says what has become of it. Uses random numbers of its own.
    pub(super) fn add_storage_path_losses(&mut self) {
        let random = &mut self.stream(RandomStream::StoragePathLosses);
        if self.faulty >= LONG_RUN || !random.percent(15) {
            return;
        }
        if random.percent(70) {
            self.ensure_roles(&[ClientRole::Names; 3]);
        }
        let volumes = self.volumes().count() as u64;
        let count = 2 + random.below(6);
        let losses = self.scatter_faults(random, count, |random| {
            let timeout_max = [10, 100, 1_000][random.below(3) as usize];
            Fault::StorageLost {
                node: (!random.percent(30)).then(|| self.draw_target(random)),
                volume: 1 + random.below(volumes),
                carried_out_percent: 20 + random.below(80) as u32,
                timeout: draw_millis(random, 1, timeout_max),
                lasts: draw_millis(random, 100, 3_000),
            }
        });
        self.faults.extend(losses);
    }
}
