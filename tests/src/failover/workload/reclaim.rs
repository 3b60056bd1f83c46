//! Reclaims every handle after a lost connection, with the create context DH2C.

use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleReconnectV2, LeaseContext, LeaseFlags, LeaseV2,
};
use holdfast_proto::msg::{CreateContexts, CreateRequest, Response};
use holdfast_proto::types::{CreateDisposition, LeaseState, OplockLevel};
use tokio::time::Instant;

use super::super::history::{ClientEvent, HandleId, OperationKind};
use super::handle::AttemptTimes;
use super::worker::WorkloadClient;
use crate::client::{NoResponse, is_gone};

impl WorkloadClient {
    /// Reclaims every handle that is not bound to the current connection. An error means that the connection is
    /// useless.
    pub(super) async fn reclaim_all(&mut self) -> Result<(), NoResponse> {
        let detached: Vec<HandleId> = self
            .handles
            .values()
            .filter(|handle| !handle.attached && handle.file_id.is_some())
            .map(|handle| handle.id)
            .collect();
        for id in detached {
            self.reclaim(id).await?;
        }
        Ok(())
    }

    async fn reclaim(&mut self, id: HandleId) -> Result<(), NoResponse> {
        let started_at = Instant::now();
        let invoked = self.now();
        loop {
            let Some(request) = self.reconnect_request(id) else { return Ok(()) };
            self.set_step(format!("reclaiming {}", request.name));
            let attempt = AttemptTimes { invoked, sent: self.now() };
            match self.send_request(request, self.timeouts()).await? {
                (NtStatus::SUCCESS, Response::Create(response)) => {
                    let Some(handle) = self.handles.get_mut(&id) else { return Ok(()) };
                    let after = response.file_id.persistent;
                    let before = handle.file_id.map_or(after, |file_id| file_id.persistent);
                    handle.file_id = Some(response.file_id);
                    handle.attached = true;
                    let event = match self.expects_expiry {
                        true => {
                            ClientEvent::OutlivedTimeout { handle: id, file: handle.file.clone() }
                        }
                        false => ClientEvent::Reclaimed { handle: id, before, after },
                    };
                    self.record(event);
                    self.record_response(id, OperationKind::Reclaim, attempt);
                    return Ok(());
                }
                (status, _) if status.is_not_now() && self.may_retry(started_at) => {
                    self.pause_before_retry().await;
                }
                (status, _) if status.is_not_now() => return Err(NoResponse),
                (status, _) => {
                    if !is_gone(status) {
                        self.record_bad_response(format!("a handle cannot be reclaimed: {status}"));
                    }
                    self.on_handle_gone(id, status);
                    return Ok(());
                }
            }
        }
    }

    pub(super) fn reconnect_request(&self, id: HandleId) -> Option<CreateRequest> {
        let handle = self.handles.get(&id)?;
        let leases = self.leases.lock();
        let lease = handle.lease.map(|lease_key| LeaseContext {
            lease_key,
            lease_state: leases.state(lease_key) | LeaseState::READ,
            flags: LeaseFlags::NONE,
            v2: Some(LeaseV2 { epoch: leases.epoch(lease_key), ..LeaseV2::default() }),
        });
        Some(CreateRequest {
            requested_oplock_level: match lease {
                Some(_) => OplockLevel::LEASE,
                None => OplockLevel::NONE,
            },
            create_disposition: CreateDisposition::OPEN,
            name: handle.file.clone(),
            contexts: CreateContexts {
                durable_reconnect_v2: Some(DurableHandleReconnectV2 {
                    file_id: handle.file_id?,
                    create_guid: handle.create_guid,
                    flags: DurableHandleFlags::PERSISTENT,
                }),
                lease,
                ..CreateContexts::default()
            },
            ..CreateRequest::default()
        })
    }
}
