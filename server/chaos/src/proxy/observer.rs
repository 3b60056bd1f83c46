//! Observes a client's requests and responses, to explain why it did not survive a round.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::frame::compound::Part;
use holdfast_proto::msg::{
    CreateRequest, Message as _, OplockBreakAcknowledgment, OplockBreakResponse, Request, Response,
};
use holdfast_proto::types::{FileId, LeaseKey, OplockLevel};
use holdfast_proto::{NtStatus, Opcode};
use holdfast_system::duration::format_seconds;
use tokio::time::Instant;

use crate::trigger_point::TriggerPoint;

/// A missing response or break acknowledgment is reported after this time.
const SLOW_RESPONSE_THRESHOLD: Duration = Duration::from_secs(1);
/// Maximum number of observations in a round.
const OBSERVATIONS_MAX: usize = 8;

/// Connection id and message id.
type RequestKey = (u64, u64);

/// What the server saw in a round.
#[derive(Default)]
pub struct ClientObserver {
    /// By persistent file id.
    opens: BTreeMap<u64, ObservedOpen>,
    pending_requests: BTreeMap<RequestKey, ObservedRequest>,
    /// Lease and oplock breaks that the client has not acknowledged.
    pending_breaks: Vec<PendingBreak>,
    /// Requests whose response never arrived.
    lost_requests: Vec<ObservedRequest>,
    is_fault_injected: bool,
    has_reconnected: bool,
    /// A connection has ended after a fault, and not by the client's choice.
    has_lost_connection: bool,
    was_interrupted: bool,
    observations: Vec<String>,
    errors: BTreeSet<(Opcode, NtStatus)>,
    /// Errors that rounds without faults have, too.
    baseline_errors: BTreeSet<(Opcode, NtStatus)>,
}

struct ObservedOpen {
    name: String,
    lease: Option<LeaseKey>,
    oplock: OplockLevel,
}

#[derive(Clone)]
struct ObservedRequest {
    point: TriggerPoint,
    command: Opcode,
    name: String,
    /// Where data is written. 0 for other requests.
    offset: u64,
    lease: Option<LeaseKey>,
    file: Option<u64>,
    sent_at: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum BreakTarget {
    Lease(LeaseKey),
    Oplock(u64),
}

struct PendingBreak {
    target: BreakTarget,
    connection: u64,
    name: String,
    sent_at: Instant,
}

impl ClientObserver {
    /// Begins a round. Errors of a round without faults are remembered.
    pub fn restart(&mut self) {
        let mut baseline_errors = std::mem::take(&mut self.baseline_errors);
        if !self.is_fault_injected {
            baseline_errors.append(&mut self.errors);
        }
        *self = ClientObserver { baseline_errors, ..ClientObserver::default() };
    }

    /// Records that a fault was injected.
    pub fn on_fault(&mut self) {
        self.is_fault_injected = true;
        self.has_reconnected = false;
    }

    /// Records a new connection of the client.
    pub fn on_connect(&mut self) {
        self.has_reconnected = true;
        self.was_interrupted |= self.has_lost_connection;
    }

    /// Records that a connection has ended before the client was done with it. `has_requests` says that the client was waiting.
    pub fn on_connection_lost(&mut self, has_requests: bool) {
        self.has_lost_connection |= self.is_fault_injected;
        self.was_interrupted |= self.is_fault_injected && has_requests;
    }

    pub fn was_interrupted(&self) -> bool {
        self.was_interrupted
    }

