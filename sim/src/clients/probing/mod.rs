//! A client with sessions on two nodes. It changes a file of its own through one node, and tests at once whether the
//! other node sees the change. Either node may hold a delegation of the file's directory, or may lag behind the log.
//!
//! Most probes use a share that is not continuously available. Only there does the holder of a delegation create and
//! rename files without the log, and record durable opens lazily. Faults continue meanwhile, so a response is
//! checked only if the first node has outlived it.

mod prober;

use std::time::Duration;

use holdfast_cluster::sometimes;
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2,
};
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::{CreateRequest, Response, WriteRequest};
use holdfast_proto::types::{AccessMask, LeaseKey, SessionId, ShareAccess};
use tokio::time::{Instant, sleep, timeout};

use super::channel::{LogonIdentity, directory_request, file_request, lock_request, with_lease};
use super::client::SimClient;
use super::io::block_filled_with;
use super::{ordinary_share_of, random_guid, share_of};
use crate::event::{ClientEvent, Stamp};
use prober::{ProbeInterruption, ProbeSession, existing_file_request};

/// Longest pause in which a node may request a delegation, or may record a durable open, in milliseconds.
const IDLE_MILLIS_MAX: u64 = 120;
/// Longest pause between two probes, in milliseconds.
const THINK_MILLIS_MAX: u64 = 800;
/// Longest pause in runs of several minutes. The client must finish soon after the faults.
const LONG_RUN_THINK: Duration = Duration::from_secs(10);
/// Longest time by which one of two simultaneous requests is later, in microseconds.
const OFFSET_MICROS_MAX: u64 = 4_000;
/// How often a directory is renamed, and how much later its file is opened each time.
const RENAME_ATTEMPTS: u32 = 6;
const RENAME_STEP: Duration = Duration::from_millis(2);
/// Time after which a rename usually waits in the log.
const RENAME_WAITS_AFTER: Duration = Duration::from_millis(20);

/// What was wrong, if anything.
type ProbeResult = Result<Option<String>, ProbeInterruption>;

/// Two sessions, and a file in a directory that no other client uses.
struct TwoNodeProbe {
    first: ProbeSession,
    second: ProbeSession,
    dir: String,
    name: String,
}

impl SimClient {
    /// Probes pairs of nodes until the faults are over.
    pub(super) async fn run_prober(&mut self) {
        while !self.context.have_faults_ended() && !self.context.recorder.has_violation() {
            self.set_activity("probing");
            if let Ok(Some(description)) = self.probe().await {
                self.record(ClientEvent::BadResponse { description });
            }
            let pause = Duration::from_millis(self.extra_random.below(THINK_MILLIS_MAX));
            // It does not matter whether the pause was cut short.
            let _ = timeout(LONG_RUN_THINK, self.think(pause)).await;
        }
    }

    async fn probe(&mut self) -> ProbeResult {
        let volume = self.context.volume_of(self.id);
        let share = if self.extra_random.percent(70) {
            ordinary_share_of(volume)
        } else {
            share_of(volume)
        };
        let identity = LogonIdentity {
            client_guid: random_guid(&mut self.extra_random),
            previous_session: SessionId(0),
            share,
        };
        let nodes = [(); 2].map(|()| 1 + self.extra_random.below(self.context.plan.nodes));
        let first = self.open_probe_session(identity.clone(), nodes[0]).await?;
        let other =
            LogonIdentity { client_guid: random_guid(&mut self.extra_random), ..identity.clone() };
        let second = self.open_probe_session(other, nodes[1]).await?;
        self.name_counter += 1;
        let dir = format!("probe-{}-{}", self.id.0, self.name_counter);
        let name = format!("{dir}\\file");
        first.open_and_close(directory_request(&dir)).await?;
        // A node requests the delegation of a directory when it is used for the second time.
        for _ in 0..2 {
            first.open_and_close(file_request(&name)).await?;
        }
        self.idle().await;
        let probe = TwoNodeProbe { first, second, dir, name };
        let offset = Duration::from_micros(self.extra_random.below(OFFSET_MICROS_MAX));
        match self.extra_random.below(10) {
            0 => probe.deletion().await,
            1 => probe.hard_link().await,
            2 => probe.creation(offset).await,
            3 => probe.rename(offset).await,
            4 => probe.directory_rename(offset).await,
            5 => probe.rename_after_deletion().await,
            6 => probe.replacement(random_guid(&mut self.extra_random), offset).await,
            7 => probe.cached_listing(random_guid(&mut self.extra_random)).await,
            _ => self.probe_durable_open(probe, identity, nodes).await,
        }
    }

