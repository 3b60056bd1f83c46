//! The result of a volume's examination is kept in snapshots, and until the next examination.

mod common;

use holdfast_machine::command::{ClusterCommand, Command, ShareSettings};
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::{ClusterState, limits};
use holdfast_proto::types::VolumeId;

use common::{apply_as, bootstrap, through_snapshot};

/// Applies a command after encoding and decoding it, and continues with the state that a snapshot restores.
fn apply(state: &mut ClusterState, index: u64, command: Command) -> Outcome {
    let outcome = apply_as(state, index, 1, command);
    state.check_invariants().unwrap();
    let restored = through_snapshot(state);
    assert_eq!(restored.unfit_volumes(), state.unfit_volumes());
    *state = restored;
    outcome
}

fn share(name: &str, volume: u64, continuously_available: bool) -> Command {
    let settings = ShareSettings {
        name: name.to_owned(),
        volume: VolumeId(volume),
        continuously_available,
        ..ShareSettings::default()
    };
    Command::Cluster(ClusterCommand::PutShare { settings, replace: false })
}

fn fitness_result(volume: u64, unfit: Option<&str>) -> Command {
    Command::Cluster(ClusterCommand::JudgeVolume {
        volume: VolumeId(volume),
        unfit: unfit.map(str::to_owned),
    })
}

#[test]
fn an_unfit_volume_accepts_no_continuously_available_share() {
    let mut state = ClusterState::default();
    assert_eq!(
        apply(&mut state, 1, fitness_result(1, None)),
        Outcome::Refused(CommandRefusal::NotFound)
    );
    assert_eq!(apply(&mut state, 2, bootstrap()), Outcome::Done);
    assert_eq!(apply(&mut state, 3, share("before", 2, true)), Outcome::Done);
    assert_eq!(apply(&mut state, 4, fitness_result(2, Some("data: stale"))), Outcome::Done);
    assert_eq!(apply(&mut state, 5, fitness_result(1, Some("renames"))), Outcome::Done);
    assert_eq!(apply(&mut state, 6, fitness_result(2, Some("removal"))), Outcome::Done);
    assert_eq!(state.unfit_volume(VolumeId(2)), Some("removal"), "the newest counts");
    let before = state.share_by_name("before").unwrap().settings.clone();
    assert!(!state.is_continuously_available(&before), "though it asks for it");

    let refused = Outcome::Refused(CommandRefusal::UnfitVolume);
    assert_eq!(apply(&mut state, 7, share("a", 2, true)), refused);
    assert_eq!(apply(&mut state, 8, share("b", 2, false)), Outcome::Done);
    assert_eq!(apply(&mut state, 9, share("c", 3, true)), Outcome::Done);
    // Founding the cluster again changes nothing, whatever was recorded since.
    assert_eq!(apply(&mut state, 10, bootstrap()), Outcome::Done);
    assert_eq!(apply(&mut state, 11, fitness_result(2, None)), Outcome::Done);
    assert_eq!(apply(&mut state, 12, share("a", 2, true)), Outcome::Done);
    assert!(state.is_continuously_available(&before));
    assert_eq!(state.unfit_volumes().len(), 1);
}

#[test]
fn recorded_verdicts_are_limited() {
    let mut state = ClusterState::default();
    apply(&mut state, 1, bootstrap());
    let long = "x".repeat(limits::TEXT_BYTES + 1);
    let invalid = Outcome::Refused(CommandRefusal::InvalidParameter);
    assert_eq!(apply(&mut state, 2, fitness_result(1, Some(&long))), invalid);
    for volume in 0..limits::UNFIT_VOLUMES as u64 {
        assert_eq!(apply(&mut state, 3 + volume, fitness_result(volume, Some("x"))), Outcome::Done);
    }
    let full = Outcome::Refused(CommandRefusal::InsufficientResources);
    assert_eq!(apply(&mut state, 1_000, fitness_result(900, Some("x"))), full);
    assert_eq!(apply(&mut state, 1_001, fitness_result(5, Some("y"))), Outcome::Done);
}
