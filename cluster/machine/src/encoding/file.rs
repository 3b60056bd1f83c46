//! Encoding of a file's state in snapshots. Its waiting requests follow from the table of waits.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_proto::pb::snapshot as pb;
use holdfast_proto::types::{FileKey, ShareId, Sid};
use prost::Message;

use super::EncodingError;
use super::record::{choice, record};
use super::value::ProtobufCodec;
use crate::command::{FileLocation, RecordedFile};
use crate::effect::BreakNotification;
use crate::state::{
    BreakTimer, ByteLock, CloseCause, DeletePendingName, FileState, Lease, LeaseId, Open,
    OpenBinding, PendingBreak,
};

choice!(OpenBinding => pb::Binding, pb::binding::Kind {
    Bound(pb::binding::Bound) { incarnation: msg, session: bare },
    Disconnected(pb::binding::Disconnected) { deadline: bare },
    Closing(pb::binding::Closing) { session: opt, cause: bare },
});

impl ProtobufCodec for CloseCause {
    type Pb = u32;
    fn to_pb(&self) -> u32 {
        match self {
            CloseCause::Server => 0,
            CloseCause::Client { unchanged: false } => 1,
            CloseCause::Client { unchanged: true } => 2,
        }
    }
    fn from_pb(pb: u32) -> Result<CloseCause, EncodingError> {
        match pb {
            0 => Ok(CloseCause::Server),
            1 | 2 => Ok(CloseCause::Client { unchanged: pb == 2 }),
            _ => Err(EncodingError::OutOfRange("the cause of a close")),
        }
    }
}

record!(Open => pb::Open {
    id: bare, generation: bare, binding: msg, client_guid: bare, owner: msg, share: bare,
    location: msg, desired_access_raw: bare, access: bare, share_access: bare, disposition: bare,
    create_options_raw: bare, create_options: bare, file_attributes: bare, durability: msg,
    create_guid: opt, lease_key: opt, oplock: bare, channel_sequence: bare, action: bare,
    lock_sequences: map, search: lazy, barrier_passed: bare, former_path: lazy,
    used: bare, app_instance: lazy, position: bare, mode: bare, watches_tree: bare,
    is_apple_client: bare
});
record!(BreakNotification => pb::BreakNotification {
    client_guid: bare, key: bare, current: bare, new: bare, epoch: bare, ack_required: bare
});
record!(BreakTimer => pb::BreakTimer { sent_by: msg, deadline: bare });
record!(PendingBreak => pb::PendingBreak { notification: msg, timer: opt, next_target: opt, was_exclusive: bare });
record!(LeaseId => pb::LeaseId { client_guid: bare, key: bare });
record!(DeletePendingName => pb::DeletePendingName { name: msg, irrevocable: bare, recycle: opt });
record!(ByteLock => pb::ByteLock { open: bare, range: msg });

impl ProtobufCodec for Arc<Sid> {
    type Pb = <Sid as ProtobufCodec>::Pb;
    fn to_pb(&self) -> Self::Pb {
        self.as_ref().to_pb()
    }
    fn from_pb(pb: Self::Pb) -> Result<Arc<Sid>, EncodingError> {
        Sid::from_pb(pb).map(Arc::new)
    }
}

/// One valid entry of LockSequenceArray: index and number.
impl ProtobufCodec for (u8, u8) {
    type Pb = holdfast_proto::pb::log::LockSequence;
    fn to_pb(&self) -> Self::Pb {
        holdfast_proto::pb::log::LockSequence { index: self.0.to_pb(), number: self.1.to_pb() }
    }
    fn from_pb(pb: Self::Pb) -> Result<(u8, u8), EncodingError> {
        Ok((ProtobufCodec::from_pb(pb.index)?, ProtobufCodec::from_pb(pb.number)?))
    }
}

/// A lease with its name.
impl ProtobufCodec for (LeaseId, Lease) {
    type Pb = pb::Lease;
    fn to_pb(&self) -> pb::Lease {
        let (id, lease) = self;
        pb::Lease {
            id: Some(id.to_pb()),
            instance: lease.instance.to_pb(),
            state: lease.state.to_pb(),
            epoch: lease.epoch.to_pb(),
            version: lease.version.to_pb(),
            parent_key: lease.parent_key.as_ref().map(ProtobufCodec::to_pb),
            file_delete_on_close: lease.file_delete_on_close,
            breaking: lease.breaking.as_ref().map(ProtobufCodec::to_pb),
            unsent_notification: lease.unsent_notification.as_ref().map(ProtobufCodec::to_pb),
        }
    }
    fn from_pb(pb: pb::Lease) -> Result<(LeaseId, Lease), EncodingError> {
        let id = ProtobufCodec::from_pb(pb.id.ok_or(EncodingError::Missing("lease id"))?)?;
        let lease = Lease {
            instance: ProtobufCodec::from_pb(pb.instance)?,
            state: ProtobufCodec::from_pb(pb.state)?,
            epoch: ProtobufCodec::from_pb(pb.epoch)?,
            version: ProtobufCodec::from_pb(pb.version)?,
            parent_key: pb.parent_key.map(ProtobufCodec::from_pb).transpose()?,
            file_delete_on_close: pb.file_delete_on_close,
            breaking: pb.breaking.map(ProtobufCodec::from_pb).transpose()?.into(),
            unsent_notification: pb
                .unsent_notification
                .map(ProtobufCodec::from_pb)
                .transpose()?
                .into(),
        };
        Ok((id, lease))
    }
}

