//! Stands in for the socket of the mount helper, between the node and the helper's real `Volume`.
//!
//! As in `server/mounter/src/helper/`, each request has a thread, and is carried out even if its client has gone.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_device::{
    AttachError, CopyPolicy, DetachMode, DeviceError, DeviceKind, DeviceSettings, DeviceStatus,
    DiskFinding, DiskMark, OwnershipAnswer, OwnershipQuery, VolumeDevice, VolumeGrant,
};
use holdfast_mounter::{MovingVolume, Volume};

use crate::host::{DRBD_RESOURCE, MOUNT_POINT, ModelHost, SHARED_DISK};
use crate::rules::Rule;
use crate::runtime::Process;
use crate::runtime::threads::run_blocking;
use crate::runtime::time::sleep;
use crate::server;
use crate::world::{self, DeviceType, VOLUME};

const SUPERVISION_INTERVAL: Duration = Duration::from_secs(1);
const HANDLER_RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub struct Helper {
    volume: Volume,
    /// Held by the thread of an inspection.
    inspection: Arc<tokio::sync::Mutex<()>>,
}

impl Helper {
    async fn in_thread<T: 'static>(self: Rc<Self>, work: impl FnOnce(&Volume) -> T + 'static) -> T {
        run_blocking(move || work(&self.volume)).await
    }

    /// A standby whose disk hangs says so without waiting for the inspection, which goes on.
    async fn inspect(self: Rc<Self>) -> Result<DeviceStatus, DeviceError> {
        let inspection = async {
            let turn = Arc::clone(&self.inspection).lock_owned().await;
            let thread = Rc::clone(&self).in_thread(move |volume| {
                let _turn = turn;
                volume.status()
            });
            Process::current().call(thread).await.expect("the caller would have been killed too")
        };
        let stall = async {
            loop {
                sleep(SUPERVISION_INTERVAL).await;
                if let Some(obstacle) = self.volume.standby_stall() {
                    return Err(DeviceError(obstacle));
                }
            }
        };
        tokio::select! {
            biased;
            status = inspection => status,
            stalled = stall => stalled,
        }
    }

    async fn repeat(self: Rc<Self>, duty: fn(&Volume) -> Result<(), DeviceError>) {
        loop {
            sleep(SUPERVISION_INTERVAL).await;
            trace_failure("supervision", &Rc::clone(&self).in_thread(duty).await);
        }
    }
}

fn trace_failure<T>(what: &str, result: &Result<T, impl std::fmt::Display>) {
    if let Err(error) = result {
        world::with(|world| world.trace(format_args!("    {what} has failed: {error}")));
    }
}

/// The life of a helper's process.
pub async fn run(host: usize) {
    let kind = match world::with(|world| world.device_type) {
        DeviceType::Drbd => DeviceKind::Drbd { resource: DRBD_RESOURCE.to_owned() },
        DeviceType::SharedDisk => DeviceKind::Reservation { path: SHARED_DISK.into() },
    };
    let device = DeviceSettings { kind, mount_options: None };
    let settings = MovingVolume { id: VOLUME.0, mount_point: MOUNT_POINT.into(), device };
    let volume =
        Volume::open(&ModelHost, settings, Path::new("/run")).expect("the record can be read");
    let helper = Rc::new(Helper { volume, inspection: Default::default() });
    world::with(|world| world.hosts[host].helper_state = Some(Rc::clone(&helper)));

    let process = Process::current();
    if world::with(|world| world.follows(Rule::HelperEndsSuspensions)) {
        process.spawn(Rc::clone(&helper).repeat(Volume::end_stuck_suspension));
    }
    process.spawn(Rc::clone(&helper).repeat(Volume::tune_device));
    process.spawn(Rc::clone(&helper).repeat(|volume| {
        volume.review_if_due();
        Ok(())
    }));
    if world::with(|world| world.follows(Rule::DiskIsProbed)) {
        process.spawn(Rc::clone(&helper).repeat(|volume| {
            volume.probe_disk();
            Ok(())
        }));
    }
    world::until(|world| world.hosts[host].is_shutting_down && !world.hosts[host].node.is_alive())
        .await;
    trace_failure("the last detach", &helper.in_thread(|volume| volume.detach_at_stop(true)).await);
    server::kill(process);
}