    async fn open_probe_session(
        &mut self,
        identity: LogonIdentity,
        node: u64,
    ) -> Result<ProbeSession, ProbeInterruption> {
        let channel = self.open_channel_as(identity, node, None).await.ok_or(ProbeInterruption)?;
        Ok(ProbeSession { channel, timeouts: self.timeouts() })
    }

    async fn idle(&mut self) {
        sleep(Duration::from_millis(self.extra_random.below(IDLE_MILLIS_MAX))).await;
    }

    /// Opens a file durably, writes and locks it, loses the connection, and asks the other node for the open. The
    /// open and its lock must exist as long as the first node runs, whether it had recorded them or not.
    async fn probe_durable_open(
        &mut self,
        probe: TwoNodeProbe,
        identity: LogonIdentity,
        nodes: [u64; 2],
    ) -> ProbeResult {
        let flags = DurableHandleFlags::NONE;
        let create_guid = random_guid(&mut self.extra_random);
        let mut leased =
            with_lease(existing_file_request(&probe.name), random_guid(&mut self.extra_random));
        leased.desired_access |= AccessMask::DELETE;
        let mut durable = leased.clone();
        let mut reconnect = leased;
        let timeout_millis = self.context.plan.handle_timeout_millis;
        durable.contexts.durable_request_v2 =
            Some(DurableHandleRequestV2 { timeout: timeout_millis, flags, create_guid });
        let holder = self.open_probe_session(identity.clone(), nodes[0]).await?;
        let started_at = Instant::now();
        let opened = holder.create(durable).await?;
        let file_id = opened.file_id;
        let durability = opened.contexts.durable_v2.ok_or(ProbeInterruption)?;
        // Zeros, because checkers would report any other data as a write that was never recorded.
        holder
            .require_success(WriteRequest {
                file_id,
                data: block_filled_with(Stamp(0)),
                ..WriteRequest::default()
            })
            .await?;
        holder.require_success(lock_request(file_id, LockFlags::EXCLUSIVE_LOCK)).await?;
        if self.extra_random.percent(50) {
            // The connection ends while the file is being renamed, so that no response is expected.
            let to = format!("{}\\renamed", probe.dir);
            let rename = holder.try_set_name(file_id, FileInformationClass::RENAME, &to);
            let _ =
                timeout(Duration::from_micros(self.extra_random.below(OFFSET_MICROS_MAX)), rename)
                    .await;
        } else {
            self.idle().await;
        }
        let previous_session = holder.channel.envelope.session;
        drop(holder);
        let reconnected = self
            .open_probe_session(LogonIdentity { previous_session, ..identity }, nodes[1])
            .await?;
        reconnect.contexts.durable_reconnect_v2 =
            Some(DurableHandleReconnectV2 { file_id, create_guid, flags });
        match reconnected.request(reconnect).await? {
            (NtStatus::SUCCESS, Response::Create(reclaimed)) => {
                sometimes!("durable_open_is_reclaimed_on_another_node", nodes[0] != nodes[1]);
                let (unlocked, _) =
                    reconnected.request(lock_request(reclaimed.file_id, LockFlags::UNLOCK)).await?;
                reconnected.close(reclaimed.file_id).await?;
                let is_lost = unlocked == NtStatus::RANGE_NOT_LOCKED;
                Ok(is_lost.then(|| format!("{} is reclaimed without its lock", probe.name)))
            }
            (NtStatus::OBJECT_NAME_NOT_FOUND, _) => {
                // The clocks of nodes differ by less than 1%.
                let is_in_time = started_at.elapsed()
                    < Duration::from_millis(durability.timeout.into()).mul_f64(0.98);
                probe.first.open_and_close(existing_file_request(&probe.name)).await?;
                Ok(is_in_time.then(|| {
                    format!("a durable open of {} is lost although its node is running", probe.name)
                }))
            }
            _ => Err(ProbeInterruption),
        }
    }
}

