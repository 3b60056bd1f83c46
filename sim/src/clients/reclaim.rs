//! Reclaims every handle after a lost connection, with the create context DH2C.

use holdfast_client::NoResponse;
use holdfast_cluster::sometimes;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleReconnectV2, LeaseContext, LeaseFlags, LeaseV2,
};
use holdfast_proto::msg::{CreateContexts, CreateRequest, Response};
use holdfast_proto::types::{CreateDisposition, LeaseKey, LeaseState, OplockLevel};
use tokio::time::Instant;

use super::ReclaimInfo;
use super::client::SimClient;
use crate::event::{ClientEvent, SimHandleId};

/// True for the statuses that mean that an open does not exist.
pub fn is_open_gone(status: NtStatus) -> bool {
    matches!(
        status,
        NtStatus::OBJECT_NAME_NOT_FOUND | NtStatus::FILE_CLOSED | NtStatus::INVALID_HANDLE
    )
}

impl SimClient {
    /// Reclaims every handle that is not bound to the current connection. An error means that the connection is
    /// useless.
    pub(super) async fn reclaim_all(&mut self) -> Result<(), NoResponse> {
        let detached: Vec<SimHandleId> = self
            .handles
            .values()
            .filter(|handle| !handle.is_attached && handle.file_id.is_some())
            .map(|handle| handle.id)
            .collect();
        for id in detached {
            self.set_activity("reclaiming");
            if let Some(handle) = self.handles.get(&id) {
                self.context.propose_hot_file(self.context.volume_of(self.id), &handle.file);
            }
            self.reclaim(id).await?;
        }
        Ok(())
    }

    async fn reclaim(&mut self, id: SimHandleId) -> Result<(), NoResponse> {
        let started_at = Instant::now();
        loop {
            let Some(request) = self.reconnect_request(id) else { return Ok(()) };
            let sent = self.context.recorder.now();
            match self.request(request, self.timeouts()).await? {
                (NtStatus::SUCCESS, Response::Create(response)) => {
                    let node = self.current_node();
                    let Some(handle) = self.handles.get_mut(&id) else { return Ok(()) };
                    let elsewhere = handle.node != node;
                    handle.file_id = Some(response.file_id);
                    if let Some(key) = handle.lease {
                        self.leases.lock().update_file_id(key, response.file_id);
                    }
                    handle.is_attached = true;
                    handle.node = node;
                    handle.visited_nodes.insert(node);
                    sometimes!(
                        "reclaimed_on_a_third_node",
                        elsewhere && handle.visited_nodes.len() > 2
                    );
                    self.record(ClientEvent::Reclaimed { handle: id, elsewhere });
                    self.confirm_handle(id, sent);
                    (self.context.on_operation_done)();
                    return Ok(());
                }
                (status, _) if status.is_not_now() && self.may_retry(started_at) => {
                    self.pause_before_retry().await;
                }
                (status, _) if status.is_not_now() => return Err(NoResponse),
                (status, _) => {
                    if !is_open_gone(status) {
                        let description = format!("a handle cannot be reclaimed: {status}");
                        self.record(ClientEvent::BadResponse { description });
                    }
                    self.on_handle_lost(id, status);
                    return Ok(());
                }
            }
        }
    }

    fn reconnect_request(&self, id: SimHandleId) -> Option<CreateRequest> {
        let handle = self.handles.get(&id)?;
        let leases = self.leases.lock();
        let lease = handle.lease.map(|key| (key, leases.state(key), leases.epoch(key)));
        Some(reconnect_request(&ReclaimInfo::of(handle, self.context.volume_of(self.id))?, lease))
    }
}

/// The request to reclaim an open, with the given state of its lease.
pub(super) fn reconnect_request(
    open: &ReclaimInfo,
    lease: Option<(LeaseKey, LeaseState, u16)>,
) -> CreateRequest {
    let lease = lease.map(|(lease_key, state, epoch)| LeaseContext {
        lease_key,
        lease_state: state | LeaseState::READ,
        flags: LeaseFlags::NONE,
        v2: Some(LeaseV2 { epoch, ..LeaseV2::default() }),
    });
    let flags = match open.is_persistent {
        true => DurableHandleFlags::PERSISTENT,
        false => DurableHandleFlags::NONE,
    };
    CreateRequest {
        requested_oplock_level: match lease {
            Some(_) => OplockLevel::LEASE,
            None => OplockLevel::NONE,
        },
        create_disposition: CreateDisposition::OPEN,
        name: open.file.clone(),
        contexts: CreateContexts {
            durable_reconnect_v2: Some(DurableHandleReconnectV2 {
                file_id: open.file_id,
                create_guid: open.create_guid,
                flags,
            }),
            lease,
            ..CreateContexts::default()
        },
        ..CreateRequest::default()
    }
}
