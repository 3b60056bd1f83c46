//! Snapshots of volumes and shadow copy sets.

mod common;

use holdfast_machine::command::ShadowCopyStep::*;
use holdfast_machine::command::{
    ClusterCommand, Command, ShadowCopyStep, ShareSettings, SnapshotId, SnapshotOrigin,
    SnapshotSchedule, SnapshotStep,
};
use holdfast_machine::encoding::{decode_snapshot, encode_snapshot};
use holdfast_machine::outcome::CommandRefusal::{
    InUse, InvalidDeviceState, InvalidParameter, OldVersion,
};
use holdfast_machine::outcome::Outcome::{self, Done, Refused};
use holdfast_machine::state::{ShadowCopy, limits};
use holdfast_machine::version::{NEWEST, RELEASE_0_5};
use holdfast_proto::types::{FileTime, Guid, VolumeId};

use common::replica::TestReplica;

const VOLUME: VolumeId = VolumeId(1);
const SET: Guid = Guid([1; 16]);
const COPY: Guid = Guid([2; 16]);
const EVERY_MINUTE: SnapshotOrigin = SnapshotOrigin::Schedule { interval_seconds: 60 };

fn at(seconds: i64) -> SnapshotId {
    SnapshotId { volume: VOLUME, time: FileTime::from_unix(seconds, 0) }
}

impl TestReplica {
    fn schedule(&mut self, keep: u32) -> Outcome {
        self.apply(Command::Cluster(ClusterCommand::SetSnapshotSchedule {
            schedule: SnapshotSchedule { volume: VOLUME, interval_seconds: 60, keep },
        }))
    }

    fn snapshot_step(&mut self, seconds: i64, step: SnapshotStep) -> Outcome {
        self.apply(Command::Cluster(ClusterCommand::ChangeSnapshot {
            snapshot: at(seconds),
            attempt: 1,
            step,
        }))
    }

    fn begin(&mut self, seconds: i64, origin: SnapshotOrigin) -> Outcome {
        self.snapshot_step(seconds, SnapshotStep::BeginCreation { origin, root: "snapshot".into() })
    }

    fn take(&mut self, seconds: i64, origin: SnapshotOrigin) {
        assert_eq!(
            [self.begin(seconds, origin), self.snapshot_step(seconds, SnapshotStep::MarkReady)],
            [Done, Done]
        );
    }

    fn set_step(&mut self, step: ShadowCopyStep) -> Outcome {
        self.apply(Command::Cluster(ClusterCommand::ChangeShadowCopySet { set: SET, step }))
    }
}

fn replica_with_set() -> TestReplica {
    let mut replica = TestReplica::at_version(NEWEST);
    let settings = ShareSettings {
        name: "data".into(),
        volume: VOLUME,
        path: "dir".into(),
        ..Default::default()
    };
    replica.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
    let share = replica.state.share_by_name("data").unwrap().id;
    let add = Add { copy: COPY, share, unc_name: String::new(), created: FileTime(1) };
    for step in [
        SetContext { client: "a".into(), client_guid: None, writable: false },
        Start { client: "a".into(), client_guid: None },
        add,
    ] {
        assert_eq!(replica.set_step(step), Done);
    }
    replica
}

#[test]
fn retention_counts_only_complete_snapshots_of_its_schedule() {
    let mut replica = TestReplica::at_version(NEWEST);
    replica.schedule(1);
    replica.take(1, SnapshotOrigin::Manual);
    replica.take(2, EVERY_MINUTE);
    assert_eq!(replica.begin(59, EVERY_MINUTE), Refused(InUse));
    assert_eq!(replica.begin(60, EVERY_MINUTE), Done);
    assert_eq!(replica.state.obsolete_snapshots(), []);
    replica.snapshot_step(60, SnapshotStep::MarkReady);
    assert_eq!(replica.state.obsolete_snapshots(), [at(2)]);
    replica.schedule(0);
    assert_eq!(replica.snapshot_step(2, SnapshotStep::BeginCleanup), Refused(InUse));
}

#[test]
fn a_snapshot_with_a_time_in_the_future_does_not_stop_its_schedule() {
    let mut replica = TestReplica::at_version(NEWEST);
    replica.schedule(1);
    replica.take(1_000_000, EVERY_MINUTE);
    replica.take(0, EVERY_MINUTE);
    assert_eq!(replica.state.obsolete_snapshots(), [at(1_000_000)]);
}

#[test]
fn a_clock_that_is_set_back_does_not_stop_a_schedule() {
    for (version, expected) in [(RELEASE_0_5, Refused(InUse)), (NEWEST, Done)] {
        let mut replica = TestReplica::at_version(version);
        replica.schedule(5);
        for seconds in [0, 60, 120] {
            replica.take(seconds, EVERY_MINUTE);
        }
        assert_eq!(replica.begin(61, EVERY_MINUTE), expected);
    }
}

