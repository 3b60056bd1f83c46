//! Clients that open files without sharing them. One such file belongs to an application that moves between the
//! clients: each of its opens closes the one that it left behind. The other file stays with the client that has
//! it.

use std::time::Duration;

use holdfast_proto::msg::create::{AppInstanceId, AppInstanceVersion};
use holdfast_proto::types::Guid;

use super::client::SimClient;
use super::handle::OpenSpec;
use crate::event::SimHandleId;

const APPLICATION: AppInstanceId = AppInstanceId { app_instance_id: Guid([0xa9; 16]) };

impl SimClient {
    /// Opens such files and uses them until the faults are over.
    pub(super) async fn run_app_instance_mover(&mut self) {
        while !self.context.have_faults_ended() && !self.context.recorder.has_violation() {
            match self.handles.keys().next().copied() {
                Some(handle) => self.use_unshared(handle).await,
                None => self.open_unshared().await,
            }
            let think = Duration::from_millis(self.extra_random.below(60));
            self.think(think).await;
        }
    }

    async fn open_unshared(&mut self) {
        let volume = self.context.volume_of(self.id).0;
        let is_application = self.extra_random.percent(60);
        // With an even seed, the application sends a version.
        let version = self
            .context
            .plan
            .seed
            .is_multiple_of(2)
            .then(|| AppInstanceVersion { high: 1, low: self.context.unique_number() });
        let spec = OpenSpec {
            unshared: true,
            application: is_application.then_some((APPLICATION, version)),
            ..OpenSpec::default()
        };
        let file =
            if is_application { format!("moved-{volume}") } else { format!("alone-{volume}") };
        self.open(file, spec).await;
    }

    async fn use_unshared(&mut self, handle: SimHandleId) {
        let block = self.extra_random.below(u64::from(self.context.plan.workload.blocks)) as u32;
        match self.extra_random.below(20) {
            0..11 => {
                self.write(handle, block).await;
            }
            11..17 => self.read(handle, block).await,
            17 => self.switch_node(),
            _ => {
                self.close(handle).await;
            }
        }
    }
}
