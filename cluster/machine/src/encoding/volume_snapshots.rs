//! Encoding of the snapshots of volumes, and of shadow copy sets.

use std::sync::Arc;

use holdfast_proto::pb::{log, snapshot};

use super::EncodingError;
use super::record::{choice, record};
use super::value::ProtobufCodec;
use crate::command::{
    ShadowCopyStep, SnapshotId, SnapshotOmission, SnapshotOmissions, SnapshotOrigin,
    SnapshotSchedule, SnapshotStep,
};
use crate::state::{
    SequenceTimer, ShadowCopy, ShadowCopySet, ShadowCopyStatus, ShadowShare, SnapshotCatalog,
    SnapshotRecord, SnapshotStatus, SnapshotWorker,
};

record!(SnapshotId => log::SnapshotId { volume: bare, time: bare });
record!(SnapshotSchedule => log::SnapshotSchedule { volume: bare, interval_seconds: bare, keep: bare });
choice!(SnapshotOrigin => log::SnapshotOrigin, log::snapshot_origin::Kind {
    Manual(log::snapshot_origin::Manual) {},
    Schedule(log::snapshot_origin::Schedule) { interval_seconds: bare },
    ShadowCopy(log::snapshot_origin::ShadowCopy) { set: bare },
});
choice!(SnapshotStep => log::SnapshotStep, log::snapshot_step::Kind {
    BeginCreation(log::snapshot_step::BeginCreation) { origin: msg, root: bare },
    BeginDeletion(log::snapshot_step::BeginDeletion) {},
    BeginCleanup(log::snapshot_step::BeginCleanup) {},
    MarkReady(log::snapshot_step::MarkReady) {},
    MarkObsolete(log::snapshot_step::MarkObsolete) {},
    Forget(log::snapshot_step::Forget) {},
    RecordOmissions(log::snapshot_step::RecordOmissions) { omissions: msg },
    Annotate(log::snapshot_step::Annotate) { note: opt, kept: opt },
});
record!(SnapshotOmissions => log::SnapshotOmissions { first: many, count: bare });
record!(SnapshotOmission => log::SnapshotOmission { path: bare, reason: bare });
choice!(ShadowCopyStep => log::ShadowCopyStep, log::shadow_copy_step::Kind {
    SetContext(log::shadow_copy_step::SetContext) { client: bare, client_guid: opt, writable: bare },
    Start(log::shadow_copy_step::Start) { client: bare, client_guid: opt },
    Add(log::shadow_copy_step::Add) { copy: bare, share: bare, unc_name: bare, created: bare },
    Prepare(log::shadow_copy_step::Prepare) {},
    Commit(log::shadow_copy_step::Commit) { snapshots: many },
    Expose(log::shadow_copy_step::Expose) {},
    ExtendTimer(log::shadow_copy_step::ExtendTimer) {},
    CompleteRecovery(log::shadow_copy_step::CompleteRecovery) {},
    DeleteCopy(log::shadow_copy_step::DeleteCopy) { copy: bare },
    Abort(log::shadow_copy_step::Abort) {},
    Expire(log::shadow_copy_step::Expire) { timer_index: bare },
});

record!(SnapshotCatalog => snapshot::SnapshotCatalog { schedules: many, records: many, sets: many, shares: many });
record!(SnapshotRecord => snapshot::SnapshotRecord {
    id: msg, origin: msg, root: bare, status: msg, note: bare, kept: bare, omissions: default
});
record!(SnapshotWorker => snapshot::SnapshotWorker { incarnation: msg, attempt: bare });
record!(ShadowCopySet => snapshot::ShadowCopySet {
    id: bare, client: bare, client_guid: opt, writable: bare, status: msg, copies: many, timer: opt
});
record!(SequenceTimer => snapshot::SequenceTimer { index: bare, seconds: bare });
record!(ShadowCopy => snapshot::ShadowCopy { id: bare, share: bare, unc_name: bare, created: bare, snapshot: opt });
record!(ShadowShare => snapshot::ShadowShare { share: bare, copy: bare, snapshot: msg });
choice!(SnapshotStatus => snapshot::SnapshotStatus, snapshot::snapshot_status::Kind {
    Creating(snapshot::snapshot_status::Creating) { worker: msg },
    Ready(snapshot::snapshot_status::Ready) {},
    Obsolete(snapshot::snapshot_status::Obsolete) {},
    Deleting(snapshot::snapshot_status::Deleting) { worker: msg },
});
choice!(ShadowCopyStatus => snapshot::ShadowCopyStatus, snapshot::shadow_copy_status::Kind {
    ContextSet(snapshot::shadow_copy_status::ContextSet) {},
    Started(snapshot::shadow_copy_status::Started) {},
    Added(snapshot::shadow_copy_status::Added) {},
    Committed(snapshot::shadow_copy_status::Committed) {},
    Exposed(snapshot::shadow_copy_status::Exposed) {},
    Recovered(snapshot::shadow_copy_status::Recovered) {},
});

impl ProtobufCodec for Arc<SnapshotCatalog> {
    type Pb = snapshot::SnapshotCatalog;
    fn to_pb(&self) -> Self::Pb {
        SnapshotCatalog::to_pb(self)
    }
    fn from_pb(pb: Self::Pb) -> Result<Self, EncodingError> {
        SnapshotCatalog::from_pb(pb).map(Arc::new)
    }
}
