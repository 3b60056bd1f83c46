//! Notes what the server saw of a client, to explain why the client did not survive a round.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::frame::compound::Part;
use holdfast_proto::msg::{
    CreateRequest, Message as _, OplockBreakAcknowledgment, OplockBreakResponse, Request, Response,
};
use holdfast_proto::types::{FileId, LeaseKey, OplockLevel};
use holdfast_proto::{NtStatus, Opcode};
use tokio::time::Instant;

use crate::moment::Moment;
use crate::story::seconds;

/// How long a client may take to answer before that is worth telling.
const ANSWER_WAIT: Duration = Duration::from_secs(1);
/// The most that is told of a round.
const TOLD_MAX: usize = 8;

/// A request on its connection.
type Key = (u64, u64);

/// What the server saw in a round.
#[derive(Default)]
pub struct Observer {
    /// By the part of their id that does not change.
    opens: BTreeMap<u64, Open>,
    asked: BTreeMap<Key, Asked>,
    /// Leases and oplocks that the server wants back.
    breaks: Vec<Break>,
    /// Requests whose response never arrived.
    lost: Vec<Asked>,
    is_struck: bool,
    has_returned: bool,
    told: Vec<String>,
    errors: BTreeSet<(Opcode, NtStatus)>,
    /// Errors that rounds without faults have, too.
    usual_errors: BTreeSet<(Opcode, NtStatus)>,
}

struct Open {
    name: String,
    lease: Option<LeaseKey>,
    oplock: OplockLevel,
}

#[derive(Clone)]
struct Asked {
    moment: Moment,
    command: Opcode,
    name: String,
    /// Where data is written. 0 for other requests.
    offset: u64,
    lease: Option<LeaseKey>,
    file: Option<u64>,
    since: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    Lease(LeaseKey),
    Oplock(u64),
}

struct Break {
    wanted: Wanted,
    connection: u64,
    name: String,
    since: Instant,
}

impl Observer {
    /// Begins a round. Errors of a round without faults are remembered.
    pub fn restart(&mut self) {
        let mut usual_errors = std::mem::take(&mut self.usual_errors);
        if !self.is_struck {
            usual_errors.append(&mut self.errors);
        }
        *self = Observer { usual_errors, ..Observer::default() };
    }

    /// Notes that a fault begins.
    pub fn struck(&mut self) {
        self.is_struck = true;
        self.has_returned = false;
    }

    /// Notes that the client has made another connection.
    pub fn connected(&mut self) {
        self.has_returned = true;
    }

