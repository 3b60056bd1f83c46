//! One association over TCP: packets in, packets out (C706 12.6, [MS-RPCE] 3.3.1.5). No I/O,
//! except that a logon may wait for the cluster.

use std::sync::Arc;

use holdfast_node::Node;
use holdfast_node::limits;
use holdfast_node::session::LoggedOnUser;
use holdfast_proto::rpc::pdu::{
    AcceptedContext, Bind, BindNak, Fault, FaultStatus, MAX_CONTEXTS, MAX_FRAGMENT, MIN_FRAGMENT,
    PduFlags, PduType, RejectReason, Request, Verifier,
};
use holdfast_proto::rpc::{
    Pdu, PduBody, RequestAssembler, SyntaxId, epm, fragment_secured_response, witness,
};
use holdfast_rpc::security::{AssociationError, RpcSecurity};

/// A call whose results are not sent yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct CallId {
    pub(super) number: u32,
    context: u16,
}

/// What the caller has to do after a packet.
#[derive(Debug)]
pub(super) enum CallEvent {
    /// Carry out a method of an interface.
    Call { id: CallId, interface: SyntaxId, opnum: u16, stub: Vec<u8> },
    /// Do not send the results of the call with this number.
    Cancelled(u32),
}

/// The server's end of a connection.
#[derive(Debug)]
pub(super) struct RpcAssociation {
    node: Arc<Node>,
    /// Port of the witness service, which the client gets as secondary address.
    port: u16,
    /// The association group, once the client has bound an interface.
    group: Option<u32>,
    contexts: Vec<AcceptedContext>,
    assembler: RequestAssembler,
    /// The largest packet that the client accepts.
    fragment_size: u16,
    security: RpcSecurity,
    outbound: Vec<u8>,
}

impl Drop for RpcAssociation {
    fn drop(&mut self) {
        if let Some(group) = self.group {
            self.node.witness.leave_group(group);
        }
    }
}

impl RpcAssociation {
    pub(super) fn new(node: Arc<Node>, port: u16) -> RpcAssociation {
        RpcAssociation {
            node,
            port,
            group: None,
            contexts: Vec::new(),
            assembler: RequestAssembler::new(limits::RPC_CALL_MAX),
            fragment_size: MIN_FRAGMENT,
            security: RpcSecurity::None,
            outbound: Vec::new(),
        }
    }

    /// The user who has logged on. All further packets are protected.
    pub(super) fn user(&self) -> Option<&LoggedOnUser> {
        self.security.user()
    }

    /// The association group; 0 before an interface is bound.
    pub(super) fn group(&self) -> u32 {
        self.group.unwrap_or_default()
    }

