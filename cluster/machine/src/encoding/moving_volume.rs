//! Encoding of moving volumes, and of the steps that change them.

use holdfast_proto::pb::{log, snapshot};

use super::EncodingError;
use super::record::{choice, record};
use super::value::ProtobufCodec;
use crate::command::{DeviceReport, GenerationChange, ProgressMark, VolumeStep};
use crate::state::{CopyStatus, MovingVolume, OwnerPhase, VolumeHost, VolumeOwner};

record!(DeviceReport => log::DeviceReport {
    is_replicated: bare, obstacle: opt, is_behind: bare, is_draining: bare, is_confirmed_by_peer: bare, is_stuck: bare,
    user_id: opt, size_bytes: opt
});
record!(GenerationChange => log::GenerationChange { previous: opt, next: opt, copy_revision: bare });
record!(ProgressMark => log::ProgressMark { counter: bare, disk_offset: opt, disk_value: bare });
choice!(VolumeStep => log::VolumeStep, log::volume_step::Kind {
    ReportDevice(log::volume_step::ReportDevice) { report: msg },
    Serve(log::volume_step::Serve) { generation: opt },
    StopServing(log::volume_step::StopServing) {},
    Release(log::volume_step::Release) { failure: opt },
    ConfirmOwner(log::volume_step::ConfirmOwner) {},
    RecordOwnerBehind(log::volume_step::RecordOwnerBehind) {},
    RecordInSync(log::volume_step::RecordInSync) { revision: bare },
    Move(log::volume_step::Move) { to: bare },
    Force(log::volume_step::Force) { node: bare },
    Forget(log::volume_step::Forget) {},
    AdvanceGeneration(log::volume_step::AdvanceGeneration) { generation: msg },
    RejectCopy(log::volume_step::RejectCopy) { reason: bare },
    DistrustCopies(log::volume_step::DistrustCopies) {},
    RecordProgress(log::volume_step::RecordProgress) { mark: msg },
    RecordRestoredCopy(log::volume_step::RecordRestoredCopy) {},
    RecordInvalidatedCopy(log::volume_step::RecordInvalidatedCopy) {},
});

record!(MovingVolume => snapshot::MovingVolume {
    id: bare, epoch: bare, owner: opt, destination: opt, failure: opt, hosts: many, sole_current_copy: opt,
    copy_revision: bare, generation: opt, is_generation_due: bare, is_owner_alone: bare, last_server: opt,
    last_untagged_epoch: bare, progress: opt, is_newer_copy_unknown: bare
});
record!(VolumeOwner => snapshot::VolumeOwner { incarnation: msg, phase: msg, is_forced: bare });
record!(VolumeHost => snapshot::VolumeHost {
    incarnation: msg, report: msg, copy: default, failure: opt, progress: opt
});
choice!(CopyStatus => snapshot::CopyStatus, snapshot::copy_status::Kind {
    Current(snapshot::copy_status::Current) {},
    Unverified(snapshot::copy_status::Unverified) {},
    Outdated(snapshot::copy_status::Outdated) {},
    Rejected(snapshot::copy_status::Rejected) {},
});
choice!(OwnerPhase => snapshot::OwnerPhase, snapshot::owner_phase::Kind {
    Attaching(snapshot::owner_phase::Attaching) {},
    Resuming(snapshot::owner_phase::Resuming) {},
    Serving(snapshot::owner_phase::Serving) {},
    Draining(snapshot::owner_phase::Draining) {},
    Detaching(snapshot::owner_phase::Detaching) {},
});
