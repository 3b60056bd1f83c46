//! Packets of DCE/RPC that a server sends, and those of a client with more to them.

use holdfast_proto::rpc::pdu::{
    Bind, BindNak, Fault, FaultStatus, PresentationContext, RejectReason, Request, Response,
};
use holdfast_proto::rpc::srvsvc::{self, ShareEnumResponse, ShareInfo, ShareType};
use holdfast_proto::rpc::{NetStatus, Pdu, PduBody, SyntaxId, epm, witness};

use super::{Sample, guid};

fn sample(case: &'static str, about: &'static str, body: PduBody<'_>) -> Sample {
    let pdu = Pdu::whole(3, body);
    Sample {
        message: "rpc_packet",
        case,
        about,
        bytes: pdu.encode().into(),
        decoded: format!("{pdu:#?}"),
    }
}

pub fn samples() -> Vec<Sample> {
    let foreign = SyntaxId { uuid: guid(1), major: 1, minor: 0 };
    let context = |id, transfer_syntax| PresentationContext {
        id,
        interface: srvsvc::INTERFACE,
        transfer_syntaxes: vec![transfer_syntax],
    };
    let bind = Bind {
        max_xmit_frag: 4280,
        max_recv_frag: 4280,
        assoc_group: 0,
        contexts: vec![context(0, SyntaxId::NDR32), context(1, foreign)],
    };
    let ack = bind.answer(&[srvsvc::INTERFACE], 0x53F0, "\\PIPE\\srvsvc").0;
    let share = |name: &str, share_type, remark: &str| ShareInfo {
        name: name.to_owned(),
        share_type,
        remark: remark.to_owned(),
        ..ShareInfo::default()
    };
    let stub = ShareEnumResponse {
        level: 1,
        entries: vec![
            share("demo", ShareType::DISKTREE, "files"),
            share("IPC$", ShareType::IPC | ShareType::SPECIAL, ""),
        ],
        total_entries: 2,
        resume_handle: Some(0),
        status: NetStatus::SUCCESS,
    }
    .encode();
    let response =
        Response { alloc_hint: stub.len() as u32, context_id: 0, cancel_count: 0, stub: &stub };
    let unknown = Request { alloc_hint: 0, context_id: 0, opnum: 77, object: None, stub: &[1] };
    let fault = Fault { context_id: 0, status: FaultStatus::OP_RANGE_ERROR };
    let nak = BindNak { reason: RejectReason::AUTHENTICATION_TYPE_NOT_RECOGNIZED };
    let mut samples = vec![
        sample("bind", "two contexts, one of an encoding that is not spoken", PduBody::Bind(bind)),
        sample("bind_ack", "the answer to them", PduBody::BindAck(ack)),
        sample("bind_nak", "security at this level is refused", PduBody::BindNak(nak)),
        sample("share_enum_response", "two shares", PduBody::Response(response)),
        sample("unknown_method", "a method that is not known", PduBody::Request(unknown)),
        sample("fault", "the answer to it", PduBody::Fault(fault)),
    ];
    // Of a request the golden tells the arguments too.
    samples[4].decoded += &format!("\n{:#?}", srvsvc::Request::decode(77, &[1]).unwrap());
    samples.extend([register_ex(), ept_map()]);
    samples
}

/// The number of a method over TCP, and its arguments.
fn call(
    case: &'static str,
    about: &'static str,
    opnum: u8,
    stub: &[u8],
    decoded: String,
) -> Sample {
    let bytes = [&[opnum], stub].concat().into();
    Sample { message: "witness_call", case, about, bytes, decoded }
}

fn register_ex() -> Sample {
    let mut stub = witness::VERSION_2.to_le_bytes().to_vec();
    for text in ["files", "demo", "192.0.2.1", "client"] {
        let units: Vec<u8> = text.encode_utf16().chain([0]).flat_map(u16::to_le_bytes).collect();
        let count = units.len() as u32 / 2;
        let head = [0x20000, count, 0, count];
        stub.extend(head.into_iter().flat_map(u32::to_le_bytes));
        stub.extend(units);
        stub.resize(stub.len().next_multiple_of(4), 0);
    }
    stub.extend([1, 120].into_iter().flat_map(u32::to_le_bytes));
    let decoded = format!("{:#?}", witness::Request::decode(4, &stub).unwrap());
    call("register_ex", "a client registers for a share", 4, &stub, decoded)
}

fn ept_map() -> Sample {
    let found = (witness::INTERFACE, "192.0.2.1".parse().unwrap(), 14452);
    let any = epm::MapRequest { interface: None, over_tcp: true, max_towers: 4, referents: [0; 2] };
    let response = epm::MapResponse { found: Some(found) }.encode(&any);
    // The tower of the response, with its pointer and sizes, is also that of a request.
    let stub = [&[0; 4], &response[36..124], &[0; 20], &[4, 0, 0, 0]].concat();
    let decoded = format!("{:#?}", epm::MapRequest::decode(&stub).unwrap());
    call("ept_map", "a client looks for the port of the witness service", 3, &stub, decoded)
}
