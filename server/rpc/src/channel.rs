//! One association over a pipe: packets in, packets out (C706 12.6, [MS-RPCE] 3.3.1.5).

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use holdfast_host::audit::AuditKind;
use holdfast_node::limits;
use holdfast_node::request::PipeContext;
use holdfast_node::server_identity::ServerIdentity;
use holdfast_node::session::PipeOpen;
use holdfast_proto::rpc::pdu::{
    AcceptedContext, Bind, BindNak, Fault, FaultStatus, HEADER, MAX_CONTEXTS, MIN_FRAGMENT,
    PduFlags, PduType, RejectReason, SecTrailer, Verifier,
};
use holdfast_proto::rpc::{Call, Pdu, PduBody, RequestAssembler, fragment_secured_response};
use holdfast_proto::types::OpenId;
use tokio::sync::{Mutex, MutexGuard};

use super::security::{AssociationError, LogonError, RpcSecurity};
use super::{CallResult, PipeCall, PipeService, SERVICES, call};

/// The server's end of a pipe in message mode.
#[derive(Debug)]
pub struct PipeChannel {
    name: &'static str,
    status: ChannelStatus,
    security: RpcSecurity,
    contexts: Vec<AcceptedContext>,
    assembler: RequestAssembler,
    /// The largest packet that the client accepts.
    fragment_max: u16,
    inbound: BytesMut,
    /// Packets that the client has not read, the oldest first. The first one may have been read in
    /// part.
    outbound: VecDeque<Bytes>,
    outbound_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ChannelStatus {
    Usable,
    /// An authenticated bind has failed. Every further packet gets a fault.
    LogonRefused,
    /// The client has violated the protocol. Every further write fails.
    Broken,
}

impl PipeChannel {
    /// Opens a pipe by its name, without case, and with or without a leading separator.
    pub fn open(name: &str, volatile: u64, tree: u32) -> Option<PipeOpen> {
        let name = name.strip_prefix('\\').unwrap_or(name);
        let service = SERVICES.iter().find(|service| service.pipe.eq_ignore_ascii_case(name))?;
        let channel = PipeChannel {
            name: service.pipe,
            status: ChannelStatus::Usable,
            security: RpcSecurity::None,
            contexts: Vec::new(),
            assembler: RequestAssembler::new(limits::PIPE_BUFFER_MAX),
            fragment_max: MIN_FRAGMENT,
            inbound: BytesMut::new(),
            outbound: VecDeque::new(),
            outbound_bytes: 0,
        };
        let channel = Box::new(Mutex::new(channel));
        Some(PipeOpen { volatile, persistent: OpenId(u64::MAX - 1), tree, channel })
    }

    /// Locks the channel of a pipe. It stays locked while a call runs, so that a READ waits for its results.
    pub async fn lock(pipe: &PipeOpen) -> MutexGuard<'_, PipeChannel> {
        let channel = pipe.channel.downcast_ref::<Mutex<PipeChannel>>();
        channel.expect("only `PipeChannel::open` makes pipes").lock().await
    }