    /// Takes the packets for the client.
    pub(super) fn take_outbound(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.outbound)
    }

    /// Processes one packet.
    pub(super) async fn receive(
        &mut self,
        mut packet: Vec<u8>,
    ) -> Result<Option<CallEvent>, AssociationError> {
        let verifier = Verifier::of(&packet).map_err(|_| AssociationError::Malformed)?;
        let is_request = packet.get(2) == Some(&PduType::REQUEST.0);
        if is_request {
            if packet.len() > usize::from(MAX_FRAGMENT) {
                return Err(AssociationError::Malformed);
            }
            if !self.security.open(&mut packet, verifier.as_ref()) {
                return Err(AssociationError::Signature);
            }
        }
        let pdu = Pdu::decode(&packet).map_err(|_| AssociationError::Malformed)?;
        let token = verifier.as_ref().map(|verifier| (verifier, &packet[verifier.value..]));
        match &pdu.body {
            PduBody::Bind(bind) if self.group.is_none() => {
                self.group = Some(self.node.witness.join_group(bind.assoc_group));
                self.bind(&pdu, bind, token).await?;
            }
            PduBody::AlterContext(bind) if self.group.is_some() => {
                self.bind(&pdu, bind, token).await?;
            }
            // There is no response to the last token of a logon with three.
            PduBody::Other(PduType::AUTH3) => {
                let (verifier, token) = token.ok_or(AssociationError::Malformed)?;
                self.security.step(&self.node, verifier.trailer, token).await?;
            }
            PduBody::Other(PduType::CO_CANCEL | PduType::ORPHANED) => {
                return Ok(Some(CallEvent::Cancelled(pdu.call_id)));
            }
            PduBody::Request(request) => return Ok(self.request(pdu.flags, pdu.call_id, request)),
            _ => return Err(AssociationError::Malformed),
        }
        Ok(None)
    }

    /// Responds to bind and alter_context, and the token in them.
    async fn bind(
        &mut self,
        pdu: &Pdu<'_>,
        bind: &Bind,
        token: Option<(&Verifier, &[u8])>,
    ) -> Result<(), AssociationError> {
        let is_first = matches!(pdu.body, PduBody::Bind(_));
        let reply = match token {
            None => None,
            Some((verifier, token)) => {
                match self.security.step(&self.node, verifier.trailer, token).await {
                    Ok(reply) => Some((verifier.trailer, reply)),
                    Err(refused) => {
                        self.refuse(pdu.call_id, is_first);
                        return Err(refused);
                    }
                }
            }
        };
        let address = if is_first { self.port.to_string() } else { String::new() };
        let interfaces = [witness::INTERFACE, epm::INTERFACE];
        let (ack, accepted) = bind.answer(&interfaces, self.group(), &address);
        self.fragment_size = ack.max_xmit_frag;
        for context in accepted {
            self.contexts.retain(|known| known.id != context.id);
            self.contexts.push(context);
        }
        if self.contexts.len() > MAX_CONTEXTS {
            return Err(AssociationError::Malformed);
        }
        // Signatures always cover the headers, and calls may wait side by side.
        let ours = PduFlags::SUPPORT_HEADER_SIGN | PduFlags::CONC_MPX;
        let flags = PduFlags::WHOLE | (pdu.flags & ours);
        let body = match is_first {
            true => PduBody::BindAck(ack),
            false => PduBody::AlterContextResp(ack),
        };
        let mut packet = Pdu { flags, call_id: pdu.call_id, secured: false, body }.encode();
        if let Some((trailer, token)) = reply.filter(|(_, token)| !token.is_empty()) {
            Verifier::append(&mut packet, trailer, token.len());
            packet.extend(token);
        }
        self.outbound.extend(packet);
        Ok(())
    }

    fn refuse(&mut self, call_id: u32, is_first: bool) {
        let body = match is_first {
            true => PduBody::BindNak(BindNak { reason: RejectReason::INVALID_CHECKSUM }),
            false => PduBody::Fault(Fault { context_id: 0, status: FaultStatus::ACCESS_DENIED }),
        };
        self.outbound.extend(Pdu::whole(call_id, body).encode());
    }

    fn request(
        &mut self,
        flags: PduFlags,
        number: u32,
        request: &Request<'_>,
    ) -> Option<CallEvent> {
        let id = CallId { number, context: request.context_id };
        let call = match self.assembler.push(flags, number, request) {
            Ok(call) => call?,
            Err(error) => {
                self.fault(id, error.status());
                return None;
            }
        };
        let Some(context) = self.contexts.iter().find(|context| context.id == call.context_id)
        else {
            self.fault(id, FaultStatus::UNKNOWN_INTERFACE);
            return None;
        };
        let interface = context.interface;
        Some(CallEvent::Call { id, interface, opnum: call.opnum, stub: call.stub })
    }

    /// Sends the results of a call.
    pub(super) fn respond(&mut self, call: CallId, stub: &[u8]) -> Result<(), AssociationError> {
        let overhead = self.security.overhead();
        for mut packet in
            fragment_secured_response(call.number, call.context, stub, self.fragment_size, overhead)
        {
            if !self.security.protect(&mut packet) {
                return Err(AssociationError::Signature);
            }
            self.outbound.extend(packet);
        }
        Ok(())
    }

    /// Reports that a call has failed before its method was run.
    pub(super) fn fault(&mut self, call: CallId, status: FaultStatus) {
        let fault = PduBody::Fault(Fault { context_id: call.context, status });
        self.outbound.extend(Pdu::whole(call.number, fault).encode());
    }
}
