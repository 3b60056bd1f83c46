//! Encoding of moving volumes, and of the steps that change them.

use holdfast_proto::pb::{log, snapshot};

use super::EncodingError;
use super::record::{choice, record};
use super::value::ProtobufCodec;
use crate::command::{DeviceReport, VolumeStep};
use crate::state::{MovingVolume, OwnerPhase, VolumeHost, VolumeOwner};

record!(DeviceReport => log::DeviceReport { is_replicated: bare, obstacle: opt, is_behind: bare, is_draining: bare });
choice!(VolumeStep => log::VolumeStep, log::volume_step::Kind {
    ReportDevice(log::volume_step::ReportDevice) { report: msg },
    Serve(log::volume_step::Serve) {},
    StopServing(log::volume_step::StopServing) {},
    Release(log::volume_step::Release) { failure: opt },
    ConfirmOwner(log::volume_step::ConfirmOwner) {},
    RecordOwnerBehind(log::volume_step::RecordOwnerBehind) {},
    RecordInSync(log::volume_step::RecordInSync) { revision: bare },
    Move(log::volume_step::Move) { to: bare },
    Force(log::volume_step::Force) { node: bare },
    Forget(log::volume_step::Forget) {},
});

record!(MovingVolume => snapshot::MovingVolume {
    id: bare, epoch: bare, owner: opt, destination: opt, failure: opt, hosts: many, sole_current_copy: opt,
    copy_revision: bare
});
record!(VolumeOwner => snapshot::VolumeOwner { incarnation: msg, phase: msg, is_forced: bare });
record!(VolumeHost => snapshot::VolumeHost { incarnation: msg, report: msg });
choice!(OwnerPhase => snapshot::OwnerPhase, snapshot::owner_phase::Kind {
    Attaching(snapshot::owner_phase::Attaching) {},
    Resuming(snapshot::owner_phase::Resuming) {},
    Serving(snapshot::owner_phase::Serving) {},
    Draining(snapshot::owner_phase::Draining) {},
    Detaching(snapshot::owner_phase::Detaching) {},
});
