//! Encoding of scalar values, and of messages that many others contain.

use holdfast_proto::pb::log as pb;
use holdfast_proto::types::{
    AccessMask, CompletionFilter, CreateAction, CreateDisposition, CreateOptions, FileAttributes,
    FileKey, FileTime, FoldedName, Guid, Incarnation, LeaseState, NodeId, OpenId, Privileges,
    SessionId, ShareAccess, ShareId, VolumeId,
};
use imbl::OrdMap;

use super::EncodingError;
use crate::command::{
    DirectoryLeases, DirectoryVersion, DutyId, IntentId, KerberosKeys, Keytab, LeaseInstance,
    LeaseName, MachinePassword, NtlmRule, SessionEndReason, VolumeTroubleKind,
};
use crate::log_time::LogTime;
use crate::state::WaitNumber;

/// A type with a protobuf encoding.
pub trait ProtobufCodec: Sized {
    type Pb;
    fn to_pb(&self) -> Self::Pb;
    fn from_pb(pb: Self::Pb) -> Result<Self, EncodingError>;
}

/// Makes a map from the list of its pairs.
pub(super) fn decode_map<K: Ord + Clone, V: Clone, P>(
    list: Vec<P>,
) -> Result<OrdMap<K, V>, EncodingError>
where
    (K, V): ProtobufCodec<Pb = P>,
{
    let mut map = OrdMap::new();
    for pair in list {
        let (key, value) = <(K, V)>::from_pb(pair)?;
        map.insert(key, value);
    }
    Ok(map)
}

macro_rules! same {
    ($($type:ty),*) => {
        $(impl ProtobufCodec for $type {
            type Pb = $type;
            fn to_pb(&self) -> $type { self.clone() }
            fn from_pb(pb: $type) -> Result<$type, EncodingError> { Ok(pb) }
        })*
    };
}
same!(u64, u32, i32, bool, String);

macro_rules! narrow {
    ($($type:ty),*) => {
        $(impl ProtobufCodec for $type {
            type Pb = u32;
            fn to_pb(&self) -> u32 { u32::from(*self) }
            fn from_pb(pb: u32) -> Result<$type, EncodingError> {
                <$type>::try_from(pb).map_err(|_| EncodingError::OutOfRange(stringify!($type)))
            }
        })*
    };
}
narrow!(u8, u16);

macro_rules! wraps {
    ($($type:ident: $inner:ty),*) => {
        $(impl ProtobufCodec for $type {
            type Pb = $inner;
            fn to_pb(&self) -> $inner { self.0 }
            fn from_pb(pb: $inner) -> Result<$type, EncodingError> { Ok($type(pb)) }
        })*
    };
}
wraps!(
    NodeId: u64, Incarnation: u64, OpenId: u64, ShareId: u64, VolumeId: u64, SessionId: u64,
    IntentId: u64, DutyId: u64, LogTime: u64, FileTime: u64, Privileges: u32, WaitNumber: u64,
    AccessMask: u32, ShareAccess: u32, CreateDisposition: u32, CreateOptions: u32,
    FileAttributes: u32, LeaseState: u32, CompletionFilter: u32,
    LeaseInstance: u32, DirectoryVersion: u32
);

impl ProtobufCodec for [u8; 16] {
    type Pb = Vec<u8>;
    fn to_pb(&self) -> Vec<u8> {
        self.to_vec()
    }
    fn from_pb(pb: Vec<u8>) -> Result<[u8; 16], EncodingError> {
        pb.try_into().map_err(|_| EncodingError::OutOfRange("sixteen bytes"))
    }
}

impl ProtobufCodec for Guid {
    type Pb = Vec<u8>;
    fn to_pb(&self) -> Vec<u8> {
        self.0.to_vec()
    }
    fn from_pb(pb: Vec<u8>) -> Result<Guid, EncodingError> {
        <[u8; 16]>::from_pb(pb).map(Guid)
    }
}

impl ProtobufCodec for LeaseName {
    type Pb = Vec<u8>;
    fn to_pb(&self) -> Vec<u8> {
        self.to_bytes()
    }
    fn from_pb(pb: Vec<u8>) -> Result<LeaseName, EncodingError> {
        LeaseName::from_bytes(&pb).ok_or(EncodingError::OutOfRange("the name of a lease"))
    }
}