    /// Notes a request before the server gets it.
    pub fn request(&mut self, connection: u64, moment: Moment, part: &Part) {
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
                self.check_reclaim(moment, create);
            }
            Request::Write(write) => (file, offset) = (Some(write.file_id), write.offset),
            Request::Close(close) => file = Some(close.file_id),
            Request::OplockBreak(answer) => {
                let given = match answer {
                    OplockBreakAcknowledgment::Lease(lease) => Wanted::Lease(lease.lease_key),
                    OplockBreakAcknowledgment::Oplock(it) => Wanted::Oplock(it.file_id.persistent),
                };
                self.breaks.retain(|asked| asked.wanted != given);
            }
            _ => {}
        }
        let file = file.filter(|file| *file != FileId::ANY).map(|file| file.persistent);
        if let Some(open) = file.and_then(|file| self.opens.get(&file)) {
            name.clone_from(&open.name);
        }
        let since = Instant::now();
        let asked = Asked { moment, command, name, offset, lease, file, since };
        self.lost.retain(|lost| !lost.is_repeated_by(&asked));
        self.asked.insert((connection, part.header.message_id), asked);
    }

    /// Compares the lease of a reclaimed open with that of the original one.
    fn check_reclaim(&mut self, moment: Moment, create: &CreateRequest) {
        let contexts = &create.contexts;
        let reclaimed = contexts.durable_reconnect_v2.map(|reclaim| reclaim.file_id);
        let reclaimed = reclaimed.or(contexts.durable_reconnect.map(|reclaim| reclaim.file_id));
        let Some(open) = reclaimed.and_then(|file| self.opens.get(&file.persistent)) else {
            return;
        };
        let lease = contexts.lease.map(|lease| lease.lease_key);
        let what = match (open.lease, lease) {
            (Some(original), Some(now)) if original != now => {
                "with another lease key than the one with which"
            }
            (Some(_), None) => "without the lease key with which",
            _ => return,
        };
        let told = format!("{moment} reclaims \"{}\" {what} it was opened", open.name);
        self.tell(told);
    }

    /// Notes a response before the client gets it.
    pub fn response(&mut self, connection: u64, part: &Part) {
        let header = &part.header;
        let status = part.header.status;
        if status == NtStatus::PENDING {
            return;
        }
        let Some(asked) = self.asked.remove(&(connection, header.message_id)) else { return };
        if status.is_error() {
            self.note_error(&asked, status);
            return;
        }
        match Response::decode(header, &part.message) {
            Ok(Response::Create(created)) => {
                let open =
                    Open { name: asked.name, lease: asked.lease, oplock: created.oplock_level };
                self.opens.insert(created.file_id.persistent, open);
            }
            Ok(Response::Close(_)) => self.note_closed(asked.file),
            _ => {}
        }
    }

    fn note_error(&mut self, asked: &Asked, status: NtStatus) {
        let error = (asked.command, status);
        let is_new = self.errors.insert(error) && !self.usual_errors.contains(&error);
        if self.is_struck && is_new && status != NtStatus::MORE_PROCESSING_REQUIRED {
            self.tell(format!("it answered {} with STATUS_{status}", asked.describe()));
        }
    }

    /// A lease ends with its last open.
    fn note_closed(&mut self, file: Option<u64>) {
        let Some(open) = file.and_then(|file| self.opens.remove(&file)) else { return };
        let is_last = !self.opens.values().any(|other| other.lease == open.lease);
        self.breaks.retain(|asked| match asked.wanted {
            Wanted::Oplock(id) => Some(id) != file,
            Wanted::Lease(key) => !is_last || Some(key) != open.lease,
        });
    }

    /// Notes that the server asks for a lease or an oplock back.
    pub fn notification(&mut self, connection: u64, part: &Part) {
        let wanted = match OplockBreakResponse::decode(&part.message) {
            Ok(OplockBreakResponse::LeaseNotification(lease)) if lease.flags.0 != 0 => {
                Wanted::Lease(lease.lease_key)
            }
            Ok(OplockBreakResponse::Oplock(oplock)) => Wanted::Oplock(oplock.file_id.persistent),
            _ => return,
        };
        let open = self.opens.iter().find(|(id, open)| match wanted {
            Wanted::Lease(key) => open.lease == Some(key),
            Wanted::Oplock(file) => **id == file && open.oplock > OplockLevel::LEVEL_II,
        });
        if let Some((_, open)) = open {
            let name = open.name.clone();
            let since = Instant::now();
            self.breaks.push(Break { wanted, connection, name, since });
        }
    }

    /// Notes that a response does not reach the client.
    pub fn response_lost(&mut self, connection: u64, part: &Part) {
        self.lost.extend(self.asked.remove(&(connection, part.header.message_id)));
    }

    /// Notes that a connection has ended, with everything that was under way on it.
    pub fn disconnected(&mut self, connection: u64) {
        let (ended, others) = std::mem::take(&mut self.asked)
            .into_iter()
            .partition::<BTreeMap<Key, Asked>, _>(|((on, _), _)| *on == connection);
        self.asked = others;
        for asked in ended.into_values() {
            match asked.since.elapsed() {
                waited if waited < ANSWER_WAIT => self.lost.push(asked),
                // Its answer comes when somebody changes the directory.
                _ if asked.command == Opcode::CHANGE_NOTIFY => {}
                waited => self.tell(format!(
                    "{} had no answer after {}, when the connection ended",
                    asked.describe(),
                    seconds(waited)
                )),
            }
        }
        let (ended, others) = std::mem::take(&mut self.breaks)
            .into_iter()
            .partition::<Vec<Break>, _>(|asked| asked.connection == connection);
        self.breaks = others;
        ended.iter().for_each(|asked| self.tell_break(asked));
    }

    fn tell_break(&mut self, asked: &Break) {
        let waited = asked.since.elapsed();
        if waited >= ANSWER_WAIT {
            self.tell(format!(
                "it asked for the lease on \"{}\" back, and had no answer after {}",
                asked.name,
                seconds(waited)
            ));
        }
    }

    fn tell(&mut self, what: String) {
        if self.told.len() < TOLD_MAX && !self.told.contains(&what) {
            self.told.push(what);
        }
    }

    /// Everything that was worth telling.
    pub fn finish(&mut self) -> Vec<String> {
        for asked in std::mem::take(&mut self.breaks) {
            self.tell_break(&asked);
        }
        let mut lost = std::mem::take(&mut self.lost);
        lost.retain(Asked::needs_repetition);
        for asked in &lost {
            self.tell(format!(
                "the response to {} was lost, and the client did not send the request again",
                asked.describe()
            ));
        }
        if self.is_struck && !lost.is_empty() && !self.has_returned {
            self.tell("the client did not connect again".to_owned());
        }
        std::mem::take(&mut self.told)
    }
}

