//! How Macs continue after a reconnect.

use super::*;

const MAC: HistoryClientId = HistoryClientId(0);

fn granted(action: CreateAction, durability: ModelDurability) -> ModelResponse {
    ModelResponse::Opened(CreateGrant { durability: ModelValue::Is(durability), ..grant(action) })
}

/// The response to a reclaim that has a DH2Q.
fn reclaimed() -> ModelResponse {
    granted(CreateAction::Opened, ModelDurability::Durable)
}

impl TestDialogue {
    /// A Mac has created a file, lost its connection, and logged on again.
    fn of_reconnected_mac(release: &str) -> TestDialogue {
        let mut dialogue = TestDialogue::new();
        let create = format!("c0 h1 create a access=rw share=r {release} persistent");
        dialogue.exchange(&create, granted(CreateAction::Created, ModelDurability::Persistent));
        dialogue.reconnect_mac();
        dialogue
    }

    fn reconnect_mac(&mut self) -> &mut TestDialogue {
        self.add(HistoryEvent::Disconnected(MAC)).log_on(MAC.0)
    }
}

#[test]
fn each_release_gets_its_open_back_with_a_durable_context_at_every_reconnect() {
    for (release, deviation) in [
        ("apple", Deviation::ReclaimByDurableRequest),
        ("apple=26", Deviation::ReclaimIgnoresLease),
    ] {
        let mut dialogue = TestDialogue::of_reconnected_mac(release);
        for _ in 0..3 {
            for wrong in [opened(), ModelResponse::Status(NtStatus::OBJECT_NAME_NOT_FOUND)] {
                assert!(dialogue.demands("c0 h1 reclaim", reclaimed(), wrong), "{release}");
            }
            dialogue.exchange("c0 h1 reclaim", reclaimed()).reconnect_mac();
        }
        assert!(dialogue.needs(deviation), "{release}");
        assert!(dialogue.needs(Deviation::DurableResponseAtReclaim), "{release}");
    }
}

#[test]
fn only_macos_14_and_15_resend_a_call_with_the_old_file_id() {
    const CLOSED: ModelResponse = ModelResponse::Status(NtStatus::FILE_CLOSED);
    const WRITE: &str = "c0 h1 write 0..1 7 resent";
    for (release, has_old_file_id) in [("apple", true), ("apple=26", false)] {
        let mut dialogue = TestDialogue::of_reconnected_mac(release);
        for _ in 0..2 {
            dialogue.exchange("c0 h1 reclaim", reclaimed());
            assert!(dialogue.demands(WRITE, ModelResponse::SUCCESS, CLOSED), "{release}");
            let mut written = dialogue.clone();
            written.exchange(WRITE, ModelResponse::SUCCESS);
            assert_eq!(written.needs(Deviation::OldFileIdAfterReclaim), has_old_file_id);
            dialogue.reconnect_mac();
        }
    }
}

#[test]
fn a_create_that_a_mac_repeats_gets_the_open_of_its_first_attempt() {
    let mut dialogue = TestDialogue::new();
    dialogue.send("c0 h1 create a access=rw share=rwd apple persistent");
    dialogue.exchange("c1 h2 open a access=r share=rwd", opened()).reconnect_mac();
    let replayed = granted(CreateAction::Created, ModelDurability::Persistent);
    for status in [NtStatus::DUPLICATE_OBJECTID, NtStatus::OBJECT_NAME_COLLISION] {
        assert!(dialogue.demands("c0 h1 reclaim", replayed.clone(), ModelResponse::Status(status)));
    }
    assert!(dialogue.exchange("c0 h1 reclaim", replayed).needs(Deviation::ReplayWithoutFlag));
}

#[test]
fn random_histories_have_both_releases_and_resent_calls() {
    let text = String::from_iter((0..100).map(|seed| history_of(seed).to_string()));
    for words in [" apple persistent", " apple=26 persistent", " apple lease=", " resent"] {
        assert!(text.contains(words), "{words}");
    }
}

#[test]
fn only_share_modes_keep_others_from_the_file_of_an_absent_mac() {
    const NOT_AVAILABLE: ModelResponse = ModelResponse::Status(NtStatus::FILE_NOT_AVAILABLE);
    let mut dialogue = TestDialogue::new();
    let durability = ModelValue::Is(ModelDurability::Persistent);
    let persistent =
        ModelResponse::Opened(CreateGrant { durability, ..grant(CreateAction::Created) });
    dialogue.exchange("c0 h1 create a access=r share=r apple persistent", persistent);
    dialogue.add(HistoryEvent::Disconnected(HistoryClientId(0)));
    assert!(dialogue.demands("c1 h2 open a access=r share=rwd", opened(), NOT_AVAILABLE));
    assert!(dialogue.demands("c1 h2 open a access=w share=rwd", NOT_AVAILABLE, opened()));
    let violation = ModelResponse::Status(NtStatus::SHARING_VIOLATION);
    assert!(dialogue.demands("c1 h2 open a access=w share=rwd apple", violation, NOT_AVAILABLE));
}