macro_rules! bytes {
    ($($type:ident),*) => {
        $(impl ProtobufCodec for $type {
            type Pb = Vec<u8>;
            fn to_pb(&self) -> Vec<u8> { self.0.clone() }
            fn from_pb(pb: Vec<u8>) -> Result<$type, EncodingError> { Ok($type(pb)) }
        })*
    };
}
bytes!(Keytab, KerberosKeys, MachinePassword);

impl ProtobufCodec for ipnet::IpNet {
    type Pb = String;
    fn to_pb(&self) -> String {
        self.to_string()
    }
    fn from_pb(pb: String) -> Result<Self, EncodingError> {
        pb.parse().map_err(|_| EncodingError::OutOfRange("a network"))
    }
}

impl ProtobufCodec for DirectoryLeases {
    type Pb = u32;
    fn to_pb(&self) -> u32 {
        *self as u32
    }
    fn from_pb(pb: u32) -> Result<DirectoryLeases, EncodingError> {
        DirectoryLeases::from_number(pb).ok_or(EncodingError::OutOfRange("directory leases"))
    }
}

impl ProtobufCodec for NtlmRule {
    type Pb = u32;
    fn to_pb(&self) -> u32 {
        match self {
            NtlmRule::ClusterUsers => 0,
            NtlmRule::AllUsers => 1,
            NtlmRule::Nobody => 2,
        }
    }
    fn from_pb(pb: u32) -> Result<NtlmRule, EncodingError> {
        [NtlmRule::ClusterUsers, NtlmRule::AllUsers, NtlmRule::Nobody]
            .into_iter()
            .find(|rule| rule.to_pb() == pb)
            .ok_or(EncodingError::OutOfRange("who may use NTLM"))
    }
}

impl ProtobufCodec for VolumeTroubleKind {
    type Pb = u32;
    fn to_pb(&self) -> u32 {
        match self {
            VolumeTroubleKind::Stalled => 0,
            VolumeTroubleKind::Missing => 1,
            VolumeTroubleKind::Withheld => 2,
        }
    }
    fn from_pb(pb: u32) -> Result<VolumeTroubleKind, EncodingError> {
        [VolumeTroubleKind::Stalled, VolumeTroubleKind::Missing, VolumeTroubleKind::Withheld]
            .into_iter()
            .find(|kind| kind.to_pb() == pb)
            .ok_or(EncodingError::OutOfRange("the trouble of a volume"))
    }
}

impl ProtobufCodec for FoldedName {
    type Pb = String;
    fn to_pb(&self) -> String {
        self.as_str().to_owned()
    }
    fn from_pb(pb: String) -> Result<FoldedName, EncodingError> {
        Ok(FoldedName::from_folded(pb))
    }
}

impl ProtobufCodec for FileKey {
    type Pb = pb::FileKey;
    fn to_pb(&self) -> pb::FileKey {
        pb::FileKey {
            volume: self.volume.0,
            file_high: (self.file >> 64) as u64,
            file_low: self.file as u64,
        }
    }
    fn from_pb(pb: pb::FileKey) -> Result<FileKey, EncodingError> {
        let file = (u128::from(pb.file_high) << 64) + u128::from(pb.file_low);
        Ok(FileKey { volume: VolumeId(pb.volume), file })
    }
}

impl ProtobufCodec for CreateAction {
    type Pb = u32;
    fn to_pb(&self) -> u32 {
        *self as u32
    }
    fn from_pb(pb: u32) -> Result<CreateAction, EncodingError> {
        [
            CreateAction::Superseded,
            CreateAction::Opened,
            CreateAction::Created,
            CreateAction::Overwritten,
        ]
        .into_iter()
        .find(|action| *action as u32 == pb)
        .ok_or(EncodingError::OutOfRange("create action"))
    }
}

impl ProtobufCodec for SessionEndReason {
    type Pb = u32;
    fn to_pb(&self) -> u32 {
        match self {
            SessionEndReason::ConnectionLost => 0,
            SessionEndReason::LogOff => 1,
            SessionEndReason::Closed => 2,
        }
    }
    fn from_pb(pb: u32) -> Result<SessionEndReason, EncodingError> {
        [SessionEndReason::ConnectionLost, SessionEndReason::LogOff, SessionEndReason::Closed]
            .into_iter()
            .find(|reason| reason.to_pb() == pb)
            .ok_or(EncodingError::OutOfRange("the way a session ends"))
    }
}
