//! What the judge accepts from other servers, but not from Holdfast.

use super::*;

fn other_server() -> ModelTolerances {
    ModelTolerances { server_is_holdfast: false, ..ModelTolerances::of_holdfast() }
}

impl TestDialogue {
    fn is_only_for_other_servers(&self) -> bool {
        self.is_accepted_with(other_server()) && !self.is_accepted()
    }

    fn needs_allowed(&self, deviations: &[Deviation]) -> bool {
        let is_accepted_without = |omitted: Option<&Deviation>| {
            let mut tolerances = other_server();
            tolerances.deviations.extend(deviations.iter().filter(|it| Some(*it) != omitted));
            self.is_accepted_with(tolerances)
        };
        is_accepted_without(None) && !deviations.iter().map(Some).any(is_accepted_without)
    }
}

/// c0 caches the file `a` and its handle. c1 has it open as h2.
fn cached_file() -> TestDialogue {
    let mut dialogue = TestDialogue::new();
    let leased = created_with(LeaseState::RH, ModelDurability::Volatile);
    dialogue.exchange("c0 h1 create a access=r share=rwd lease=RH key=1", leased);
    dialogue.exchange("c1 h2 open a access=wd share=rwd", opened());
    dialogue
}

fn locked_file() -> TestDialogue {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=w share=rwd", created());
    dialogue.exchange("c0 h1 lock 0..1", ModelResponse::SUCCESS);
    dialogue
}

#[test]
fn an_overwrite_without_data_access_need_not_check_share_modes() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=r share=r", created());
    dialogue.exchange("c1 h2 overwrite a access=- share=rwd", overwritten());
    assert!(dialogue.is_only_for_other_servers());
}

#[test]
fn a_stream_need_not_be_durable() {
    let mut dialogue = TestDialogue::new();
    let volatile = created_with(LeaseState::RH, ModelDurability::Volatile);
    dialogue.exchange("c0 h1 create a:s access=r share=r lease=RH key=1 durable", volatile);
    assert!(dialogue.is_only_for_other_servers());
}

#[test]
fn a_deletion_need_not_break_cached_handles() {
    let mut dialogue = cached_file();
    assert!(dialogue.exchange("c1 h2 delete", ModelResponse::SUCCESS).is_only_for_other_servers());
}

#[test]
fn a_lease_that_is_granted_nothing_may_keep_its_epoch() {
    let mut dialogue = locked_file();
    let response = opened_with(LeaseState::NONE, 0);
    dialogue.exchange("c1 h2 open a access=r share=rwd lease=RH key=2", response);
    assert!(dialogue.is_accepted());
}

#[test]
fn leases_that_the_specification_forbids_need_their_deviations() {
    for (access, state, deviation) in [
        ("r", LeaseState::HANDLE, Deviation::LeaseWithoutRead),
        ("-", LeaseState::RWH, Deviation::UncheckedAttributeLease),
    ] {
        let open = format!("c1 h2 open a access={access} share=rwd lease=RWH key=2");
        assert!(locked_file().exchange(&open, opened_with(state, 1)).needs_allowed(&[deviation]));
    }
}

#[test]
fn changes_that_skip_a_break_or_a_check_need_their_deviations() {
    for (request, deviation) in [
        ("c1 h2 rename b", Deviation::RenameWithoutBreak),
        ("c1 h2 resize 0", Deviation::SameSizeWithoutBreak),
        ("c0 h1 undelete", Deviation::UncheckedDeleteAccess),
        ("c0 h1 rename b", Deviation::UncheckedDeleteAccess),
    ] {
        let mut dialogue = cached_file();
        dialogue.exchange(request, ModelResponse::SUCCESS);
        assert!(dialogue.needs_allowed(&[deviation]), "{request}");
    }
}

