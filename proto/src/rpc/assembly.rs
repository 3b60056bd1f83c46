//! Calls and responses that are longer than one packet (C706 12.6.2).

use super::pdu::{FaultStatus, HEADER, MIN_FRAGMENT, Pdu, PduBody, PduFlags, Request, Response};

/// Length of a response before its stub.
const RESPONSE_HEADER: usize = HEADER + 8;

/// A reassembled call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Call {
    /// Number that links the response to the call.
    pub call_id: u32,
    /// The context.
    pub context_id: u16,
    /// The number of the method.
    pub opnum: u16,
    /// All arguments.
    pub stub: Vec<u8>,
}

/// Reason why fragments do not make a call. The client gets a fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AssemblyError {
    /// The arguments are longer than the server accepts.
    #[error("a call's arguments are too long")]
    TooLong,
    /// The first fragment is missing, or it arrived in the middle of another call.
    #[error("fragments of calls are out of order")]
    OutOfOrder,
}

impl AssemblyError {
    /// Status of the fault that is sent to the client.
    pub const fn status(self) -> FaultStatus {
        match self {
            AssemblyError::TooLong => FaultStatus::OUT_OF_RESOURCES,
            AssemblyError::OutOfOrder => FaultStatus::PROTOCOL_ERROR,
        }
    }
}

/// Reassembles the fragments of calls. Calls on one pipe come one after the other.
#[derive(Clone, Debug)]
pub struct RequestAssembler {
    limit: usize,
    pending: Option<Call>,
}

impl RequestAssembler {
    /// Creates an assembler for calls with at most `limit` bytes of arguments.
    pub fn new(limit: usize) -> RequestAssembler {
        RequestAssembler { limit, pending: None }
    }

    /// Processes one packet, and returns the call that it completes. After an error, no call is pending.
    pub fn push(
        &mut self,
        flags: PduFlags,
        call_id: u32,
        request: &Request<'_>,
    ) -> Result<Option<Call>, AssemblyError> {
        let mut call = match (self.pending.take(), flags.contains(PduFlags::FIRST_FRAG)) {
            (None, true) => Call {
                call_id,
                context_id: request.context_id,
                opnum: request.opnum,
                stub: Vec::new(),
            },
            (Some(call), false) if call.call_id == call_id => call,
            _ => return Err(AssemblyError::OutOfOrder),
        };
        if request.stub.len() > self.limit - call.stub.len() {
            return Err(AssemblyError::TooLong);
        }
        call.stub.extend_from_slice(request.stub);
        if flags.contains(PduFlags::LAST_FRAG) {
            return Ok(Some(call));
        }
        self.pending = Some(call);
        Ok(None)
    }
}

/// Splits a response into packets of at most `max_fragment` bytes, the limit from BindAck.
pub fn fragment_response(
    call_id: u32,
    context_id: u16,
    stub: &[u8],
    max_fragment: u16,
) -> Vec<Vec<u8>> {
    fragment_secured_response(call_id, context_id, stub, max_fragment, 0)
}

/// Splits a response into packets to which `security` bytes can be appended, at most 1 KiB.
pub fn fragment_secured_response(
    call_id: u32,
    context_id: u16,
    stub: &[u8],
    max_fragment: u16,
    security: usize,
) -> Vec<Vec<u8>> {
    let room = usize::from(max_fragment.max(MIN_FRAGMENT)) - RESPONSE_HEADER - security.min(1024);
    // The length of every fragment except the last is a multiple of 8, as the peer's alignment requires.
    let room = room - room % 8;
    let count = stub.len().div_ceil(room).max(1);
    (0..count)
        .map(|index| {
            let rest = &stub[index * room..];
            let mut flags = PduFlags::NONE;
            if index == 0 {
                flags |= PduFlags::FIRST_FRAG;
            }
            if index == count - 1 {
                flags |= PduFlags::LAST_FRAG;
            }
            let body = PduBody::Response(Response {
                alloc_hint: u32::try_from(rest.len()).unwrap_or(u32::MAX),
                context_id,
                cancel_count: 0,
                stub: &rest[..rest.len().min(room)],
            });
            Pdu { flags, call_id, secured: false, body }.encode()
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(stub: &[u8]) -> Request<'_> {
        Request { alloc_hint: 0, context_id: 1, opnum: 2, object: None, stub }
    }

    #[test]
    fn fragments_make_a_call() {
        let mut assembler = RequestAssembler::new(6);
        assert_eq!(assembler.push(PduFlags::FIRST_FRAG, 7, &request(b"ab")), Ok(None));
        assert_eq!(assembler.push(PduFlags::NONE, 7, &request(b"cd")), Ok(None));
        let call = assembler.push(PduFlags::LAST_FRAG, 7, &request(b"ef")).unwrap().unwrap();
        assert_eq!((call.call_id, call.context_id, call.opnum), (7, 1, 2));
        assert_eq!(call.stub, b"abcdef");
        let call = assembler.push(PduFlags::WHOLE, 8, &request(b"")).unwrap().unwrap();
        assert_eq!(call.stub, b"");
    }

    #[test]
    fn mismatched_fragments_are_refused() {
        let mut assembler = RequestAssembler::new(3);
        let out_of_order = Err(AssemblyError::OutOfOrder);
        assert_eq!(assembler.push(PduFlags::LAST_FRAG, 7, &request(b"ab")), out_of_order);
        assert_eq!(assembler.push(PduFlags::FIRST_FRAG, 7, &request(b"ab")), Ok(None));
        assert_eq!(assembler.push(PduFlags::FIRST_FRAG, 7, &request(b"ab")), out_of_order);
        assert_eq!(assembler.push(PduFlags::FIRST_FRAG, 7, &request(b"ab")), Ok(None));
        assert_eq!(assembler.push(PduFlags::LAST_FRAG, 8, &request(b"c")), out_of_order);
        assert_eq!(assembler.push(PduFlags::FIRST_FRAG, 7, &request(b"ab")), Ok(None));
        let too_long = Err(AssemblyError::TooLong);
        assert_eq!(assembler.push(PduFlags::LAST_FRAG, 7, &request(b"cd")), too_long);
    }

    #[test]
    fn answers_are_cut_and_whole_again() {
        let stub: Vec<u8> = (0..10_000u32).map(|i| i as u8).collect();
        for length in [0, 1, 1408, 1409, 4096, 10_000] {
            let mut whole = Vec::new();
            let packets = fragment_response(3, 4, &stub[..length], 0);
            for (index, packet) in packets.iter().enumerate() {
                assert!(packet.len() <= usize::from(MIN_FRAGMENT));
                let pdu = Pdu::decode(packet).unwrap();
                assert_eq!(pdu.flags.contains(PduFlags::FIRST_FRAG), index == 0);
                let last = index == packets.len() - 1;
                assert_eq!(pdu.flags.contains(PduFlags::LAST_FRAG), last);
                let PduBody::Response(response) = pdu.body else { panic!("not a response") };
                assert_eq!(response.alloc_hint as usize, length - whole.len());
                whole.extend_from_slice(response.stub);
            }
            assert_eq!(whole, stub[..length]);
        }
    }
}
