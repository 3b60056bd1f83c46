//! What a power cut of the storage may undo on a continuously available share.

use super::*;

/// Client 1 has read a write of client 0, which is not answered yet.
fn with_observed_write() -> (TestDialogue, HistoryRequestId) {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=w share=rwd", created());
    dialogue.exchange("c1 h2 open a access=rw share=rwd", opened());
    let write = dialogue.send("c0 h1 write 0..1 7");
    dialogue.exchange("c1 h2 read 0..1", ModelResponse::Data(vec![7]));
    (dialogue, write)
}

/// True if the file may be empty after these clients have lost their connections.
fn may_be_undone(mut dialogue: TestDialogue, clients: &[u8], storage_power_cuts: bool) -> bool {
    for client in clients {
        dialogue.add(HistoryEvent::Disconnected(HistoryClientId(*client)));
    }
    dialogue.log_on(0).exchange("c0 h3 open a access=r share=rwd", opened());
    dialogue.is_accepted_with(ModelTolerances {
        failures: true,
        storage_power_cuts,
        ..ModelTolerances::of_holdfast()
    })
}

#[test]
fn only_a_power_cut_undoes_an_unanswered_write_that_was_read() {
    let (dialogue, _) = with_observed_write();
    assert!(may_be_undone(dialogue.clone(), &[0, 1], true));
    assert!(!may_be_undone(dialogue.clone(), &[0, 1], false));
    assert!(!may_be_undone(dialogue, &[0], true), "a session has survived");
}

#[test]
fn a_power_cut_undoes_no_answered_write() {
    let (mut dialogue, write) = with_observed_write();
    dialogue.respond(write, ModelResponse::SUCCESS);
    assert!(!may_be_undone(dialogue, &[0, 1], true));
}

#[test]
fn a_power_cut_undoes_nothing_before_an_answered_flush_or_change() {
    for line in ["c1 h2 flush", "c1 h2 write 1..2 8", "c1 h2 resize 3"] {
        let (mut dialogue, _) = with_observed_write();
        dialogue.exchange(line, ModelResponse::SUCCESS);
        assert!(!may_be_undone(dialogue, &[0, 1], true), "{line}");
    }
}
