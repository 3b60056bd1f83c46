//! Encoding of floating addresses, and of client connections through them.

use core::net::IpAddr;

use holdfast_proto::pb::{log, snapshot as pb};

use super::EncodingError;
use super::record::record;
use super::value::ProtobufCodec;
use crate::command::ClientPath;
use crate::state::{AddressDestination, FloatingAddress};

record!(ClientPath => log::ClientPath {
    address: bare, port: bare, client: bare, client_port: bare
});

impl ProtobufCodec for IpAddr {
    type Pb = Vec<u8>;
    fn to_pb(&self) -> Vec<u8> {
        match self {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        }
    }
    fn from_pb(pb: Vec<u8>) -> Result<IpAddr, EncodingError> {
        let four = <[u8; 4]>::try_from(&pb[..]).map(IpAddr::from);
        let sixteen = || <[u8; 16]>::try_from(&pb[..]).map(IpAddr::from);
        four.or_else(|_| sixteen()).map_err(|_| EncodingError::OutOfRange("an address"))
    }
}

impl ProtobufCodec for AddressDestination {
    type Pb = pb::Destination;
    fn to_pb(&self) -> pb::Destination {
        use pb::destination::{self as message, Kind};
        let kind = match self {
            AddressDestination::Anywhere => Kind::Anywhere(message::Anywhere {}),
            AddressDestination::Node(node) => Kind::Node(message::Node { node: node.to_pb() }),
            AddressDestination::Nowhere => Kind::Nowhere(message::Nowhere {}),
        };
        pb::Destination { kind: Some(kind) }
    }
    fn from_pb(pb: pb::Destination) -> Result<AddressDestination, EncodingError> {
        use pb::destination::Kind;
        Ok(match pb.kind.ok_or(EncodingError::Missing("where an address is to go"))? {
            Kind::Anywhere(_) => AddressDestination::Anywhere,
            Kind::Node(inner) => AddressDestination::Node(ProtobufCodec::from_pb(inner.node)?),
            Kind::Nowhere(_) => AddressDestination::Nowhere,
        })
    }
}

impl ProtobufCodec for (IpAddr, FloatingAddress) {
    type Pb = pb::Address;
    fn to_pb(&self) -> pb::Address {
        let (address, record) = self;
        pb::Address {
            address: address.to_pb(),
            holder: record.holder.as_ref().map(ProtobufCodec::to_pb),
            moving_to: record.moving_to.as_ref().map(ProtobufCodec::to_pb),
            holder_suspected_at: record.holder_suspected_at.as_ref().map(ProtobufCodec::to_pb),
            assignable_at: record.assignable_at.as_ref().map(ProtobufCodec::to_pb),
            stale_connections: record.stale_connections.iter().map(ProtobufCodec::to_pb).collect(),
            volume: record.volume.as_ref().map(ProtobufCodec::to_pb),
        }
    }
    fn from_pb(pb: pb::Address) -> Result<(IpAddr, FloatingAddress), EncodingError> {
        let record = FloatingAddress {
            volume: pb.volume.map(ProtobufCodec::from_pb).transpose()?,
            holder: pb.holder.map(ProtobufCodec::from_pb).transpose()?,
            moving_to: pb.moving_to.map(ProtobufCodec::from_pb).transpose()?,
            holder_suspected_at: pb.holder_suspected_at.map(ProtobufCodec::from_pb).transpose()?,
            assignable_at: pb.assignable_at.map(ProtobufCodec::from_pb).transpose()?,
            stale_connections: pb
                .stale_connections
                .into_iter()
                .map(ProtobufCodec::from_pb)
                .collect::<Result<_, _>>()?,
        };
        Ok((ProtobufCodec::from_pb(pb.address)?, record))
    }
}