impl TwoNodeProbe {
    /// Sets and clears the file's delete-pending flag, twice. Its attributes can be read only while the flag is
    /// clear.
    async fn deletion(self) -> ProbeResult {
        let TwoNodeProbe { first, second, name, .. } = self;
        let handle = first
            .open(CreateRequest {
                desired_access: AccessMask::DELETE,
                ..existing_file_request(&name)
            })
            .await?;
        for _ in 0..2 {
            first.set_delete_pending(handle, true).await?;
            let status = second.read_attributes(&name).await?;
            first.set_delete_pending(handle, false).await?;
            if status == NtStatus::SUCCESS {
                return Ok(Some(format!("{name} is opened although it is marked for deletion")));
            }
            if second.read_attributes(&name).await? == NtStatus::DELETE_PENDING {
                return Ok(Some(format!("{name} is refused although its deletion was taken back")));
            }
        }
        first.close(handle).await.map(|()| None)
    }

    /// Gives the file a second name in another directory. An open that shares nothing excludes one by the other name.
    async fn hard_link(self) -> ProbeResult {
        let TwoNodeProbe { first, second, dir, name } = self;
        let other = format!("{dir}-b\\file");
        first.open_and_close(directory_request(&format!("{dir}-b"))).await?;
        let linked = first.open(existing_file_request(&name)).await?;
        first.set_name(linked, FileInformationClass::LINK, &other).await?;
        first.close(linked).await?;
        let handle = first.open(unshared(existing_file_request(&name))).await?;
        let (status, _) = second.request(existing_file_request(&other)).await?;
        first.close(handle).await?;
        Ok(status.is_success().then(|| format!("{other} is opened although {name} is not shared")))
    }

    /// Opens or creates one new name through both nodes at once, in different case. Only one can have it unshared.
    async fn creation(self, offset: Duration) -> ProbeResult {
        let TwoNodeProbe { first, second, dir, .. } = self;
        let request = |name| unshared(file_request(&format!("{dir}\\{name}")));
        let delayed = async {
            sleep(offset).await;
            first.open(request("new")).await
        };
        let (one, other) = tokio::join!(delayed, second.open(request("NEW")));
        first.close(one?).await?;
        second.close(other?).await?;
        Ok(Some(format!("two clients have {dir}\\new open, and neither shares it")))
    }

    /// Renames the file while it is open and not shared. The other node opens it by neither name.
    async fn rename(self, offset: Duration) -> ProbeResult {
        let TwoNodeProbe { first, second, dir, name } = self;
        let to = format!("{dir}\\renamed");
        let handle = CreateRequest {
            desired_access: AccessMask::DELETE,
            ..unshared(existing_file_request(&name))
        };
        let handle = first.open(handle).await?;
        let renamed = async {
            sleep(offset).await;
            first.set_name(handle, FileInformationClass::RENAME, &to).await
        };
        let (renamed, old, new) = tokio::join!(
            renamed,
            second.request(existing_file_request(&name)),
            second.request(existing_file_request(&to))
        );
        renamed?;
        let is_opened = [old?.0, new?.0, second.request(existing_file_request(&to)).await?.0]
            .contains(&NtStatus::SUCCESS);
        first.close(handle).await?;
        Ok(is_opened.then(|| format!("{name} is opened during a rename although it is not shared")))
    }

