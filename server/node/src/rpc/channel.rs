//! One association over a pipe: packets in, packets out ([C706] 12.6, [MS-RPCE]). No I/O.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};
use holdfast_proto::rpc::pdu::{
    AcceptedContext, BindNak, Fault, FaultStatus, HEADER, MIN_FRAGMENT, PduFlags, RejectReason,
};
use holdfast_proto::rpc::srvsvc::file_closed;
use holdfast_proto::rpc::{Call, NetStatus, Pdu, PduBody, RequestAssembler, fragment_response};
use holdfast_proto::types::OpenId;

use super::{PipeService, RpcContext, lsarpc, srvsvc, wkssvc};
use crate::auth::DomainQuery;
use crate::limits;

/// The peer has violated the protocol, so that the pipe is broken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BrokenPipeError;

/// How a call is answered.
pub(super) enum CallResult {
    /// Now, with these encoded results.
    Ready(Vec<u8>),
    /// After this open is closed.
    AfterClose(OpenId),
    /// After a domain controller was queried for these names and SIDs.
    AfterLookUp(Vec<DomainQuery>),
}

/// A call that waits for work of the caller of [`PipeChannel::write`].
#[derive(Debug)]
pub enum DeferredCall {
    Close(DeferredClose),
    DeferredLookup(DeferredLookup),
}

/// A call that is answered after an open is closed.
#[derive(Clone, Copy, Debug)]
pub struct DeferredClose {
    pub open: OpenId,
    call_id: u32,
    context_id: u16,
}

/// A call that is answered after a domain controller was queried.
#[derive(Debug)]
pub struct DeferredLookup {
    pub queries: Vec<DomainQuery>,
    pub call: Call,
}

/// The server's end of a pipe in message mode.
#[derive(Debug)]
pub struct PipeChannel {
    service: PipeService,
    contexts: Vec<AcceptedContext>,
    assembler: RequestAssembler,
    /// The largest packet that the client accepts.
    fragment_max: u16,
    inbound: BytesMut,
    /// Packets that the client has not read, the oldest first. The first one may have been read in
    /// part.
    outbound: VecDeque<Bytes>,
    outbound_bytes: usize,
    deferred: VecDeque<DeferredCall>,
}

impl PipeChannel {
    pub fn new(service: PipeService) -> PipeChannel {
        PipeChannel {
            service,
            contexts: Vec::new(),
            assembler: RequestAssembler::new(limits::PIPE_BUFFER_MAX),
            fragment_max: MIN_FRAGMENT,
            inbound: BytesMut::new(),
            outbound: VecDeque::new(),
            outbound_bytes: 0,
            deferred: VecDeque::new(),
        }
    }

