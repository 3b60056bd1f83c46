//! A client with sessions on two nodes. It changes a file of its own through one node, and tests at once whether the other
//! one knows of that. Each node may decide alone in the file's directory, or may lag behind the log.
//!
//! Most probes use a share that is not continuously available. Only there does a node create and rename files alone, and
//! record durable opens late. Faults go on meanwhile, so an answer is judged only if the first node has outlived it.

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

use super::client::Client;
use super::io::block_of;
use super::line::{Caller, directory_request, file_request, lock_request, with_lease};
use super::{guid, ordinary_share_of, share_of};
use crate::event::{ClientEvent, Stamp};
use prober::{Interrupted, Prober, existing};

/// Longest pause in which a node may ask to decide alone, or may record a durable open, in milliseconds.
const UNUSED_MILLIS: u64 = 120;
/// Longest pause between two probes, in milliseconds.
const THINK_MILLIS: u64 = 800;
/// Longest pause in runs of several minutes. The client must finish soon after the faults.
const LONG_RUN_THINK: Duration = Duration::from_secs(10);
/// Longest time by which one of two simultaneous requests is later, in microseconds.
const LATER_MICROS: u64 = 4_000;
/// How often a directory is renamed, and how much later its file is opened each time.
const RENAME_ATTEMPTS: u32 = 6;
const RENAME_STEP: Duration = Duration::from_millis(2);
/// Time after which a rename usually waits in the log.
const RENAME_WAITS_AFTER: Duration = Duration::from_millis(20);

/// What was wrong, if anything.
type Probed = Result<Option<String>, Interrupted>;

/// Two sessions, and a file in a directory that no other client uses.
struct Probe {
    first: Prober,
    second: Prober,
    dir: String,
    name: String,
}

impl Client {
    /// Probes pairs of nodes until the faults are over.
    pub(super) async fn probe_nodes(&mut self) {
        while !self.around.is_calm() && !self.around.recorder.is_over() {
            self.at("probing");
            if let Ok(Some(what)) = self.probe().await {
                self.tell(ClientEvent::BadAnswer { what });
            }
            let pause = Duration::from_millis(self.later.below(THINK_MILLIS));
            // It does not matter whether the pause was cut short.
            let _ = timeout(LONG_RUN_THINK, self.think(pause)).await;
        }
    }

    async fn probe(&mut self) -> Probed {
        let volume = self.around.volume_of(self.id);
        let share =
            if self.later.percent(70) { ordinary_share_of(volume) } else { share_of(volume) };
        let caller = Caller { client_guid: guid(&mut self.later), previous: SessionId(0), share };
        let nodes = [(); 2].map(|()| 1 + self.later.below(self.around.plan.nodes));
        let first = self.prober(caller.clone(), nodes[0]).await?;
        let other = Caller { client_guid: guid(&mut self.later), ..caller.clone() };
        let second = self.prober(other, nodes[1]).await?;
        self.names += 1;
        let dir = format!("probe-{}-{}", self.id.0, self.names);
        let name = format!("{dir}\\file");
        first.make(directory_request(&dir)).await?;
        // A node asks for a directory at its second use.
        for _ in 0..2 {
            first.make(file_request(&name)).await?;
        }
        self.leave_unused().await;
        let probe = Probe { first, second, dir, name };
        let later = Duration::from_micros(self.later.below(LATER_MICROS));
        match self.later.below(10) {
            0 => probe.deletion().await,
            1 => probe.second_name().await,
            2 => probe.creation(later).await,
            3 => probe.rename(later).await,
            4 => probe.directory_rename(later).await,
            5 => probe.rename_after_deletion().await,
            6 => probe.replacement(guid(&mut self.later), later).await,
            7 => probe.cached_listing(guid(&mut self.later)).await,
            _ => self.probe_durable_open(probe, caller, nodes).await,
        }
    }

    async fn prober(&mut self, caller: Caller, node: u64) -> Result<Prober, Interrupted> {
        let line = self.line_as(caller, node, None).await.ok_or(Interrupted)?;
        Ok(Prober { line, patience: self.patience() })
    }

    async fn leave_unused(&mut self) {
        sleep(Duration::from_millis(self.later.below(UNUSED_MILLIS))).await;
    }