    /// Renames the file over another one, which is opened unshared while the rename waits for a cached handle. The
    /// rename must fail then.
    async fn replacement(self, lease_key: LeaseKey, offset: Duration) -> ProbeResult {
        let TwoNodeProbe { first, dir, name, .. } = self;
        let target = format!("{dir}\\target");
        first.open_and_close(file_request(&target)).await?;
        let movable =
            CreateRequest { desired_access: AccessMask::DELETE, ..existing_file_request(&name) };
        let handle = first.open(movable).await?;
        let cached = first.open(with_lease(existing_file_request(&name), lease_key)).await?;
        let opened = async {
            sleep(RENAME_WAITS_AFTER + offset).await;
            let opened = first.open(unshared(existing_file_request(&target))).await;
            first.close(cached).await?;
            opened
        };
        let (renamed, opened) = tokio::join!(first.replace(handle, &target), opened);
        first.close(opened?).await?;
        first.close(handle).await?;
        Ok(renamed?.is_success().then(|| format!("{target} is replaced although it is not shared")))
    }

    /// Creates a file in a directory that is leased. A further open under the lease must show that it was broken.
    async fn cached_listing(self, lease_key: LeaseKey) -> ProbeResult {
        let TwoNodeProbe { first, dir, .. } = self;
        let leased = || first.create(with_lease(directory_request(&dir), lease_key));
        let before = leased().await?;
        first.open_and_close(file_request(&format!("{dir}\\new"))).await?;
        let after = leased().await?;
        first.close(before.file_id).await?;
        first.close(after.file_id).await?;
        let is_cached = before.contexts.lease.is_some_and(|lease| !lease.lease_state.is_empty());
        let is_unbroken = is_cached && before.contexts.lease == after.contexts.lease;
        Ok(is_unbroken.then(|| format!("the lease of {dir} survives the creation of a file")))
    }

    /// Renames the directory back and forth while the same node opens the file, each time later. A directory with an
    /// open file does not move.
    async fn directory_rename(self, offset: Duration) -> ProbeResult {
        let TwoNodeProbe { first, mut dir, .. } = self;
        let handle = first.open(movable(&dir)).await?;
        let mut to = format!("{dir}-moved");
        for attempt in 0..RENAME_ATTEMPTS {
            let name = format!("{dir}\\file");
            let opened = async {
                sleep(offset + RENAME_STEP * attempt).await;
                first.open(existing_file_request(&name)).await
            };
            let (renamed, opened) =
                tokio::join!(first.try_set_name(handle, FileInformationClass::RENAME, &to), opened);
            let is_renamed = renamed?.is_success();
            if let Ok(file) = opened {
                first.close(file).await?;
                if is_renamed {
                    return Ok(Some(format!("{dir} is renamed although {name} is open")));
                }
            }
            if is_renamed {
                std::mem::swap(&mut dir, &mut to);
            }
        }
        first.close(handle).await.map(|()| None)
    }

    /// Deletes the file and renames its directory at once. The deletion is no reason to refuse that.
    async fn rename_after_deletion(self) -> ProbeResult {
        let TwoNodeProbe { first, dir, name, .. } = self;
        let file =
            CreateRequest { desired_access: AccessMask::DELETE, ..existing_file_request(&name) };
        let handle = first.open(movable(&dir)).await?;
        let file = first.open(file).await?;
        let to = format!("{dir}-moved");
        // This attempt also moves both opens into the log.
        let while_open = first.try_set_name(handle, FileInformationClass::RENAME, &to).await?;
        if while_open.is_success() {
            return Ok(Some(format!("{dir} is renamed although {name} is open")));
        }
        first.set_delete_pending(file, true).await?;
        first.close(file).await?;
        let renamed = first.try_set_name(handle, FileInformationClass::RENAME, &to).await?;
        first.close(handle).await?;
        let is_refused = renamed == NtStatus::ACCESS_DENIED;
        Ok(is_refused.then(|| format!("{dir} cannot be renamed although {name} is deleted")))
    }
}

/// Opens a directory with the access that a rename needs.
fn movable(dir: &str) -> CreateRequest {
    CreateRequest { desired_access: AccessMask::DELETE, ..directory_request(dir) }
}

fn unshared(request: CreateRequest) -> CreateRequest {
    CreateRequest { share_access: ShareAccess::NONE, ..request }
}