#[test]
fn replacing_a_file_that_does_not_share_deletion_needs_its_deviation() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=d share=rwd", created());
    dialogue.exchange("c1 h2 create b access=r share=r", created());
    dialogue.exchange("c0 h1 rename b replace", ModelResponse::SUCCESS);
    assert!(dialogue.needs_allowed(&[Deviation::RenameIgnoresOpens]));
}

#[test]
fn a_deleted_file_that_a_rename_revives_needs_two_deviations() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=d share=rwd", created());
    dialogue.exchange("c0 h1 delete", ModelResponse::SUCCESS);
    dialogue.exchange("c0 h1 rename b", ModelResponse::SUCCESS);
    dialogue.exchange("c1 h2 open b access=r share=rwd", opened());
    let deviations = [Deviation::RenameOfDeletedName, Deviation::RenameCancelsDeletion];
    assert!(dialogue.needs_allowed(&deviations));
}

#[test]
fn a_cancel_need_not_end_the_wait_for_a_break() {
    let mut dialogue = cached_file();
    let delete = dialogue.send("c1 h2 delete");
    dialogue.add(break_of_first_lease(LeaseState::RH, LeaseState::READ));
    dialogue.add(HistoryEvent::Cancelled(HistoryClientId(1), delete));
    assert!(dialogue.is_only_for_other_servers());
}

#[test]
fn a_logoff_during_a_break_keeps_a_durable_open_unless_the_server_deviates() {
    let mut dialogue = TestDialogue::new();
    let durable = created_with(LeaseState::RH, ModelDurability::Durable);
    dialogue.exchange("c0 h1 create a access=r share=rwd lease=RH key=1 durable", durable);
    dialogue.exchange("c1 h2 overwrite a access=w share=rwd", overwritten());
    dialogue.add(break_of_first_lease(LeaseState::RH, LeaseState::NONE));
    dialogue.exchange("c0 logoff", ModelResponse::SUCCESS).log_on(0);
    assert!(
        dialogue
            .exchange("c0 h1 reclaim", opened_with(LeaseState::RH, 2))
            .is_only_for_other_servers()
    );
}

#[test]
fn a_watch_that_begins_after_the_deletion_by_another_open_may_wait() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create d directory access=rd share=rwd", created());
    dialogue.exchange("c1 h2 open d directory access=r share=rwd", opened());
    dialogue.exchange("c0 h1 delete", ModelResponse::SUCCESS);
    dialogue.send("c1 h2 watch");
    assert!(dialogue.is_only_for_other_servers());
    dialogue.send("c0 h1 watch");
    assert!(!dialogue.is_accepted_with(other_server()));
}

#[test]
fn the_rename_of_a_directory_may_break_one_file_after_the_other() {
    let mut dialogue = TestDialogue::new();
    let leased = created_with(LeaseState::RH, ModelDurability::Volatile);
    dialogue.exchange("c1 h1 create d directory access=d share=rwd", created());
    dialogue.exchange("c0 h2 create d/a access=r share=rwd lease=RH key=1", leased.clone());
    dialogue.exchange("c0 h3 create d/b access=r share=rwd lease=RH key=2", leased);
    dialogue.send("c1 h1 rename e");
    dialogue.add(break_of_first_lease(LeaseState::RH, LeaseState::READ));
    assert!(dialogue.is_only_for_other_servers());
}

#[test]
fn a_stream_that_is_to_be_deleted_may_be_opened() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a:s access=d share=rwd", created());
    dialogue.exchange("c0 h1 delete", ModelResponse::SUCCESS);
    dialogue.exchange("c1 h2 open a:s access=r share=rwd", opened());
    assert!(dialogue.is_only_for_other_servers());
}

#[test]
fn the_watch_of_an_open_with_delete_on_close_is_refused_by_other_servers() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create d directory access=rd share=rwd delete-on-close", created());
    dialogue.exchange("c0 h1 watch", ModelResponse::Status(NtStatus::DELETE_PENDING));
    assert!(dialogue.is_only_for_other_servers());
}