    /// Records a request before it is forwarded.
    pub fn on_request(&mut self, connection: u64, point: TriggerPoint, part: &Part) {
        let command = part.header.command;
        let Ok(request) = Request::decode(command, &part.message) else { return };
        let mut file = None;
        let mut offset = 0;
        let mut lease = None;
        let mut name = String::new();
        match &request {
            Request::Create(create) => {
                name.clone_from(&create.name);
                lease = create.contexts.lease.map(|lease| lease.lease_key);
                self.check_reclaim(point, create);
            }
            Request::Write(write) => (file, offset) = (Some(write.file_id), write.offset),
            Request::Close(close) => file = Some(close.file_id),
            Request::OplockBreak(acknowledgment) => {
                let acknowledged = match acknowledgment {
                    OplockBreakAcknowledgment::Lease(lease) => BreakTarget::Lease(lease.lease_key),
                    OplockBreakAcknowledgment::Oplock(it) => {
                        BreakTarget::Oplock(it.file_id.persistent)
                    }
                };
                self.pending_breaks.retain(|pending| pending.target != acknowledged);
            }
            _ => {}
        }
        let file = file.filter(|file| *file != FileId::ANY).map(|file| file.persistent);
        if let Some(open) = file.and_then(|file| self.opens.get(&file)) {
            name.clone_from(&open.name);
        }
        let sent_at = Instant::now();
        let pending = ObservedRequest { point, command, name, offset, lease, file, sent_at };
        self.lost_requests.retain(|lost| !lost.is_repeated_by(&pending));
        self.pending_requests.insert((connection, part.header.message_id), pending);
    }

    /// Compares the lease of a reclaimed open with that of the original one.
    fn check_reclaim(&mut self, point: TriggerPoint, create: &CreateRequest) {
        let contexts = &create.contexts;
        let reclaimed = contexts.durable_reconnect_v2.map(|reclaim| reclaim.file_id);
        let reclaimed = reclaimed.or(contexts.durable_reconnect.map(|reclaim| reclaim.file_id));
        let Some(open) = reclaimed.and_then(|file| self.opens.get(&file.persistent)) else {
            return;
        };
        let lease = contexts.lease.map(|lease| lease.lease_key);
        let mismatch = match (open.lease, lease) {
            (Some(original), Some(current)) if original != current => {
                "with another lease key than the one with which"
            }
            (Some(_), None) => "without the lease key with which",
            _ => return,
        };
        let observation = format!("{point} reclaims \"{}\" {mismatch} it was opened", open.name);
        self.report(observation);
    }

    /// Records a response before it is forwarded.
    pub fn on_response(&mut self, connection: u64, part: &Part) {
        let header = &part.header;
        let status = part.header.status;
        if status == NtStatus::PENDING {
            return;
        }
        let Some(pending) = self.pending_requests.remove(&(connection, header.message_id)) else {
            return;
        };
        if status.is_error() {
            self.record_error(&pending, status);
            return;
        }
        match Response::decode(header, &part.message) {
            Ok(Response::Create(created)) => {
                let open = ObservedOpen {
                    name: pending.name,
                    lease: pending.lease,
                    oplock: created.oplock_level,
                };
                self.opens.insert(created.file_id.persistent, open);
            }
            Ok(Response::Close(_)) => self.record_close(pending.file),
            _ => {}
        }
    }

    fn record_error(&mut self, pending: &ObservedRequest, status: NtStatus) {
        let error = (pending.command, status);
        let is_new = self.errors.insert(error) && !self.baseline_errors.contains(&error);
        if self.is_fault_injected && is_new && status != NtStatus::MORE_PROCESSING_REQUIRED {
            self.report(format!("it answered {} with STATUS_{status}", pending.describe()));
        }
    }

    /// A lease ends with its last open.
    fn record_close(&mut self, file: Option<u64>) {
        let Some(open) = file.and_then(|file| self.opens.remove(&file)) else { return };
        let is_last = !self.opens.values().any(|other| other.lease == open.lease);
        self.pending_breaks.retain(|pending| match pending.target {
            BreakTarget::Oplock(id) => Some(id) != file,
            BreakTarget::Lease(key) => !is_last || Some(key) != open.lease,
        });
    }