    /// Processes bytes from the client, and answers every packet that is complete.
    pub fn write(&mut self, bytes: &[u8], context: &RpcContext<'_>) -> Result<(), BrokenPipeError> {
        if self.inbound.len() + bytes.len() > limits::PIPE_BUFFER_MAX {
            return Err(BrokenPipeError);
        }
        self.inbound.extend_from_slice(bytes);
        while let Some(length) = Pdu::length(&self.inbound) {
            if length < HEADER {
                return Err(BrokenPipeError);
            }
            if self.inbound.len() < length {
                break;
            }
            let packet = self.inbound.split_to(length).freeze();
            self.handle_packet(&packet, context)?;
            if self.outbound_bytes > limits::PIPE_BUFFER_MAX {
                return Err(BrokenPipeError);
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

    /// Takes the next call that waits. The caller does the work, and then calls
    /// [`PipeChannel::complete_close`] or [`PipeChannel::complete_lookup`].
    pub fn next_deferred(&mut self) -> Option<DeferredCall> {
        self.deferred.pop_front()
    }

    /// Answers a call that has waited for the end of an open.
    pub fn complete_close(&mut self, deferred_close: DeferredClose, status: NetStatus) {
        self.send_results(deferred_close.call_id, deferred_close.context_id, &file_closed(status));
    }

    /// Answers a call that has waited for a domain controller.
    pub fn complete_lookup(&mut self, call: &Call, context: &RpcContext<'_>) {
        match lsarpc::handle_call_from_cache(call.opnum, &call.stub, context) {
            Ok(stub) => self.send_results(call.call_id, call.context_id, &stub),
            Err(status) => self.send_fault(call.call_id, call.context_id, status),
        }
    }

    fn handle_packet(
        &mut self,
        packet: &[u8],
        context: &RpcContext<'_>,
    ) -> Result<(), BrokenPipeError> {
        let pdu = Pdu::decode(packet).map_err(|_| BrokenPipeError)?;
        match pdu.body {
            PduBody::Bind(_) if pdu.secured => {
                let reason = RejectReason::AUTHENTICATION_TYPE_NOT_RECOGNIZED;
                self.send(Pdu::whole(pdu.call_id, PduBody::BindNak(BindNak { reason })).encode());
            }
            PduBody::Bind(bind) | PduBody::AlterContext(bind) => {
                let first = self.contexts.is_empty();
                let address = format!("\\PIPE\\{}", self.service.name());
                let (ack, accepted) = bind.answer(&[self.service.interface()], 1, &address);
                self.fragment_max = ack.max_xmit_frag;
                for presentation in accepted {
                    self.contexts.retain(|known| known.id != presentation.id);
                    self.contexts.push(presentation);
                }
                if self.contexts.len() > holdfast_proto::rpc::pdu::MAX_CONTEXTS {
                    return Err(BrokenPipeError);
                }
                let body =
                    if first { PduBody::BindAck(ack) } else { PduBody::AlterContextResp(ack) };
                self.send(Pdu::whole(pdu.call_id, body).encode());
            }
            PduBody::Request(request) => {
                self.handle_request(pdu.flags, pdu.call_id, &request, context)
            }
            // Cancelling and abandoning calls has no effect, because each call is answered at once.
            PduBody::Other(_) => {}
            PduBody::BindAck(_)
            | PduBody::AlterContextResp(_)
            | PduBody::BindNak(_)
            | PduBody::Response(_)
            | PduBody::Fault(_) => return Err(BrokenPipeError),
        }
        Ok(())
    }

    fn handle_request(
        &mut self,
        flags: PduFlags,
        call_id: u32,
        request: &holdfast_proto::rpc::pdu::Request<'_>,
        context: &RpcContext<'_>,
    ) {
        let context_id = request.context_id;
        let call = match self.assembler.push(flags, call_id, request) {
            Ok(None) => return,
            Ok(Some(call)) => call,
            Err(error) => return self.send_fault(call_id, context_id, error.status()),
        };
        if !self.contexts.iter().any(|presentation| presentation.id == call.context_id) {
            return self.send_fault(call_id, context_id, FaultStatus::UNKNOWN_INTERFACE);
        }
        let result = match self.service {
            PipeService::Lsarpc => lsarpc::handle_call(call.opnum, &call.stub, context),
            PipeService::Srvsvc => srvsvc::handle_call(call.opnum, &call.stub, context),
            PipeService::Wkssvc => {
                wkssvc::handle_call(call.opnum, &call.stub, context).map(CallResult::Ready)
            }
        };
        match result {
            Ok(CallResult::Ready(stub)) => self.send_results(call_id, call.context_id, &stub),
            Ok(CallResult::AfterClose(open)) => {
                let deferred_close = DeferredClose { open, call_id, context_id: call.context_id };
                self.deferred.push_back(DeferredCall::Close(deferred_close));
            }
            Ok(CallResult::AfterLookUp(queries)) => {
                self.deferred
                    .push_back(DeferredCall::DeferredLookup(DeferredLookup { queries, call }));
            }
            Err(status) => self.send_fault(call_id, context_id, status),
        }
    }

    fn send_results(&mut self, call_id: u32, context_id: u16, stub: &[u8]) {
        for packet in fragment_response(call_id, context_id, stub, self.fragment_max) {
            self.send(packet);
        }
    }

    fn send_fault(&mut self, call_id: u32, context_id: u16, status: FaultStatus) {
        let fault = PduBody::Fault(Fault { context_id, status });
        self.send(Pdu::whole(call_id, fault).encode());
    }

    fn send(&mut self, packet: Vec<u8>) {
        self.outbound_bytes += packet.len();
        self.outbound.push_back(Bytes::from(packet));
    }
}
