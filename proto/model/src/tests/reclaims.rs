//! What clients use to continue after a failure: resilient opens, lock sequences and application instances.

use super::*;

const NOT_FOUND: ModelResponse = ModelResponse::Status(NtStatus::OBJECT_NAME_NOT_FOUND);
const NOT_GRANTED: ModelResponse = ModelResponse::Status(NtStatus::LOCK_NOT_GRANTED);

impl TestDialogue {
    /// True if the request may get the first response, and not the second.
    pub(super) fn demands(&self, line: &str, right: ModelResponse, wrong: ModelResponse) -> bool {
        self.clone().exchange(line, right).is_accepted()
            && !self.clone().exchange(line, wrong).is_accepted()
    }
}

#[test]
fn a_resilient_open_outlives_its_connection_and_its_lease() {
    let mut dialogue = TestDialogue::new();
    let lease = created_with(LeaseState::RH, ModelDurability::Volatile);
    dialogue.exchange("c0 h1 create a access=r share=r lease=RH key=1", lease);
    dialogue.exchange("c0 h1 resilient", ModelResponse::SUCCESS);
    dialogue.add(HistoryEvent::Disconnected(HistoryClientId(0)));
    assert!(dialogue.demands("c1 h2 open a access=w share=rwd", SHARING_VIOLATION, opened()));
    dialogue.exchange("c1 h2 open a access=w share=rwd", SHARING_VIOLATION).log_on(0);
    let caching = CacheGrant {
        state: LeaseState::NONE,
        epoch: ModelValue::Is(2),
        is_breaking: ModelValue::Is(false),
    };
    let reclaimed = ModelResponse::Opened(CreateGrant { caching, ..grant(CreateAction::Opened) });
    assert!(dialogue.demands("c0 h1 reclaim", reclaimed, NOT_FOUND));
}

#[test]
fn a_disconnected_durable_open_keeps_a_break_pending_only_if_its_client_was_notified() {
    let mut dialogue = TestDialogue::new();
    let durable = created_with(LeaseState::RH, ModelDurability::Durable);
    dialogue.exchange("c0 h1 create a access=r share=r lease=RH key=1 durable", durable);
    dialogue.add(HistoryEvent::Disconnected(HistoryClientId(0))).log_on(0);
    let conflicting_open = "c1 h3 open a access=w share=rwd";

    let mut without_notification = dialogue.clone();
    without_notification.send(conflicting_open);
    assert!(!without_notification.is_accepted());

    let same_lease = opened_with(LeaseState::RH, 1);
    dialogue.exchange("c0 h2 open a access=r share=r lease=RH key=1", same_lease);
    dialogue.send(conflicting_open);
    dialogue.add(break_of_first_lease(LeaseState::RH, LeaseState::READ));
    assert!(dialogue.exchange("c0 h2 close", ModelResponse::SUCCESS).is_accepted());
    assert!(!dialogue.add(HistoryEvent::Disconnected(HistoryClientId(0))).is_accepted());
}

#[test]
fn a_write_may_close_an_absent_deleter_before_it_breaks_other_leases() {
    let mut dialogue = TestDialogue::new();
    let durable = created_with(LeaseState::RH, ModelDurability::Durable);
    dialogue
        .exchange(
            "c1 h1 create a access=d share=rwd lease=RH key=2 durable delete-on-close",
            durable,
        )
        .exchange("c0 h2 open a access=r share=rwd lease=RH key=1", opened_with(LeaseState::RH, 1))
        .exchange("c0 h3 open a access=w share=rwd", opened());
    let mut with_deleter_present = dialogue.clone();
    dialogue.add(HistoryEvent::Disconnected(HistoryClientId(1)));
    let break_handle_during_write = |dialogue: &mut TestDialogue| {
        dialogue.send("c0 h3 write 0..1 7");
        dialogue.add(break_of_first_lease(LeaseState::RH, LeaseState::READ));
    };
    break_handle_during_write(&mut dialogue);
    assert!(dialogue.needs(Deviation::BreakAtDeleteOnClose));
    break_handle_during_write(&mut with_deleter_present);
    assert!(!with_deleter_present.is_accepted());
}

#[test]
fn only_the_last_lock_sequence_of_a_reclaimable_open_marks_a_replay() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=w share=rwd", created());
    dialogue.exchange("c0 h1 lock 0..1 sequence=1", ModelResponse::SUCCESS);
    assert!(dialogue.demands("c0 h1 lock 0..1 sequence=1", NOT_GRANTED, ModelResponse::SUCCESS));
    dialogue.exchange("c0 h1 resilient", ModelResponse::SUCCESS);
    dialogue.exchange("c0 h1 lock batch=0 sequence=2", ModelResponse::SUCCESS);
    assert!(dialogue.demands("c0 h1 lock batch=0 sequence=2", ModelResponse::SUCCESS, NOT_GRANTED));
    dialogue.exchange("c0 h1 lock 0..1 sequence=3", NOT_GRANTED);
    assert!(dialogue.demands("c0 h1 lock batch=0 sequence=2", NOT_GRANTED, ModelResponse::SUCCESS));
}

#[test]
fn an_open_may_be_renamed_between_being_located_and_closed_for_an_application_instance() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=d share=- app-instance", created());
    let open = dialogue.send("c1 h2 open-if a access=w share=- app-instance");
    dialogue.exchange("c0 h1 rename b", ModelResponse::SUCCESS).respond(open, created());
    assert!(
        dialogue
            .exchange("c0 h1 close", ModelResponse::Status(NtStatus::FILE_CLOSED))
            .is_accepted()
    );
}

