//! Packets of DCE/RPC and the arguments in them.

use crate::rpc::pdu::{PduFlags, Verifier};
use crate::rpc::{
    Pdu, PduBody, RequestAssembler, dssetup, epm, fsrvp, lsarpc, samr, srvsvc, witness, wkssvc,
};

/// Removes what encoding does not preserve: the trailer, and a flag that follows from the content.
fn canonical(mut pdu: Pdu<'_>) -> Pdu<'_> {
    pdu.secured = false;
    pdu.flags = pdu.flags.without(PduFlags::OBJECT_UUID);
    pdu
}

/// Decodes a stream of packets, as a pipe transports them.
pub(super) fn packets(mut bytes: &[u8]) {
    let mut assembler = RequestAssembler::new(4096);
    while let Some(length) = Pdu::length(bytes) {
        let Some((packet, rest)) = bytes.split_at_checked(length) else { break };
        bytes = rest;
        if let Ok(Some(verifier)) = Verifier::of(packet) {
            assert!(verifier.stub.end < verifier.value && verifier.value < packet.len());
        }
        let Ok(pdu) = Pdu::decode(packet) else { break };
        if let PduBody::Request(request) = &pdu.body {
            let call = assembler.push(pdu.flags, pdu.call_id, request);
            if let Ok(Some(call)) = call {
                assert!(call.stub.len() <= 4096);
            }
            let _ = dssetup::decode_level(request.stub);
            let _ = samr::Request::decode(request.opnum, request.stub);
            let _ = fsrvp::Request::decode(request.opnum, request.stub);
            let _ = lsarpc::Request::decode(request.opnum, request.stub);
            let _ = srvsvc::Request::decode(request.opnum, request.stub);
            let _ = wkssvc::Request::decode(request.opnum, request.stub);
            over_tcp(request.opnum, request.stub);
        }
        if let PduBody::Bind(bind) | PduBody::AlterContext(bind) = &pdu.body {
            let (ack, accepted) = bind.answer(&[srvsvc::INTERFACE, wkssvc::INTERFACE], 1, "x");
            assert_eq!(ack.results.len(), bind.contexts.len());
            assert!(accepted.len() <= bind.contexts.len());
        }
        let again = pdu.encode();
        assert_eq!(Pdu::decode(&again).map(canonical), Ok(canonical(pdu)));
    }
}

/// Decodes the arguments of the interfaces that are served over TCP. The first byte is the method.
pub(super) fn calls(bytes: &[u8]) {
    if let Some((opnum, stub)) = bytes.split_first() {
        over_tcp(u16::from(*opnum), stub);
    }
}

fn over_tcp(opnum: u16, stub: &[u8]) {
    let _ = epm::MapRequest::decode(stub);
    if let Ok(witness::Request::Register(request) | witness::Request::RegisterEx(request)) =
        witness::Request::decode(opnum, stub)
    {
        // Text is never longer than what the client sent.
        let names = [request.net_name, request.ip_address, request.client_name];
        assert!(names.iter().flatten().all(|name| name.len() <= 2 * stub.len()));
    }
}
