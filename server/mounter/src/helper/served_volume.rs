//! A volume inside the running helper: its threads, its supervision, and what must happen before the helper exits.

use std::sync::Arc;
use std::time::Duration;

use holdfast_device::{DeviceError, DeviceStatus};
use tokio::sync::{Mutex, RwLock, RwLockWriteGuard};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::host::{Program, in_thread, processes};
use crate::volume::Volume;

const SUPERVISION_INTERVAL: Duration = Duration::from_secs(1);
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub struct ServedVolume {
    pub volume: Arc<Volume>,
    /// Held by the thread of an inspection, so that storage that hangs holds up one thread, however often the node asks.
    inspection: Arc<Mutex<()>>,
    /// Read-locked by whatever may attach or detach. The helper exits only with the write lock.
    changes: RwLock<()>,
    /// The process that last sent a heartbeat or waited for queries, which only a node does.
    node_pid: parking_lot::Mutex<Option<i32>>,
}

impl ServedVolume {
    /// Adds the supervision to `tasks`. Each duty has a thread of its own, so that none waits for another.
    pub fn start(volume: Volume, tasks: &mut JoinSet<()>) -> Arc<ServedVolume> {
        let served = Arc::new(ServedVolume {
            volume: Arc::new(volume),
            inspection: Arc::default(),
            changes: RwLock::default(),
            node_pid: parking_lot::Mutex::default(),
        });
        tasks.spawn(served.clone().repeat(Volume::end_stuck_suspension, Effect::MayDetach));
        let harmless: [Duty; 4] = [
            Volume::tune_device,
            Volume::finish_comparison,
            |volume| {
                volume.review_if_due();
                Ok(())
            },
            |volume| {
                volume.probe_disk();
                Ok(())
            },
        ];
        for duty in harmless {
            tasks.spawn(served.clone().repeat(duty, Effect::LeavesMount));
        }
        served
    }

    /// Runs a duty for ever, and logs each new failure.
    async fn repeat(self: Arc<ServedVolume>, duty: Duty, effect: Effect) {
        let mut last_error = None;
        loop {
            sleep(SUPERVISION_INTERVAL).await;
            let outcome = match effect {
                Effect::MayDetach => self.change(duty).await,
                Effect::LeavesMount => self.run(duty).await,
            };
            let error = outcome.err();
            if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                tracing::warn!(volume = self.volume.id(), %error, "cannot supervise the device");
            }
            last_error = error;
        }
    }

    pub async fn run<T, E>(
        &self,
        work: impl FnOnce(&Volume) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<DeviceError> + Send + 'static,
    {
        let volume = self.volume.clone();
        in_thread(move || work(&volume)).await?
    }

    /// Runs work that the helper finishes before it exits. The future must not be dropped.
    pub async fn change<E: From<DeviceError> + Send + 'static>(
        &self,
        work: impl FnOnce(&Volume) -> Result<(), E> + Send + 'static,
    ) -> Result<(), E> {
        let _change = self.changes.read().await;
        self.run(work).await
    }

    pub async fn inspect(&self) -> Result<DeviceStatus, DeviceError> {
        let inspection = async {
            let turn = self.inspection.clone().lock_owned().await;
            self.run(move |volume| {
                let _turn = turn;
                volume.status()
            })
            .await
        };
        // A query of a shared disk hangs with the disk. The probe can name the cause meanwhile.
        let stall = async {
            loop {
                sleep(SUPERVISION_INTERVAL).await;
                if let Some(obstacle) = self.volume.standby_stall() {
                    return Err(DeviceError(obstacle));
                }
            }
        };
        tokio::select! {
            status = inspection => status,
            stalled = stall => stalled,
        }
    }

    pub fn note_node(&self, pid: Option<i32>) {
        *self.node_pid.lock() = pid;
    }

    /// Returns when the helper may exit: nothing is half done, and no I/O is suspended. The guard keeps it so. Requests
    /// and the supervision must be served meanwhile, because they end a suspension.
    pub async fn wind_down(&self) -> RwLockWriteGuard<'_, ()> {
        let mut has_detached = false;
        loop {
            if !has_detached && self.is_node_gone() {
                has_detached = true;
                self.detach_after_node().await;
            }
            // A writer that waited would keep the supervision from taking its read lock.
            if let Ok(guard) = self.changes.try_write()
                && (has_detached || self.may_leave_to_node())
                && self.run(Volume::is_suspended).await != Ok(true)
            {
                return guard;
            }
            sleep(STOP_POLL_INTERVAL).await;
        }
    }

    fn is_node_gone(&self) -> bool {
        // The id is 0 for a process in a namespace that the helper cannot see.
        let pid = self.node_pid.lock().filter(|pid| *pid > 0);
        pid.map_or_else(|| self.volume.is_node_silent(), |pid| !processes::exists(pid))
    }

    /// False while it is not known yet whether a node looks after the mount.
    fn may_leave_to_node(&self) -> bool {
        self.node_pid.lock().is_some() || !self.volume.is_attached()
    }

    /// A node that stops without a quorum leaves its mount. The host's shutdown would unmount it only after the network and
    /// this helper are gone, and could then hang.
    async fn detach_after_node(&self) {
        let detach =
            |volume: &Volume| volume.detach_at_stop(volume.is_attached() && is_host_stopping());
        if let Err(error) = self.change(detach).await {
            tracing::warn!(volume = self.volume.id(), %error, "the volume stays attached");
        }
    }
}

type Duty = fn(&Volume) -> Result<(), DeviceError>;

#[derive(Clone, Copy)]
enum Effect {
    MayDetach,
    LeavesMount,
}

/// False on a host without systemd.
fn is_host_stopping() -> bool {
    let state = Program::system("systemctl", "systemd", &["is-system-running"]);
    state.and_then(|mut program| program.finish()).is_ok_and(|it| it.message() == "stopping")
}