    /// Records a lease or oplock break notification.
    pub fn on_break_notification(&mut self, connection: u64, part: &Part) {
        let target = match OplockBreakResponse::decode(&part.message) {
            Ok(OplockBreakResponse::LeaseNotification(lease)) if lease.flags.0 != 0 => {
                BreakTarget::Lease(lease.lease_key)
            }
            Ok(OplockBreakResponse::Oplock(oplock)) => {
                BreakTarget::Oplock(oplock.file_id.persistent)
            }
            _ => return,
        };
        let open = self.opens.iter().find(|(id, open)| match target {
            BreakTarget::Lease(key) => open.lease == Some(key),
            BreakTarget::Oplock(file) => **id == file && open.oplock > OplockLevel::LEVEL_II,
        });
        if let Some((_, open)) = open {
            let name = open.name.clone();
            let sent_at = Instant::now();
            self.pending_breaks.push(PendingBreak { target, connection, name, sent_at });
        }
    }

    /// Records that a response was dropped.
    pub fn on_response_lost(&mut self, connection: u64, part: &Part) {
        self.lost_requests
            .extend(self.pending_requests.remove(&(connection, part.header.message_id)));
    }

    /// Records the end of a connection, and reports its pending requests and breaks.
    pub fn on_disconnect(&mut self, connection: u64) {
        let (ended, others) = std::mem::take(&mut self.pending_requests)
            .into_iter()
            .partition::<BTreeMap<RequestKey, ObservedRequest>, _>(|((on, _), _)| {
                *on == connection
            });
        self.pending_requests = others;
        for pending in ended.into_values() {
            match pending.sent_at.elapsed() {
                waited if waited < SLOW_RESPONSE_THRESHOLD => self.lost_requests.push(pending),
                // CHANGE_NOTIFY stays pending until the directory changes.
                _ if pending.command == Opcode::CHANGE_NOTIFY => {}
                waited => self.report(format!(
                    "{} had no answer after {}, when the connection ended",
                    pending.describe(),
                    format_seconds(waited)
                )),
            }
        }
        let (ended, others) = std::mem::take(&mut self.pending_breaks)
            .into_iter()
            .partition::<Vec<PendingBreak>, _>(|pending| pending.connection == connection);
        self.pending_breaks = others;
        ended.iter().for_each(|pending| self.report_unacknowledged_break(pending));
    }

    fn report_unacknowledged_break(&mut self, pending: &PendingBreak) {
        let waited = pending.sent_at.elapsed();
        if waited >= SLOW_RESPONSE_THRESHOLD {
            self.report(format!(
                "it asked for the lease on \"{}\" back, and had no answer after {}",
                pending.name,
                format_seconds(waited)
            ));
        }
    }

    fn report(&mut self, observation: String) {
        if self.observations.len() < OBSERVATIONS_MAX && !self.observations.contains(&observation) {
            self.observations.push(observation);
        }
    }

    /// Returns the observations of the round.
    pub fn finish(&mut self) -> Vec<String> {
        for pending in std::mem::take(&mut self.pending_breaks) {
            self.report_unacknowledged_break(&pending);
        }
        let mut lost = std::mem::take(&mut self.lost_requests);
        lost.retain(ObservedRequest::needs_replay);
        for pending in &lost {
            self.report(format!(
                "the response to {} was lost, and the client did not send the request again",
                pending.describe()
            ));
        }
        if self.is_fault_injected && !lost.is_empty() && !self.has_reconnected {
            self.report("the client did not connect again".to_owned());
        }
        std::mem::take(&mut self.observations)
    }
}

impl ObservedRequest {
    fn describe(&self) -> String {
        match self.name.as_str() {
            "" => self.point.to_string(),
            name => format!("{} (\"{name}\")", self.point),
        }
    }

    fn is_repeated_by(&self, other: &ObservedRequest) -> bool {
        (self.command, &self.name, self.offset) == (other.command, &other.name, other.offset)
    }