    /// Opens a file durably, writes and locks it, loses the connection, and asks the other node for the open. The open and its lock
    /// are there as long as the first node lives, whether it had recorded them or not.
    async fn probe_durable_open(
        &mut self,
        probe: Probe,
        caller: Caller,
        nodes: [u64; 2],
    ) -> Probed {
        let flags = DurableHandleFlags::NONE;
        let create_guid = guid(&mut self.later);
        let mut leased = with_lease(existing(&probe.name), guid(&mut self.later));
        leased.desired_access |= AccessMask::DELETE;
        let mut durable = leased.clone();
        let mut reconnect = leased;
        let lasts = self.around.plan.handle_timeout_millis;
        durable.contexts.durable_request_v2 =
            Some(DurableHandleRequestV2 { timeout: lasts, flags, create_guid });
        let holder = self.prober(caller.clone(), nodes[0]).await?;
        let begun = Instant::now();
        let opened = holder.create(durable).await?;
        let file_id = opened.file_id;
        let promise = opened.contexts.durable_v2.ok_or(Interrupted)?;
        // Zeros, because checkers take other data for a write that they were not told of.
        holder
            .need(WriteRequest { file_id, data: block_of(Stamp(0)), ..WriteRequest::default() })
            .await?;
        holder.need(lock_request(file_id, LockFlags::EXCLUSIVE_LOCK)).await?;
        if self.later.percent(50) {
            // The connection ends while the file is being renamed, so that no answer is expected.
            let to = format!("{}\\renamed", probe.dir);
            let rename = holder.ask_for_name(file_id, FileInformationClass::RENAME, &to);
            let _ = timeout(Duration::from_micros(self.later.below(LATER_MICROS)), rename).await;
        } else {
            self.leave_unused().await;
        }
        let previous = holder.line.envelope.session;
        drop(holder);
        let again = self.prober(Caller { previous, ..caller }, nodes[1]).await?;
        reconnect.contexts.durable_reconnect_v2 =
            Some(DurableHandleReconnectV2 { file_id, create_guid, flags });
        match again.ask(reconnect).await? {
            (NtStatus::SUCCESS, Response::Create(back)) => {
                sometimes!("durable_open_is_reclaimed_on_another_node", nodes[0] != nodes[1]);
                let (unlocked, _) =
                    again.ask(lock_request(back.file_id, LockFlags::UNLOCK)).await?;
                again.close(back.file_id).await?;
                let is_lost = unlocked == NtStatus::RANGE_NOT_LOCKED;
                Ok(is_lost.then(|| format!("{} is given back without its lock", probe.name)))
            }
            (NtStatus::OBJECT_NAME_NOT_FOUND, _) => {
                // The clocks of nodes differ by less than a hundredth.
                let is_in_time =
                    begun.elapsed() < Duration::from_millis(promise.timeout.into()).mul_f64(0.98);
                probe.first.make(existing(&probe.name)).await?;
                Ok(is_in_time.then(|| {
                    format!("a durable open of {} is lost although its node lives", probe.name)
                }))
            }
            _ => Err(Interrupted),
        }
    }
}

impl Probe {
    /// Marks the file for deletion and takes that back, twice. Its attributes can be read only while there is no mark.
    async fn deletion(self) -> Probed {
        let Probe { first, second, name, .. } = self;
        let held = first
            .open(CreateRequest { desired_access: AccessMask::DELETE, ..existing(&name) })
            .await?;
        for _ in 0..2 {
            first.set_delete_pending(held, true).await?;
            let marked = second.read_attributes(&name).await?;
            first.set_delete_pending(held, false).await?;
            if marked == NtStatus::SUCCESS {
                return Ok(Some(format!("{name} is opened although it is marked for deletion")));
            }
            if second.read_attributes(&name).await? == NtStatus::DELETE_PENDING {
                return Ok(Some(format!("{name} is refused although its deletion was taken back")));
            }
        }
        first.close(held).await.map(|()| None)
    }

    /// Gives the file a second name in another directory. An open that shares nothing excludes one by the other name.
    async fn second_name(self) -> Probed {
        let Probe { first, second, dir, name } = self;
        let other = format!("{dir}-b\\file");
        first.make(directory_request(&format!("{dir}-b"))).await?;
        let linked = first.open(existing(&name)).await?;
        first.set_name(linked, FileInformationClass::LINK, &other).await?;
        first.close(linked).await?;
        let held = first.open(unshared(existing(&name))).await?;
        let (status, _) = second.ask(existing(&other)).await?;
        first.close(held).await?;
        Ok(status.is_success().then(|| format!("{other} is opened although {name} is not shared")))
    }