impl ProtobufCodec for (ShareId, FileLocation) {
    type Pb = pb::QueuedDeletion;
    fn to_pb(&self) -> pb::QueuedDeletion {
        pb::QueuedDeletion { share: self.0.to_pb(), location: Some(self.1.to_pb()) }
    }
    fn from_pb(pb: pb::QueuedDeletion) -> Result<(ShareId, FileLocation), EncodingError> {
        let location =
            ProtobufCodec::from_pb(pb.location.ok_or(EncodingError::Missing("location"))?)?;
        Ok((ProtobufCodec::from_pb(pb.share)?, location))
    }
}

impl ProtobufCodec for RecordedFile {
    /// The log's messages cannot contain those of snapshots, which are made of them.
    type Pb = Vec<u8>;
    fn to_pb(&self) -> Vec<u8> {
        file_to_pb(self.file, &self.state).encode_to_vec()
    }
    fn from_pb(pb: Vec<u8>) -> Result<RecordedFile, EncodingError> {
        let file = pb::File::decode(pb.as_slice());
        let file = file.map_err(|error| EncodingError::Malformed(error.to_string()))?;
        let (file, state) = file_from_pb(file, &mut OpenInterner::default())?;
        Ok(RecordedFile { file, state: Arc::new(state) })
    }
}

pub(super) fn file_to_pb(key: FileKey, file: &FileState) -> pb::File {
    pb::File {
        key: Some(key.to_pb()),
        directory: file.directory,
        directory_version: file.directory_version.to_pb(),
        opens: file.opens().map(ProtobufCodec::to_pb).collect(),
        leases: file.leases().map(|(id, lease)| (id, lease.clone()).to_pb()).collect(),
        locks: file.locks.iter().map(ProtobufCodec::to_pb).collect(),
        delete_pending: file.delete_pending,
        overwriting: file.overwriting.as_ref().map(ProtobufCodec::to_pb),
        duty: file.duty.as_ref().map(ProtobufCodec::to_pb),
        queued_deletions: file.queued_deletions.iter().map(ProtobufCodec::to_pb).collect(),
        exempt_lease: file.exempt_lease.as_ref().map(ProtobufCodec::to_pb),
        delete_pending_names: file.delete_pending_names.iter().map(ProtobufCodec::to_pb).collect(),
    }
}

/// Lets the opens of a snapshot share the allocations of equal values.
#[derive(Default)]
pub(super) struct OpenInterner {
    owners: BTreeSet<Arc<Sid>>,
    ancestors: BTreeSet<Arc<[FileKey]>>,
}

fn intern<T: Ord + ?Sized>(known: &mut BTreeSet<Arc<T>>, value: &mut Arc<T>) {
    if let Some(equal) = known.get(&**value) {
        *value = Arc::clone(equal);
    } else {
        known.insert(Arc::clone(value));
    }
}

pub(super) fn file_from_pb(
    pb: pb::File,
    interner: &mut OpenInterner,
) -> Result<(FileKey, FileState), EncodingError> {
    let key = ProtobufCodec::from_pb(pb.key.ok_or(EncodingError::Missing("file key"))?)?;
    let mut file = FileState {
        directory: pb.directory,
        directory_version: ProtobufCodec::from_pb(pb.directory_version)?,
        delete_pending: pb.delete_pending,
        overwriting: pb.overwriting.map(ProtobufCodec::from_pb).transpose()?.into(),
        duty: pb.duty.map(ProtobufCodec::from_pb).transpose()?,
        queued_deletions: pb
            .queued_deletions
            .into_iter()
            .map(ProtobufCodec::from_pb)
            .collect::<Result<_, _>>()?,
        delete_pending_names: pb
            .delete_pending_names
            .into_iter()
            .map(ProtobufCodec::from_pb)
            .collect::<Result<_, _>>()?,
        exempt_lease: pb.exempt_lease.map(ProtobufCodec::from_pb).transpose()?.into(),
        ..FileState::default()
    };
    for open in pb.opens {
        let mut open = Open::from_pb(open)?;
        intern(&mut interner.owners, &mut open.owner);
        intern(&mut interner.ancestors, &mut open.location.ancestors);
        file.opens.insert(open);
    }
    for lease in pb.leases {
        let (id, lease) = ProtobufCodec::from_pb(lease)?;
        file.insert_lease(id, lease);
    }
    for lock in pb.locks {
        file.locks.push(ProtobufCodec::from_pb(lock)?);
    }
    Ok((key, file))
}
