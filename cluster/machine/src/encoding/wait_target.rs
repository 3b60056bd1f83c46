//! Encoding of what a request waits for.

use holdfast_proto::pb::snapshot as pb;

use super::EncodingError;
use super::required;
use super::value::ProtobufCodec;
use crate::state::{Guard, GuardAccess, GuardMode, NameDigest, WaitTarget};

impl ProtobufCodec for WaitTarget {
    type Pb = pb::WaitOn;
    fn to_pb(&self) -> pb::WaitOn {
        use pb::wait_on::{self as message, Kind};
        let list = |guards: &[GuardAccess]| message::Guards {
            guards: guards.iter().map(GuardAccess::to_pb).collect(),
        };
        let kind = match self {
            WaitTarget::File(file) => Kind::File(message::File { file: Some(file.to_pb()) }),
            WaitTarget::Name(name) => Kind::Name(message::Name { name: Some(name.to_pb()) }),
            WaitTarget::Intent(intent) => Kind::Intent(message::Intent { intent: intent.to_pb() }),
            WaitTarget::Guards(guards) => Kind::Guards(list(guards)),
            WaitTarget::Lookup(guards) => Kind::Lookup(list(guards)),
        };
        pb::WaitOn { kind: Some(kind) }
    }
    fn from_pb(pb: pb::WaitOn) -> Result<WaitTarget, EncodingError> {
        use pb::wait_on::{self as message, Kind};
        let list = |inner: message::Guards| {
            inner.guards.into_iter().map(GuardAccess::from_pb).collect::<Result<_, _>>()
        };
        Ok(match pb.kind.ok_or(EncodingError::Missing("what is waited for"))? {
            Kind::File(inner) => WaitTarget::File(required(inner.file, "file")?),
            Kind::Name(inner) => WaitTarget::Name(required(inner.name, "name")?),
            Kind::Intent(inner) => WaitTarget::Intent(ProtobufCodec::from_pb(inner.intent)?),
            Kind::Guards(inner) => WaitTarget::Guards(list(inner)?),
            Kind::Lookup(inner) => WaitTarget::Lookup(list(inner)?),
        })
    }
}

impl ProtobufCodec for GuardAccess {
    type Pb = pb::GuardAccess;
    fn to_pb(&self) -> pb::GuardAccess {
        use pb::guard_access::Guard as Kind;
        let guard = match self.guard {
            Guard::Name(name) => Kind::Name(name.0),
            Guard::File(file) => Kind::File(file.to_pb()),
            Guard::Entries(dir) => Kind::Entries(dir.to_pb()),
            Guard::Tree(dir) => Kind::Tree(dir.to_pb()),
        };
        pb::GuardAccess { guard: Some(guard), exclusive: self.mode == GuardMode::Exclusive }
    }
    fn from_pb(pb: pb::GuardAccess) -> Result<GuardAccess, EncodingError> {
        use pb::guard_access::Guard as Kind;
        let guard = match pb.guard.ok_or(EncodingError::Missing("guard"))? {
            Kind::Name(name) => Guard::Name(NameDigest(name)),
            Kind::File(file) => Guard::File(ProtobufCodec::from_pb(file)?),
            Kind::Entries(dir) => Guard::Entries(ProtobufCodec::from_pb(dir)?),
            Kind::Tree(dir) => Guard::Tree(ProtobufCodec::from_pb(dir)?),
        };
        Ok(if pb.exclusive { guard.exclusive() } else { guard.shared() })
    }
}