#[test]
fn a_kept_snapshot_is_not_deleted_and_displaces_no_other() {
    let keep = |kept| SnapshotStep::Annotate { note: None, kept: Some(kept) };
    let mut replica = TestReplica::at_version(NEWEST);
    replica.schedule(1);
    replica.take(0, EVERY_MINUTE);
    replica.take(60, EVERY_MINUTE);
    assert_eq!(replica.snapshot_step(60, keep(true)), Done);
    assert_eq!(replica.state.obsolete_snapshots(), []);
    replica.take(120, EVERY_MINUTE);
    assert_eq!(replica.state.obsolete_snapshots(), [at(0)]);
    assert_eq!(replica.snapshot_step(60, SnapshotStep::BeginDeletion), Refused(InUse));
    assert_eq!(decode_snapshot(&encode_snapshot(&replica.state)).unwrap(), replica.state);
    assert_eq!(replica.snapshot_step(60, keep(false)), Done);
    assert_eq!(replica.state.obsolete_snapshots(), [at(60), at(0)]);
}

#[test]
fn a_note_is_one_short_line_and_needs_the_new_version() {
    let long = "x".repeat(limits::SNAPSHOT_TEXT_BYTES + 1);
    for (version, note, expected) in [
        (NEWEST, &long[1..], Done),
        (NEWEST, &long, Refused(InvalidParameter)),
        (NEWEST, "a\u{1b}[31m", Refused(InvalidParameter)),
        (RELEASE_0_5, "a", Refused(OldVersion)),
    ] {
        let mut replica = TestReplica::at_version(version);
        replica.take(0, SnapshotOrigin::Manual);
        let step = SnapshotStep::Annotate { note: Some(note.to_owned()), kept: None };
        assert_eq!(replica.snapshot_step(0, step), expected, "{note}");
    }
}

#[test]
fn a_set_keeps_its_committed_snapshot_until_its_share_is_removed() {
    let mut replica = replica_with_set();
    assert_eq!(
        replica.set_step(SetContext { client: "b".into(), client_guid: None, writable: false }),
        Refused(InUse)
    );
    replica.take(1, SnapshotOrigin::ShadowCopy { set: SET });
    replica.begin(2, SnapshotOrigin::ShadowCopy { set: SET });
    let commit = Commit { snapshots: vec![at(2)] };
    assert_eq!(replica.set_step(commit.clone()), Refused(InvalidDeviceState));
    replica.snapshot_step(2, SnapshotStep::MarkReady);
    assert_eq!([replica.set_step(commit), replica.set_step(Expose)], [Done, Done]);
    let name = ShadowCopy::exposed_name("data", COPY);
    let settings = &replica.state.share_by_name(&name).unwrap().settings;
    assert!(settings.read_only && settings.path == "snapshot/dir");
    assert_eq!(replica.state.configured_shares().count(), 1);

    assert_eq!(replica.set_step(DeleteCopy { copy: COPY }), Done);
    assert!(replica.state.share_by_name(&name).unwrap().access[0].denied);
    assert_eq!(replica.state.obsolete_snapshots(), [at(1)]);
    replica.apply(Command::Cluster(ClusterCommand::RemoveShare { name }));
    assert_eq!(replica.state.obsolete_snapshots(), [at(2), at(1)]);
}

#[test]
fn a_shadow_copy_follows_its_renamed_share_and_keeps_its_own_name() {
    let rename = |name: &str, new_name: &str| {
        Command::Cluster(ClusterCommand::RenameShare {
            name: name.into(),
            new_name: new_name.into(),
        })
    };
    let mut replica = replica_with_set();
    replica.take(1, SnapshotOrigin::ShadowCopy { set: SET });
    assert_eq!(replica.set_step(Commit { snapshots: vec![at(1)] }), Done);
    assert_eq!(replica.apply(rename("data", "plans")), Done);
    assert_eq!(replica.set_step(Expose), Done);
    let exposed = ShadowCopy::exposed_name("plans", COPY);
    assert_eq!(replica.apply(rename(&exposed, "other")), Refused(InvalidParameter));
    assert_eq!(TestReplica::at_version(RELEASE_0_5).apply(rename("a", "b")), Refused(OldVersion));
}

#[test]
fn a_set_belongs_to_the_address_and_to_the_guid_of_its_client() {
    for (address, guid, expected) in [("a", 2, Done), ("b", 1, Done), ("b", 2, Refused(InUse))] {
        let mut replica = TestReplica::at_version(NEWEST);
        let context =
            SetContext { client: "a".into(), client_guid: Some(Guid([1; 16])), writable: false };
        assert_eq!(replica.set_step(context), Done);
        let start = Start { client: address.into(), client_guid: Some(Guid([guid; 16])) };
        assert_eq!(replica.set_step(start), expected, "{address}, {guid}");
    }
}

#[test]
fn a_timer_that_was_restarted_does_not_end_its_set() {
    let mut replica = replica_with_set();
    let expiry = |replica: &TestReplica| Expire {
        timer_index: replica.state.snapshots().sets[0].timer.unwrap().index,
    };
    let stale = expiry(&replica);
    replica.set_step(Prepare);
    assert_eq!(replica.set_step(stale), Refused(InvalidDeviceState));
    assert_eq!(replica.set_step(expiry(&replica)), Done);
    assert_eq!(replica.state.snapshots().sets, []);
}