    /// Opens or creates one new name through both nodes at once, in different case. Only one can have it unshared.
    async fn creation(self, later: Duration) -> Probed {
        let Probe { first, second, dir, .. } = self;
        let request = |name| unshared(file_request(&format!("{dir}\\{name}")));
        let delayed = async {
            sleep(later).await;
            first.open(request("new")).await
        };
        let (one, other) = tokio::join!(delayed, second.open(request("NEW")));
        first.close(one?).await?;
        second.close(other?).await?;
        Ok(Some(format!("two clients have {dir}\\new open, and neither shares it")))
    }

    /// Renames the file while it is open and not shared. The other node opens it by neither name.
    async fn rename(self, later: Duration) -> Probed {
        let Probe { first, second, dir, name } = self;
        let to = format!("{dir}\\renamed");
        let held =
            CreateRequest { desired_access: AccessMask::DELETE, ..unshared(existing(&name)) };
        let held = first.open(held).await?;
        let renamed = async {
            sleep(later).await;
            first.set_name(held, FileInformationClass::RENAME, &to).await
        };
        let (renamed, old, new) =
            tokio::join!(renamed, second.ask(existing(&name)), second.ask(existing(&to)));
        renamed?;
        let is_opened =
            [old?.0, new?.0, second.ask(existing(&to)).await?.0].contains(&NtStatus::SUCCESS);
        first.close(held).await?;
        Ok(is_opened.then(|| format!("{name} is opened during a rename although it is not shared")))
    }

    /// Renames the file over another one, which is opened unshared while the rename waits for a cached handle. The rename
    /// must fail then.
    async fn replacement(self, lease_key: LeaseKey, later: Duration) -> Probed {
        let Probe { first, dir, name, .. } = self;
        let target = format!("{dir}\\target");
        first.make(file_request(&target)).await?;
        let movable = CreateRequest { desired_access: AccessMask::DELETE, ..existing(&name) };
        let held = first.open(movable).await?;
        let cached = first.open(with_lease(existing(&name), lease_key)).await?;
        let opened = async {
            sleep(RENAME_WAITS_AFTER + later).await;
            let opened = first.open(unshared(existing(&target))).await;
            first.close(cached).await?;
            opened
        };
        let (renamed, opened) = tokio::join!(first.replace(held, &target), opened);
        first.close(opened?).await?;
        first.close(held).await?;
        Ok(renamed?.is_success().then(|| format!("{target} is replaced although it is not shared")))
    }

    /// Creates a file in a directory that is leased. A further open under the lease must show that it was broken.
    async fn cached_listing(self, lease_key: LeaseKey) -> Probed {
        let Probe { first, dir, .. } = self;
        let leased = || first.create(with_lease(directory_request(&dir), lease_key));
        let before = leased().await?;
        first.make(file_request(&format!("{dir}\\new"))).await?;
        let after = leased().await?;
        first.close(before.file_id).await?;
        first.close(after.file_id).await?;
        let is_cached = before.contexts.lease.is_some_and(|lease| !lease.lease_state.is_empty());
        let is_unbroken = is_cached && before.contexts.lease == after.contexts.lease;
        Ok(is_unbroken.then(|| format!("the lease of {dir} survives the creation of a file")))
    }

    /// Renames the directory back and forth while the same node opens the file, each time later. A directory with an open
    /// file does not move.
    async fn directory_rename(self, later: Duration) -> Probed {
        let Probe { first, mut dir, .. } = self;
        let held = first.open(movable(&dir)).await?;
        let mut to = format!("{dir}-moved");
        for attempt in 0..RENAME_ATTEMPTS {
            let name = format!("{dir}\\file");
            let opened = async {
                sleep(later + RENAME_STEP * attempt).await;
                first.open(existing(&name)).await
            };
            let (renamed, opened) =
                tokio::join!(first.ask_for_name(held, FileInformationClass::RENAME, &to), opened);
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
        first.close(held).await.map(|()| None)
    }

    /// Deletes the file and renames its directory at once. The deletion is no reason to refuse that.
    async fn rename_after_deletion(self) -> Probed {
        let Probe { first, dir, name, .. } = self;
        let file = CreateRequest { desired_access: AccessMask::DELETE, ..existing(&name) };
        let held = first.open(movable(&dir)).await?;
        let file = first.open(file).await?;
        let to = format!("{dir}-moved");
        // This attempt also moves both opens into the log.
        let while_open = first.ask_for_name(held, FileInformationClass::RENAME, &to).await?;
        if while_open.is_success() {
            return Ok(Some(format!("{dir} is renamed although {name} is open")));
        }
        first.set_delete_pending(file, true).await?;
        first.close(file).await?;
        let renamed = first.ask_for_name(held, FileInformationClass::RENAME, &to).await?;
        first.close(held).await?;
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