    /// Processes bytes from the client, and answers every packet that is complete.
    pub fn write<'a>(
        &'a mut self,
        bytes: &'a [u8],
        request: &'a PipeContext,
    ) -> BoxFuture<'a, Result<(), AssociationError>> {
        Box::pin(async move {
            let result = self.handle_bytes(bytes, request).await;
            result.inspect_err(|_| self.status = ChannelStatus::Broken)
        })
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

    fn services(&self) -> impl Iterator<Item = &'static PipeService> {
        SERVICES.iter().filter(|service| service.pipe == self.name)
    }

    async fn handle_bytes(
        &mut self,
        bytes: &[u8],
        request: &PipeContext,
    ) -> Result<(), AssociationError> {
        if self.status == ChannelStatus::Broken
            || self.inbound.len() + bytes.len() > limits::PIPE_BUFFER_MAX
        {
            return Err(AssociationError::Malformed);
        }
        self.inbound.extend_from_slice(bytes);
        while let Some(length) = Pdu::length(&self.inbound) {
            if length < HEADER {
                return Err(AssociationError::Malformed);
            }
            if self.inbound.len() < length {
                break;
            }
            let mut packet = self.inbound.split_to(length);
            self.handle_packet(&mut packet, request).await?;
            if self.outbound_bytes > limits::PIPE_BUFFER_MAX {
                return Err(AssociationError::Malformed);
            }
        }
        Ok(())
    }

    async fn handle_packet(
        &mut self,
        packet: &mut [u8],
        request: &PipeContext,
    ) -> Result<(), AssociationError> {
        let verifier = Verifier::of(packet).map_err(|_| AssociationError::Malformed)?;
        let is_usable = self.status == ChannelStatus::Usable;
        let is_request = packet.get(2) == Some(&PduType::REQUEST.0);
        if is_usable && is_request && !self.security.open(packet, verifier.as_ref()) {
            return Err(AssociationError::Signature);
        }
        let pdu = Pdu::decode(packet).map_err(|_| AssociationError::Malformed)?;
        let token = verifier.map(|verifier| (verifier.trailer, &packet[verifier.value..]));
        match &pdu.body {
            _ if !is_usable => self.send_fault(pdu.call_id, 0, FaultStatus::ACCESS_DENIED),
            PduBody::Bind(bind) | PduBody::AlterContext(bind) => {
                self.bind(&pdu, bind, token, request).await?;
            }
            // There is no response to the last token of a logon with three.
            PduBody::Other(PduType::AUTH3) => {
                let (trailer, token) = token.ok_or(AssociationError::Malformed)?;
                self.authenticate(trailer, token, request).await;
            }
            PduBody::Request(part) => match self.assembler.push(pdu.flags, pdu.call_id, part) {
                Ok(None) => {}
                Ok(Some(call)) => match self.run(&call, request).await {
                    Ok(stub) => self.send_results(&call, &stub)?,
                    Err(status) => self.send_fault(call.call_id, call.context_id, status),
                },
                Err(error) => self.send_fault(pdu.call_id, part.context_id, error.status()),
            },
            // Cancelling a call has no effect, because it has ended before the next packet is read.
            PduBody::Other(_) => {}
            PduBody::BindAck(_)
            | PduBody::AlterContextResp(_)
            | PduBody::BindNak(_)
            | PduBody::Response(_)
            | PduBody::Fault(_) => return Err(AssociationError::Malformed),
        }
        Ok(())
    }

    /// Responds to bind and alter_context, and the token in them.
    async fn bind(
        &mut self,
        pdu: &Pdu<'_>,
        bind: &Bind,
        token: Option<(SecTrailer, &[u8])>,
        request: &PipeContext,
    ) -> Result<(), AssociationError> {
        let mut reply = None;
        if let Some((trailer, token)) = token {
            if !RpcSecurity::supports(trailer) {
                self.refuse_bind(pdu, RejectReason::AUTHENTICATION_TYPE_NOT_RECOGNIZED);
                return Ok(());
            }
            let Some(token) = self.authenticate(trailer, token, request).await else {
                self.refuse_bind(pdu, RejectReason::INVALID_CHECKSUM);
                return Ok(());
            };
            reply = (!token.is_empty()).then_some((trailer, token));
        }
        let is_first = matches!(pdu.body, PduBody::Bind(_));
        let address = if is_first { format!("\\PIPE\\{}", self.name) } else { String::new() };
        let interfaces: Vec<_> = self.services().map(|service| service.interface).collect();
        let (ack, accepted) = bind.answer(&interfaces, 1, &address);
        self.fragment_max = ack.max_xmit_frag;
        for presentation in accepted {
            self.contexts.retain(|known| known.id != presentation.id);
            self.contexts.push(presentation);
        }
        if self.contexts.len() > MAX_CONTEXTS {
            return Err(AssociationError::Malformed);
        }
        // Signatures always cover the headers.
        let flags = PduFlags::WHOLE | (pdu.flags & PduFlags::SUPPORT_HEADER_SIGN);
        let body = if is_first { PduBody::BindAck(ack) } else { PduBody::AlterContextResp(ack) };
        let mut packet = Pdu { flags, call_id: pdu.call_id, secured: false, body }.encode();
        if let Some((trailer, token)) = reply {
            Verifier::append(&mut packet, trailer, token.len());
            packet.extend(token);
        }
        self.send(packet);
        Ok(())
    }

    fn refuse_bind(&mut self, pdu: &Pdu<'_>, reason: RejectReason) {
        match pdu.body {
            PduBody::Bind(_) => {
                self.send(Pdu::whole(pdu.call_id, PduBody::BindNak(BindNak { reason })).encode());
            }
            _ => self.send_fault(pdu.call_id, 0, FaultStatus::ACCESS_DENIED),
        }
    }

    /// Processes a token, and returns that for the client. None if the logon is refused. Only the
    /// user of the session is accepted, so that calls end when that logon expires or is revoked.
    async fn authenticate(
        &mut self,
        trailer: SecTrailer,
        token: &[u8],
        request: &PipeContext,
    ) -> Option<Vec<u8>> {
        // Fragments from before the logon must not become part of a protected call.
        self.assembler = RequestAssembler::new(limits::PIPE_BUFFER_MAX);
        let mut reply = self.security.step(&request.node, trailer, token).await;
        if self.security.user().is_some_and(|user| !request.session.belongs_to(user)) {
            // Takes as long as a wrong password.
            tokio::time::sleep(limits::LOGON_DELAY).await;
            reply = Err(AssociationError::Refused(LogonError::OtherUser));
        }
        if let Err(error) = &reply {
            let detail = format!("pipe {}: {error}", self.name);
            tracing::info!(user = %request.session.user, detail, "authenticated bind refused");
            call::audit(request, AuditKind::Logons, "refused", "", &detail);
            self.status = ChannelStatus::LogonRefused;
        }
        reply.ok()
    }

    /// Has the service of the call's interface carry it out.
    async fn run(&mut self, call: &Call, request: &PipeContext) -> CallResult {
        let context = self.contexts.iter().find(|context| context.id == call.context_id);
        let uuid = context.map(|context| context.interface.uuid);
        let service = self.services().find(|service| Some(service.interface.uuid) == uuid);
        let service = service.ok_or(FaultStatus::UNKNOWN_INTERFACE)?;
        let identity = ServerIdentity::from_state(&request.node.cluster.state());
        let call = PipeCall {
            node: &request.node,
            request,
            identity: identity.ok_or(FaultStatus::OUT_OF_RESOURCES)?,
            auth_level: self.security.level(),
            opnum: call.opnum,
            stub: &call.stub,
        };
        let detail = format!("pipe {}, method {}", self.name, call.opnum);
        call.audit(AuditKind::Opens, "call", "", &detail);
        (service.handle_call)(&call).await
    }

    fn send_results(&mut self, call: &Call, stub: &[u8]) -> Result<(), AssociationError> {
        let Call { call_id, context_id, .. } = *call;
        let overhead = self.security.overhead();
        for mut packet in
            fragment_secured_response(call_id, context_id, stub, self.fragment_max, overhead)
        {
            if !self.security.protect(&mut packet) {
                return Err(AssociationError::Signature);
            }
            self.send(packet);
        }
        Ok(())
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