    /// True if a change is lost unless the client replays the request.
    fn needs_replay(&self) -> bool {
        [Opcode::CREATE, Opcode::WRITE, Opcode::SET_INFO, Opcode::FLUSH].contains(&self.command)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use holdfast_proto::frame::compound;
    use holdfast_proto::header::{Header, UNSOLICITED};
    use holdfast_proto::msg::create::{DurableHandleReconnectV2, LeaseContext};
    use holdfast_proto::msg::oplock_break::{LeaseBreakFlags, LeaseBreakNotification};
    use holdfast_proto::msg::{CreateResponse, WriteRequest};
    use holdfast_proto::types::Guid;

    use super::*;
    use crate::proxy::connection_crypto::{request_message, response_message};

    const FILE: FileId = FileId { persistent: 7, volatile: 8 };

    fn part(message: Vec<u8>) -> Part {
        compound::split(&Bytes::from(message), 1).unwrap().remove(0)
    }

    /// A client that sends one request after the other on connection 1.
    #[derive(Default)]
    struct TestClient {
        observer: ClientObserver,
        messages: u64,
    }

    impl TestClient {
        fn send(&mut self, request: impl Into<Request>) -> Header {
            let request = request.into();
            self.messages += 1;
            let header = Header::request(request.opcode(), self.messages);
            let point = format!("{}:{}", request.opcode(), self.messages).parse().unwrap();
            self.observer.on_request(1, point, &part(request_message(&request, &header)));
            header
        }

        fn open(&mut self, lease: u8) {
            let header = self.send(create(lease));
            let opened = CreateResponse { file_id: FILE, ..CreateResponse::default() };
            let header = header.response(NtStatus::SUCCESS);
            self.observer.on_response(1, &part(response_message(&opened.into(), &header)));
        }
    }

    fn create(lease: u8) -> CreateRequest {
        let lease_key = Guid([lease; 16]);
        let mut request = CreateRequest { name: "plan".to_owned(), ..CreateRequest::default() };
        request.contexts.lease = Some(LeaseContext { lease_key, ..LeaseContext::default() });
        request
    }

    #[test]
    fn mistakes_of_clients_are_named() {
        let mut client = TestClient::default();
        client.open(1);
        client.observer.on_fault();
        let write = WriteRequest { file_id: FILE, offset: 5, ..WriteRequest::default() };
        client.send(write);
        client.observer.on_disconnect(1);
        client.observer.on_connect();
        let mut reclaim = create(2);
        let again = DurableHandleReconnectV2 { file_id: FILE, ..Default::default() };
        reclaim.contexts.durable_reconnect_v2 = Some(again);
        client.send(reclaim);
        let target = LeaseBreakNotification {
            flags: LeaseBreakFlags::ACK_REQUIRED,
            lease_key: Guid([1; 16]),
            ..LeaseBreakNotification::default()
        };
        let header = Header::request(Opcode::OPLOCK_BREAK, UNSOLICITED).response(NtStatus::SUCCESS);
        let target = OplockBreakResponse::LeaseNotification(target);
        client.observer.on_break_notification(1, &part(response_message(&target.into(), &header)));
        client.observer.pending_breaks[0].sent_at -= Duration::from_secs(3);
        assert_eq!(
            client.observer.finish(),
            [
                "create:3 reclaims \"plan\" with another lease key than the one with which it was opened",
                "it asked for the lease on \"plan\" back, and had no answer after 3.0 s",
                "the response to write:2 (\"plan\") was lost, and the client did not send the request again",
            ]
        );
    }

    #[test]
    fn a_client_that_repeats_its_request_is_not_blamed() {
        let mut client = TestClient::default();
        client.open(1);
        client.observer.on_fault();
        let write = WriteRequest { file_id: FILE, offset: 5, ..WriteRequest::default() };
        client.send(write.clone());
        client.observer.on_disconnect(1);
        client.observer.on_connect();
        client.send(write);
        assert!(client.observer.finish().is_empty());
    }
}
