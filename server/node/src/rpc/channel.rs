//! One association over a pipe: packets in, packets out ([C706] 12.6, [MS-RPCE]). No I/O.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};
use holdfast_proto::rpc::pdu::{
    AcceptedContext, BindNak, Fault, FaultStatus, HEADER, MIN_FRAGMENT, PduFlags, RejectReason,
};
use holdfast_proto::rpc::srvsvc::file_closed;
use holdfast_proto::rpc::{Call, NetStatus, Pdu, PduBody, RequestAssembler, fragment_response};
use holdfast_proto::types::OpenId;

use super::{Facts, Service, lsarpc, srvsvc, wkssvc};
use crate::auth::DomainQuestion;
use crate::limits;

/// The peer has violated the protocol, so that the pipe is broken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Broken;

/// How a call is answered.
pub(super) enum Answer {
    /// Now, with these encoded results.
    Now(Vec<u8>),
    /// After this open is closed.
    AfterClose(OpenId),
    /// After a domain controller was asked for these names and SIDs.
    AfterLookUp(Vec<DomainQuestion>),
}

/// A call that waits for work of the caller of [`Channel::write`].
#[derive(Debug)]
pub enum Waiting {
    Close(Closing),
    LookUp(LookUp),
}

/// A call that is answered after an open is closed.
#[derive(Clone, Copy, Debug)]
pub struct Closing {
    pub open: OpenId,
    call_id: u32,
    context_id: u16,
}

/// A call that is answered after a domain controller was asked.
#[derive(Debug)]
pub struct LookUp {
    pub questions: Vec<DomainQuestion>,
    pub call: Call,
}

/// The server's end of a pipe in message mode.
#[derive(Debug)]
pub struct Channel {
    service: Service,
    contexts: Vec<AcceptedContext>,
    assembler: RequestAssembler,
    /// The largest packet that the client accepts.
    fragment: u16,
    inbound: BytesMut,
    /// Packets that the client has not read, the oldest first. The first one may have been read in part.
    outbound: VecDeque<Bytes>,
    outbound_bytes: usize,
    waiting: VecDeque<Waiting>,
}

impl Channel {
    pub fn new(service: Service) -> Channel {
        Channel {
            service,
            contexts: Vec::new(),
            assembler: RequestAssembler::new(limits::PIPE_BUFFER_MAX),
            fragment: MIN_FRAGMENT,
            inbound: BytesMut::new(),
            outbound: VecDeque::new(),
            outbound_bytes: 0,
            waiting: VecDeque::new(),
        }
    }

    /// Processes bytes from the client, and answers every packet that is complete.
    pub fn write(&mut self, bytes: &[u8], facts: &Facts<'_>) -> Result<(), Broken> {
        if self.inbound.len() + bytes.len() > limits::PIPE_BUFFER_MAX {
            return Err(Broken);
        }
        self.inbound.extend_from_slice(bytes);
        while let Some(length) = Pdu::length(&self.inbound) {
            if length < HEADER {
                return Err(Broken);
            }
            if self.inbound.len() < length {
                break;
            }
            let packet = self.inbound.split_to(length).freeze();
            self.answer(&packet, facts)?;
            if self.outbound_bytes > limits::PIPE_BUFFER_MAX {
                return Err(Broken);
            }
        }
        Ok(())
    }

    /// Reads at most `max` bytes of the oldest packet. The flag is true if the packet has more.
    pub fn read(&mut self, max: usize) -> Option<(Bytes, bool)> {
        let packet = self.outbound.front_mut()?;
        let part = packet.split_to(max.min(packet.len()));
        self.outbound_bytes -= part.len();
        let more = packet.has_remaining();
        if !more {
            self.outbound.pop_front();
        }
        Some((part, more))
    }

    /// Takes the next call that waits. The caller does the work, and then calls [`Channel::closed`]
    /// or [`Channel::looked_up`].
    pub fn next_waiting(&mut self) -> Option<Waiting> {
        self.waiting.pop_front()
    }

    /// Answers a call that has waited for the end of an open.
    pub fn closed(&mut self, closing: Closing, status: NetStatus) {
        self.results(closing.call_id, closing.context_id, &file_closed(status));
    }

