//! When a node decides about a claimed file, and when it agrees to the claim of another node.

use super::*;
use crate::peer::PeerReply;

const PEER: NodeIncarnation = NodeIncarnation { node: NodeId(2), number: Incarnation(50) };
const NOW: Duration = Duration::from_secs(1);

fn sharing_machine() -> DelegatedMachine {
    machine_after(false, |dir, location| Command::DelegateShared { dir, location })
}

fn begin_claim(machine: &mut DelegatedMachine) -> Option<ClaimAttempt> {
    machine.begin_claim(&durable_open(machine, false), NOW)
}

fn machine_with_claim() -> DelegatedMachine {
    let mut machine = sharing_machine();
    let attempt = begin_claim(&mut machine).unwrap();
    machine.finish_claim(&attempt, ClaimResult::Granted, NOW);
    machine
}

/// The peer's delegation is newer than this replica.
fn agrees_to_peer(machine: &mut DelegatedMachine) -> bool {
    machine.answer_claim(PEER, FILE, DIR, 60) != PeerReply::FileInUse
}

fn open_in_log(machine: &mut DelegatedMachine) -> CommandFootprint {
    match machine.decide(durable_open(machine, false), NOW).0 {
        CommandRoute::SubmitToLog(_, footprint, _) => footprint,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_claim_passes_to_a_peer_only_while_its_file_is_closed() {
    let mut machine = machine_with_claim();
    let id = open(&mut machine, NOW);
    assert!(!agrees_to_peer(&mut machine));
    close(&mut machine, id, NOW);
    assert!(agrees_to_peer(&mut machine));
    let footprint = open_in_log(&mut machine);
    assert_eq!(machine.claim_to_recall(&footprint), Some((FILE, PEER)));
}

#[test]
fn the_close_of_a_changed_file_goes_through_the_log() {
    let mut machine = machine_with_claim();
    let open = OpenRef { open: open(&mut machine, NOW), generation: 1 };
    let close = Command::CloseOpen {
        open,
        abandoned: false,
        empty_at: None,
        unchanged: false,
        changed: CompletionFilter::SIZE,
    };
    assert_eq!(files_to_record_for(&mut machine, close), BTreeSet::from([FILE]));
}

#[test]
fn a_recall_voids_an_attempt_that_is_under_way() {
    let mut machine = sharing_machine();
    let attempt = begin_claim(&mut machine).unwrap();
    assert!(!agrees_to_peer(&mut machine));
    assert!(!machine.release_claim(FILE));
    machine.finish_claim(&attempt, ClaimResult::Granted, NOW);
    open_in_log(&mut machine);
}

#[test]
fn a_file_is_not_claimed_while_a_command_about_it_may_reach_the_log() {
    let mut machine = sharing_machine();
    let footprint = open_in_log(&mut machine);
    assert!(!agrees_to_peer(&mut machine));
    machine.record_unknown_outcome(&footprint);
    machine.unpin(&footprint);
    assert!(!agrees_to_peer(&mut machine));
    assert!(begin_claim(&mut machine).is_none());
}

#[test]
fn a_peer_that_does_not_reply_pauses_claims() {
    let mut machine = sharing_machine();
    let attempt = begin_claim(&mut machine).unwrap();
    machine.finish_claim(&attempt, ClaimResult::Unavailable, NOW);
    assert!(begin_claim(&mut machine).is_none());
    assert!(machine.begin_claim(&durable_open(&machine, false), NOW + millis(2000)).is_some());
}

#[test]
fn a_contended_file_is_not_claimed_for_a_while() {
    let mut machine = sharing_machine();
    machine.record_contention(FILE, NOW);
    assert!(begin_claim(&mut machine).is_none());
    assert!(machine.begin_claim(&durable_open(&machine, false), NOW + millis(2000)).is_some());
}
