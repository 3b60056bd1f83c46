//! Encoding of the outcomes that a snapshot remembers.

use holdfast_proto::pb::snapshot as pb;

use super::record::{choice, record};
use super::value::ProtobufCodec;
use super::{EncodingError, required};
use crate::outcome::RecycleRequest;
use crate::outcome::{
    BrokenLease, CommandRefusal, Duty, DutyKind, GrantBarrier, LeaseGrant, OpenGrant, Outcome,
};

record!(GrantBarrier => pb::Barrier { file: msg, index: bare, nodes: many });
record!(BrokenLease => pb::BrokenLease { client_guid: bare, key: bare, epoch: bare, notifier: opt });
record!(LeaseGrant => pb::LeaseGrant {
    key: bare, state: bare, epoch: bare, version: bare, parent_key: opt, breaking: bare
});
record!(OpenGrant => pb::OpenGrant {
    open: msg, file: msg, location: msg, directory: bare, share: bare, action: bare, access: bare,
    share_access: bare, create_options: bare, durability: msg, create_guid: opt, lease: opt,
    oplock: bare, channel_sequence: bare, reattached: bare, barrier: msg, search: opt,
    position: bare, mode: bare
});
record!(Duty => pb::Duty { id: bare, share: bare, kind: msg, recycle: opt });
record!(RecycleRequest => pb::RecycleRequest { deleted_by: msg, share: bare, root: bare });
choice!(DutyKind => pb::DutyKind, pb::duty_kind::Kind {
    Delete(pb::duty_kind::Delete) { file: msg, location: msg, directory: bare },
    Rename(pb::duty_kind::Rename) {
        file: msg, from: msg, to: msg, replace: opt, directory: bare, hidden_location: opt,
        link: bare
    },
    CheckEmpty(pb::duty_kind::CheckEmpty) { file: msg, location: msg },
    Restore(pb::duty_kind::Restore) { step: msg },
});

impl ProtobufCodec for (String, String) {
    type Pb = pb::Search;
    fn to_pb(&self) -> pb::Search {
        pb::Search { pattern: self.0.clone(), last_name: self.1.clone() }
    }
    fn from_pb(pb: pb::Search) -> Result<(String, String), EncodingError> {
        Ok((pb.pattern, pb.last_name))
    }
}

/// Declares the number of each refusal. Numbers never change; new ones are added.
macro_rules! refusals {
    ($($name:ident = $number:literal),* $(,)?) => {
        impl ProtobufCodec for CommandRefusal {
            type Pb = u32;
            fn to_pb(&self) -> u32 {
                match self { $(CommandRefusal::$name => $number),* }
            }
            fn from_pb(pb: u32) -> Result<CommandRefusal, EncodingError> {
                match pb {
                    $($number => Ok(CommandRefusal::$name),)*
                    _ => Err(EncodingError::OutOfRange("refusal")),
                }
            }
        }
    };
}
refusals!(
    NodeGone = 1,
    StaleOpen = 2,
    NoSession = 3,
    OtherDialect = 4,
    SharingViolation = 5,
    FileNotAvailable = 6,
    AccessDenied = 7,
    ObjectNameNotFound = 8,
    ObjectNameCollision = 9,
    DuplicateObjectId = 10,
    ContextMismatch = 11,
    InvalidParameter = 12,
    DeletePending = 13,
    CannotDelete = 14,
    PlaceChanged = 15,
    LockNotGranted = 16,
    InvalidLockRange = 17,
    RangeNotLocked = 18,
    Cancelled = 19,
    Unsuccessful = 20,
    RequestNotAccepted = 21,
    InsufficientResources = 22,
    Exists = 23,
    NotFound = 24,
    InUse = 25,
    NodeLives = 26,
    OtherDirectory = 27,
    UnfitVolume = 28,
    OtherFencing = 29,
    Removed = 40,
    InvalidDeviceState = 60,
    InvalidOplockProtocol = 61,
    ForcedClosed = 70,
    OldVersion = 71,
    Delegated = 72,
    ChangedMeanwhile = 80,
);

fn encode_list<T: ProtobufCodec>(items: &[T]) -> Vec<T::Pb> {
    items.iter().map(ProtobufCodec::to_pb).collect()
}

fn decode_list<T: ProtobufCodec>(items: Vec<T::Pb>) -> Result<Vec<T>, EncodingError> {
    items.into_iter().map(T::from_pb).collect()
}

impl ProtobufCodec for Outcome {
    type Pb = pb::Outcome;