/// Sends a request. It fails at once while the helper is down, and waits while it is frozen.
fn request<T: Send + 'static, E: From<DeviceError> + Send + 'static>(
    host: usize,
    serve: impl AsyncFnOnce(Rc<Helper>) -> Result<T, E> + 'static,
) -> impl Future<Output = Result<T, E>> + Send {
    let (process, helper) =
        world::with(|world| (world.hosts[host].helper, world.hosts[host].helper_state.clone()));
    let reply = process.call(async move { Some(serve(helper?).await) });
    let is_down = || Err(DeviceError("The mount helper does not run.".to_owned()).into());
    async move { reply.await.flatten().unwrap_or_else(is_down) }
}

pub struct HelperDevice {
    pub host: usize,
}

#[async_trait]
impl VolumeDevice for HelperDevice {
    async fn inspect(&self) -> Result<DeviceStatus, DeviceError> {
        request(self.host, Helper::inspect).await
    }

    async fn heartbeat(&self) -> Result<(), DeviceError> {
        if !world::with(|world| world.follows(Rule::NodeSendsHeartbeats)) {
            return Ok(());
        }
        request(self.host, async |helper| {
            helper.volume.note_heartbeat();
            Ok(())
        })
        .await
    }

    async fn attach(&self, grant: VolumeGrant) -> Result<(), AttachError> {
        let attach = move |volume: &Volume| volume.attach(grant);
        let result = request(self.host, async move |helper| helper.in_thread(attach).await).await;
        trace_failure("the attach", &result);
        result
    }

    async fn detach(&self, mode: DetachMode) -> Result<(), DeviceError> {
        let detach = move |volume: &Volume| volume.detach(mode);
        let result = request(self.host, async move |helper| helper.in_thread(detach).await).await;
        trace_failure("the detach", &result);
        result
    }

    async fn reconnect(
        &self,
        policy: CopyPolicy,
        mark: Option<DiskMark>,
    ) -> Result<Option<DiskFinding>, DeviceError> {
        let effective = world::with(|world| world.effective_policy(self.host, policy));
        // The mark would keep a rejected copy apart, whatever its policy has become.
        let is_read = world::with(|world| {
            world.follows(Rule::DiskIsReadBeforeItConnects)
                && (world.follows(Rule::RejectedCopyIsDistrusted) || effective == policy)
        });
        let mark = mark.filter(|_| is_read);
        let reconnect = move |volume: &Volume| volume.reconnect(effective, mark);
        request(self.host, async move |helper| helper.in_thread(reconnect).await).await
    }

    async fn next_query(&self) -> Result<OwnershipQuery, DeviceError> {
        request(self.host, async |helper| Ok(helper.volume.queries.next().await)).await
    }

    async fn answer(
        &self,
        query: OwnershipQuery,
        answer: OwnershipAnswer,
    ) -> Result<(), DeviceError> {
        request(self.host, async move |helper| {
            helper.volume.queries.answer(query, answer);
            Ok(())
        })
        .await
    }
}

/// `holdfast drbd-fence-peer`. True if it reports the peer as outdated.
pub async fn fence_peer_handler(host: usize) -> bool {
    if !world::with(|world| world.follows(Rule::HandlerAsksLog)) {
        return true;
    }
    loop {
        let answer = request(host, async |helper| {
            if !Rc::clone(&helper).in_thread(Volume::may_ask_to_write_alone).await? {
                return Ok(OwnershipAnswer::Denied);
            }
            let obsolete = |_| DeviceError("The query has become obsolete.".to_owned());
            helper.volume.queries.raise().await.map_err(obsolete)
        });
        match answer.await {
            Ok(answer) => return answer == OwnershipAnswer::Confirmed,
            Err(DeviceError(_)) => sleep(HANDLER_RETRY_INTERVAL).await,
        }
    }
}