    /// Answers a call that has waited for a domain controller.
    pub fn looked_up(&mut self, call: &Call, facts: &Facts<'_>) {
        match lsarpc::answer_now(call.opnum, &call.stub, facts) {
            Ok(stub) => self.results(call.call_id, call.context_id, &stub),
            Err(status) => self.fault(call.call_id, call.context_id, status),
        }
    }

    fn answer(&mut self, packet: &[u8], facts: &Facts<'_>) -> Result<(), Broken> {
        let pdu = Pdu::decode(packet).map_err(|_| Broken)?;
        match pdu.body {
            PduBody::Bind(_) if pdu.secured => {
                let reason = RejectReason::AUTHENTICATION_TYPE_NOT_RECOGNIZED;
                self.send(Pdu::whole(pdu.call_id, PduBody::BindNak(BindNak { reason })).encode());
            }
            PduBody::Bind(bind) | PduBody::AlterContext(bind) => {
                let first = self.contexts.is_empty();
                let address = format!("\\PIPE\\{}", self.service.name());
                let (ack, accepted) = bind.answer(&[self.service.interface()], 1, &address);
                self.fragment = ack.max_xmit_frag;
                for context in accepted {
                    self.contexts.retain(|known| known.id != context.id);
                    self.contexts.push(context);
                }
                if self.contexts.len() > holdfast_proto::rpc::pdu::MAX_CONTEXTS {
                    return Err(Broken);
                }
                let body =
                    if first { PduBody::BindAck(ack) } else { PduBody::AlterContextResp(ack) };
                self.send(Pdu::whole(pdu.call_id, body).encode());
            }
            PduBody::Request(request) => self.request(pdu.flags, pdu.call_id, &request, facts),
            // Cancelling and abandoning calls has no effect, because each call is answered at once.
            PduBody::Other(_) => {}
            PduBody::BindAck(_)
            | PduBody::AlterContextResp(_)
            | PduBody::BindNak(_)
            | PduBody::Response(_)
            | PduBody::Fault(_) => return Err(Broken),
        }
        Ok(())
    }

    fn request(
        &mut self,
        flags: PduFlags,
        call_id: u32,
        request: &holdfast_proto::rpc::pdu::Request<'_>,
        facts: &Facts<'_>,
    ) {
        let context_id = request.context_id;
        let call = match self.assembler.push(flags, call_id, request) {
            Ok(None) => return,
            Ok(Some(call)) => call,
            Err(error) => return self.fault(call_id, context_id, error.status()),
        };
        if !self.contexts.iter().any(|context| context.id == call.context_id) {
            return self.fault(call_id, context_id, FaultStatus::UNKNOWN_INTERFACE);
        }
        let answer = match self.service {
            Service::Lsarpc => lsarpc::answer(call.opnum, &call.stub, facts),
            Service::Srvsvc => srvsvc::answer(call.opnum, &call.stub, facts),
            Service::Wkssvc => wkssvc::answer(call.opnum, &call.stub, facts).map(Answer::Now),
        };
        match answer {
            Ok(Answer::Now(stub)) => self.results(call_id, call.context_id, &stub),
            Ok(Answer::AfterClose(open)) => {
                let closing = Closing { open, call_id, context_id: call.context_id };
                self.waiting.push_back(Waiting::Close(closing));
            }
            Ok(Answer::AfterLookUp(questions)) => {
                self.waiting.push_back(Waiting::LookUp(LookUp { questions, call }));
            }
            Err(status) => self.fault(call_id, context_id, status),
        }
    }

    fn results(&mut self, call_id: u32, context_id: u16, stub: &[u8]) {
        for packet in fragment_response(call_id, context_id, stub, self.fragment) {
            self.send(packet);
        }
    }

    fn fault(&mut self, call_id: u32, context_id: u16, status: FaultStatus) {
        let fault = PduBody::Fault(Fault { context_id, status });
        self.send(Pdu::whole(call_id, fault).encode());
    }

    fn send(&mut self, packet: Vec<u8>) {
        self.outbound_bytes += packet.len();
        self.outbound.push_back(Bytes::from(packet));
    }
}