#[test]
fn only_a_newer_application_instance_closes_an_open_of_the_same_name() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=w share=- app-instance version=1", created());
    dialogue.exchange("c0 h1 link b", ModelResponse::SUCCESS);
    let outdated = ModelResponse::Status(NtStatus::FILE_FORCED_CLOSED);
    for (line, response) in [
        ("c1 h2 open a access=w share=- app-instance", outdated.clone()),
        ("c1 h2 open a access=w share=- app-instance version=1", outdated),
        ("c0 h2 open a access=w share=- app-instance version=2", SHARING_VIOLATION),
        ("c1 h2 open b access=w share=- app-instance version=2", SHARING_VIOLATION),
    ] {
        assert!(dialogue.demands(line, response, opened()), "{line}");
    }
    dialogue.exchange("c1 h2 open a access=w share=- app-instance version=2", opened());
    let closed = ModelResponse::Status(NtStatus::FILE_CLOSED);
    assert!(dialogue.demands("c0 h1 flush", closed, ModelResponse::SUCCESS));
}

#[test]
fn the_opens_of_an_application_instance_are_closed_in_any_order() {
    let closed = ModelResponse::Status(NtStatus::FILE_CLOSED);
    for (first, second) in [("c0 h1 flush", "c0 h2 flush"), ("c0 h2 flush", "c0 h1 flush")] {
        let mut dialogue = TestDialogue::new();
        dialogue
            .exchange("c0 h1 create a access=rw share=rwd app-instance", created())
            .exchange("c0 h2 open a access=rw share=rwd app-instance", opened());
        let open = dialogue.send("c1 h3 open a access=rw share=rwd app-instance");
        dialogue
            .exchange(first, closed.clone())
            .exchange(second, ModelResponse::SUCCESS)
            .respond(open, opened());
        assert!(dialogue.demands(second, closed.clone(), ModelResponse::SUCCESS));
    }
}

#[test]
fn only_an_oplock_break_from_before_the_disconnect_of_a_resilient_open_may_stay_pending() {
    let mut dialogue = TestDialogue::new();
    let caching = CacheGrant { state: LeaseState::RWH, ..CacheGrant::NONE };
    let batch = ModelResponse::Opened(CreateGrant { caching, ..grant(CreateAction::Created) });
    dialogue.exchange("c0 h1 create a access=rw share=rwd oplock=RWH", batch);
    dialogue.exchange("c0 h1 resilient", ModelResponse::SUCCESS);
    let conflicting_open = "c1 h2 open a access=r share=rwd";

    let mut break_after_logoff = dialogue.clone();
    break_after_logoff.exchange("c0 logoff", ModelResponse::SUCCESS).send(conflicting_open);
    assert!(!break_after_logoff.is_accepted());

    dialogue.send(conflicting_open);
    assert!(dialogue.exchange("c0 logoff", ModelResponse::SUCCESS).is_accepted());
}

#[test]
fn a_replay_may_leave_a_second_durable_open_after_an_acknowledgement_for_its_lease() {
    let client = HistoryClientId(0);
    for (durability, acknowledges, may_stay) in
        [("durable", true, true), ("durable", false, false), ("persistent", true, false)]
    {
        let mut dialogue = TestDialogue::new();
        dialogue.send(&format!("c0 h1 create a access=r share=rwd lease=RH key=1 {durability}"));
        if acknowledges {
            let lease = ModelLeaseId::Key(client, LeaseNumber(1));
            dialogue.submit(client, ClientOperation::Acknowledge(lease, LeaseState::READ));
        }
        dialogue.add(HistoryEvent::Disconnected(client)).log_on(0);
        dialogue.exchange("c0 h1 reclaim", ModelResponse::Status(NtStatus::OBJECT_NAME_COLLISION));
        // The lease key is still taken.
        let refusal = ModelResponse::Status(NtStatus::INVALID_PARAMETER);
        dialogue.exchange("c0 h2 create b access=r share=rwd lease=RH key=1", refusal);
        assert_eq!(dialogue.is_accepted(), may_stay, "{durability} {acknowledges}");
    }
}

#[test]
fn a_break_may_arrive_after_the_end_of_its_lease_only_on_a_connection_from_before_that_end() {
    for logs_on_early in [true, false] {
        let mut dialogue = TestDialogue::new();
        dialogue.log_on(2).exchange(
            "c0 h1 create a access=rw share=rwd lease=RWH key=1 app-instance persistent",
            created_with(LeaseState::RWH, ModelDurability::Persistent),
        );
        dialogue.add(HistoryEvent::Disconnected(HistoryClientId(0)));
        if logs_on_early {
            dialogue.log_on(0);
        }
        let contender = dialogue.send("c1 h2 open a access=r share=rwd");
        dialogue.exchange("c2 h3 open a access=r share=rwd app-instance", opened());
        dialogue.respond(contender, opened());
        if !logs_on_early {
            dialogue.log_on(0);
        }
        assert!(dialogue.is_accepted());
        dialogue.add(break_of_first_lease(LeaseState::RWH, LeaseState::RH));
        assert_eq!(dialogue.is_accepted(), logs_on_early);
    }
}