    fn to_pb(&self) -> pb::Outcome {
        use pb::outcome::{self as message, Kind};
        let kind = match self {
            Outcome::Done => Kind::Done(message::Done {}),
            Outcome::Refused(refusal) => {
                Kind::Refused(message::Refused { refusal: refusal.to_pb() })
            }
            Outcome::Waiting(wait) => Kind::Waiting(message::Waiting { wait: Some(wait.to_pb()) }),
            Outcome::Joined { incarnation, session_prefix } => Kind::Joined(message::Joined {
                incarnation: incarnation.to_pb(),
                session_prefix: *session_prefix,
            }),
            Outcome::Granted(grant) => {
                Kind::Granted(message::Granted { grant: Some(grant.to_pb()) })
            }
            Outcome::Intent { intent, index, broken } => Kind::Intent(message::Intent {
                intent: intent.to_pb(),
                index: *index,
                broken: encode_list(broken),
            }),
            Outcome::OwnedBy { open, owner, session } => Kind::OwnedBy(message::OwnedBy {
                open: Some(open.to_pb()),
                owner: Some(owner.to_pb()),
                session: session.to_pb(),
            }),
            Outcome::AppInstanceConflict { open, owner, session } => {
                Kind::LeftBehind(message::OwnedBy {
                    open: Some(open.to_pb()),
                    owner: Some(owner.to_pb()),
                    session: session.to_pb(),
                })
            }
            Outcome::Locked { barrier, replayed, broken } => Kind::Locked(message::Locked {
                barrier: Some(barrier.to_pb()),
                replayed: *replayed,
                broken: encode_list(broken),
            }),
            Outcome::LeasesBroken { index, leases } => {
                Kind::Broken(message::Broken { index: *index, leases: encode_list(leases) })
            }
            Outcome::Closed { duty } => {
                Kind::Closed(message::Closed { duty: duty.as_ref().map(ProtobufCodec::to_pb) })
            }
            Outcome::OpensEnded { detached, duties } => Kind::Ended(message::Ended {
                detached: encode_list(detached),
                duties: encode_list(duties),
            }),
            Outcome::DeletePendingSet { barrier, changed } => {
                Kind::DeletePendingSet(message::DeletePendingSet {
                    barrier: Some(barrier.to_pb()),
                    changed: *changed,
                })
            }
            Outcome::DutyStarted { duty } => {
                Kind::Begun(message::Begun { duty: Some(duty.to_pb()) })
            }
        };
        pb::Outcome { kind: Some(kind) }
    }

    fn from_pb(pb: pb::Outcome) -> Result<Outcome, EncodingError> {
        use pb::outcome::Kind;
        Ok(match pb.kind.ok_or(EncodingError::Missing("outcome"))? {
            Kind::Done(_) => Outcome::Done,
            Kind::Refused(inner) => Outcome::Refused(ProtobufCodec::from_pb(inner.refusal)?),
            Kind::Waiting(inner) => Outcome::Waiting(required(inner.wait, "wait")?),
            Kind::Joined(inner) => Outcome::Joined {
                incarnation: ProtobufCodec::from_pb(inner.incarnation)?,
                session_prefix: inner.session_prefix,
            },
            Kind::Granted(inner) => Outcome::Granted(Box::new(required(inner.grant, "grant")?)),
            Kind::Intent(inner) => Outcome::Intent {
                intent: ProtobufCodec::from_pb(inner.intent)?,
                index: inner.index,
                broken: decode_list(inner.broken)?,
            },
            Kind::OwnedBy(inner) => Outcome::OwnedBy {
                open: required(inner.open, "open")?,
                owner: required(inner.owner, "owner")?,
                session: ProtobufCodec::from_pb(inner.session)?,
            },
            Kind::LeftBehind(inner) => Outcome::AppInstanceConflict {
                open: required(inner.open, "open")?,
                owner: required(inner.owner, "owner")?,
                session: ProtobufCodec::from_pb(inner.session)?,
            },
            Kind::Locked(inner) => Outcome::Locked {
                barrier: required(inner.barrier, "barrier")?,
                replayed: inner.replayed,
                broken: decode_list(inner.broken)?,
            },
            Kind::Broken(inner) => {
                Outcome::LeasesBroken { index: inner.index, leases: decode_list(inner.leases)? }
            }
            Kind::Closed(inner) => {
                Outcome::Closed { duty: inner.duty.map(ProtobufCodec::from_pb).transpose()? }
            }
            Kind::Ended(inner) => Outcome::OpensEnded {
                detached: decode_list(inner.detached)?,
                duties: decode_list(inner.duties)?,
            },
            Kind::DeletePendingSet(inner) => {
                let barrier = required(inner.barrier, "barrier")?;
                Outcome::DeletePendingSet { barrier, changed: inner.changed }
            }
            Kind::Begun(inner) => Outcome::DutyStarted { duty: required(inner.duty, "duty")? },
        })
    }
}