impl Asked {
    fn describe(&self) -> String {
        match self.name.as_str() {
            "" => self.moment.to_string(),
            name => format!("{} (\"{name}\")", self.moment),
        }
    }

    fn is_repeated_by(&self, other: &Asked) -> bool {
        (self.command, &self.name, self.offset) == (other.command, &other.name, other.offset)
    }

    /// True if something is missing unless the client sends the request again.
    fn needs_repetition(&self) -> bool {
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
    use crate::proxy::conversation::{request_message, response_message};

    const FILE: FileId = FileId { persistent: 7, volatile: 8 };

    fn part(message: Vec<u8>) -> Part {
        compound::split(&Bytes::from(message), 1).unwrap().remove(0)
    }

    /// A client that sends one request after the other on connection 1.
    #[derive(Default)]
    struct Exchange {
        observer: Observer,
        messages: u64,
    }

    impl Exchange {
        fn ask(&mut self, request: impl Into<Request>) -> Header {
            let request = request.into();
            self.messages += 1;
            let header = Header::request(request.opcode(), self.messages);
            let moment = format!("{}:{}", request.opcode(), self.messages).parse().unwrap();
            self.observer.request(1, moment, &part(request_message(&request, &header)));
            header
        }

        fn open(&mut self, lease: u8) {
            let header = self.ask(create(lease));
            let opened = CreateResponse { file_id: FILE, ..CreateResponse::default() };
            let header = header.response(NtStatus::SUCCESS);
            self.observer.response(1, &part(response_message(&opened.into(), &header)));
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
        let mut exchange = Exchange::default();
        exchange.open(1);
        exchange.observer.struck();
        let write = WriteRequest { file_id: FILE, offset: 5, ..WriteRequest::default() };
        exchange.ask(write);
        exchange.observer.disconnected(1);
        exchange.observer.connected();
        let mut reclaim = create(2);
        let again = DurableHandleReconnectV2 { file_id: FILE, ..Default::default() };
        reclaim.contexts.durable_reconnect_v2 = Some(again);
        exchange.ask(reclaim);
        let wanted = LeaseBreakNotification {
            flags: LeaseBreakFlags::ACK_REQUIRED,
            lease_key: Guid([1; 16]),
            ..LeaseBreakNotification::default()
        };
        let header = Header::request(Opcode::OPLOCK_BREAK, UNSOLICITED).response(NtStatus::SUCCESS);
        let wanted = OplockBreakResponse::LeaseNotification(wanted);
        exchange.observer.notification(1, &part(response_message(&wanted.into(), &header)));
        exchange.observer.breaks[0].since -= Duration::from_secs(3);
        assert_eq!(
            exchange.observer.finish(),
            [
                "create:3 reclaims \"plan\" with another lease key than the one with which it was opened",
                "it asked for the lease on \"plan\" back, and had no answer after 3.0 s",
                "the response to write:2 (\"plan\") was lost, and the client did not send the request again",
            ]
        );
    }

    #[test]
    fn a_client_that_repeats_its_request_is_not_blamed() {
        let mut exchange = Exchange::default();
        exchange.open(1);
        exchange.observer.struck();
        let write = WriteRequest { file_id: FILE, offset: 5, ..WriteRequest::default() };
        exchange.ask(write.clone());
        exchange.observer.disconnected(1);
        exchange.observer.connected();
        exchange.ask(write);
        assert!(exchange.observer.finish().is_empty());
    }
}
