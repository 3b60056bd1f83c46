//! The end of a round. Clients read back what was acknowledged. The verifier tries their locks while they hold
//! them. All handles are closed, and the verifier reads everything once more without a cache.

use std::collections::BTreeSet;

use holdfast_proto::types::LeaseState;

use super::super::history::HandleId;
use super::files::{BLOCKS, LOCKED_BLOCK, SHARED_FILES, is_stream};
use super::handle::HandlePurpose;
use super::locking::LockAction;
use super::worker::WorkloadClient;

impl WorkloadClient {
    /// Reclaims every handle and reads the client's own and created files. Its locks stay.
    pub async fn read_back_own_files(&mut self) {
        self.ensure_connected().await;
        for handle in self.handles_for(HandlePurpose::Own) {
            for block in 0..BLOCKS {
                self.read(handle, block).await;
            }
        }
        for handle in self.handles_for(HandlePurpose::Created) {
            self.read(handle, 0).await;
        }
    }

    /// Run by the verifier: tries to lock and to write the blocks that other clients have locked.
    pub async fn try_every_lock(&mut self) {
        for client in 0..self.workload.clients {
            let file = self.workload.own_file(client);
            let Some(handle) = self.open(file, HandlePurpose::Intruder, LeaseState::NONE).await
            else {
                continue;
            };
            if self.lock(handle, LOCKED_BLOCK, LockAction::Lock).await {
                self.lock(handle, LOCKED_BLOCK, LockAction::Unlock).await;
            }
            self.write(handle, LOCKED_BLOCK).await;
            self.close(handle).await;
        }
    }

    /// Writes the locked blocks, to show that the locks held all the time. Then unlocks and closes everything
    /// and disconnects without LOGOFF.
    pub async fn finish(&mut self) {
        for handle in self.handles_for(HandlePurpose::Own) {
            self.write(handle, LOCKED_BLOCK).await;
        }
        let handles: Vec<HandleId> = self.handles.keys().copied().collect();
        for id in handles {
            let locks = self.handles.get(&id).map(|handle| handle.locks.clone());
            for block in locks.into_iter().flatten() {
                self.lock(id, block, LockAction::Unlock).await;
            }
            self.close(id).await;
        }
        self.disconnect();
        self.set_step("done");
    }

    /// Run by the verifier after all other clients have disconnected: reads the own and shared files and all named
    /// streams. Other created files are checked on the volume.
    pub async fn read_everything(&mut self) {
        let own = (0..self.workload.clients).map(|client| self.workload.own_file(client));
        let shared = (0..SHARED_FILES).map(|number| self.workload.shared_file(number));
        let mut files: BTreeSet<String> = own.chain(shared).collect();
        files.extend(
            self.workload.history.opened_files().into_iter().filter(|file| is_stream(file)),
        );
        for file in files {
            let Some(handle) = self.open(file, HandlePurpose::Shared, LeaseState::NONE).await
            else {
                continue;
            };
            for block in 0..BLOCKS {
                self.read(handle, block).await;
            }
            self.close(handle).await;
        }
        self.disconnect();
        self.set_step("done");
    }
}
