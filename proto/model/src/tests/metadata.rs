//! Attributes, permissions, appends and watches of metadata.

use super::*;
use crate::event::ReportedChange;

const ACCESS_DENIED: ModelResponse = ModelResponse::Status(NtStatus::ACCESS_DENIED);
const CANNOT_DELETE: ModelResponse = ModelResponse::Status(NtStatus::CANNOT_DELETE);

/// True if `response` is accepted for the step after `dialogue`, and `wrong` is not.
fn demands(
    dialogue: &TestDialogue,
    step: &str,
    response: ModelResponse,
    wrong: ModelResponse,
) -> bool {
    dialogue.clone().exchange(step, response).is_accepted()
        && !dialogue.clone().exchange(step, wrong).is_accepted()
}

#[test]
fn a_read_only_file_is_neither_opened_for_writing_nor_deleted_nor_replaced() {
    let mut dialogue = TestDialogue::new();
    dialogue
        .exchange("c0 h1 create a access=wd share=rwd attributes=r", created())
        .exchange("c0 h1 write 0..1 7", ModelResponse::SUCCESS)
        .exchange("c0 h1 resize 0", ModelResponse::SUCCESS)
        .exchange("c1 h2 create b access=d share=rwd", created());
    assert!(demands(&dialogue, "c1 h3 open a access=w share=rwd", ACCESS_DENIED, opened()));
    assert!(demands(
        &dialogue,
        "c1 h3 open a access=d share=rwd delete-on-close",
        CANNOT_DELETE,
        opened()
    ));
    assert!(demands(&dialogue, "c0 h1 delete", CANNOT_DELETE, ModelResponse::SUCCESS));
    assert!(demands(&dialogue, "c1 h2 rename a replace", ACCESS_DENIED, ModelResponse::SUCCESS));
    dialogue.exchange("c0 h1 set attributes=-", ModelResponse::SUCCESS);
    assert!(demands(&dialogue, "c1 h3 open a access=w share=rwd", opened(), ACCESS_DENIED));
}

#[test]
fn a_hidden_file_is_overwritten_only_by_a_hidden_one() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=r share=rwd attributes=h", created());
    assert!(demands(
        &dialogue,
        "c1 h2 overwrite a access=w share=rwd",
        ACCESS_DENIED,
        overwritten()
    ));
    assert!(demands(
        &dialogue,
        "c1 h2 overwrite a access=w share=rwd attributes=h",
        overwritten(),
        ACCESS_DENIED
    ));
}

#[test]
fn a_denial_applies_to_later_opens_only() {
    let mut dialogue = TestDialogue::new();
    dialogue
        .exchange("c0 h1 create a access=w share=rwd write-dac", created())
        .exchange("c0 h1 deny access=w", ModelResponse::SUCCESS);
    assert!(demands(&dialogue, "c1 h2 open a access=w share=rwd", ACCESS_DENIED, opened()));
    assert!(demands(
        &dialogue,
        "c1 h2 overwrite a access=r share=rwd",
        ACCESS_DENIED,
        overwritten()
    ));
    assert!(demands(&dialogue, "c1 h2 open a access=r share=rwd", opened(), ACCESS_DENIED));
    assert!(demands(&dialogue, "c0 h1 write 0..1 7", ModelResponse::SUCCESS, ACCESS_DENIED));
}

#[test]
fn an_open_that_no_single_moment_allows_needs_the_early_access_check() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=r share=- write-dac", created());
    let open = dialogue.send("c1 h2 open a access=w share=rwd");
    dialogue
        .exchange("c0 h1 deny access=w", ModelResponse::SUCCESS)
        .exchange("c0 h1 close", ModelResponse::SUCCESS)
        .respond(open, opened());
    assert!(dialogue.needs(Deviation::EarlyAccessCheck));
}

#[test]
fn a_denial_breaks_cached_handles() {
    let mut dialogue = TestDialogue::new();
    dialogue
        .exchange(
            "c0 h1 create a access=r share=rwd lease=RH key=1",
            created_with(LeaseState::RH, ModelDurability::Volatile),
        )
        .exchange("c1 h2 open a access=r share=rwd write-dac", opened())
        .exchange("c1 h2 deny access=r", ModelResponse::SUCCESS);
    assert!(!dialogue.is_accepted());
    let deviations = [Deviation::SecurityWithoutBreak].into();
    assert!(
        dialogue.is_accepted_with(ModelTolerances { deviations, ..ModelTolerances::default() })
    );
}

#[test]
fn an_application_instance_closes_an_open_only_for_a_user_who_may_read() {
    let closed = ModelResponse::Status(NtStatus::FILE_CLOSED);
    for (denied, response, wrong) in
        [("r", ModelResponse::SUCCESS, closed.clone()), ("-", closed, ModelResponse::SUCCESS)]
    {
        let mut dialogue = TestDialogue::new();
        dialogue
            .exchange("c0 h1 create a access=w share=rwd write-dac app-instance", created())
            .exchange(&format!("c0 h1 deny access={denied}"), ModelResponse::SUCCESS)
            .exchange("c1 h2 open a access=w share=rwd app-instance", opened());
        assert!(demands(&dialogue, "c0 h1 flush", response, wrong));
    }
}

#[test]
fn simultaneous_appends_do_not_overwrite_each_other() {
    let mut dialogue = TestDialogue::new();
    dialogue
        .exchange("c0 h1 create a access=rw share=rwd", created())
        .exchange("c1 h2 open a access=w share=rwd", opened());
    let first = dialogue.send("c0 h1 append 1");
    dialogue
        .exchange("c1 h2 append 2", ModelResponse::SUCCESS)
        .respond(first, ModelResponse::SUCCESS);
    assert!(demands(
        &dialogue,
        "c0 h1 read 0..4",
        ModelResponse::Data(vec![2, 1]),
        ModelResponse::Data(vec![2])
    ));
}

#[test]
fn a_change_of_size_is_reported_at_the_latest_when_its_open_is_closed() {
    let modified = |path: &str| {
        ModelResponse::Changes(ModelValue::Is(vec![ReportedChange::Modified(
            path.parse().unwrap(),
        )]))
    };
    let mut dialogue = TestDialogue::new();
    dialogue
        .exchange("c0 h1 create a access=w share=rwd", created())
        .exchange("c1 h2 open . directory access=r share=rwd", opened());
    let watch = dialogue.send("c1 h2 watch metadata");
    dialogue
        .add(HistoryEvent::Watching(HistoryClientId(1), HistoryHandleId(2)))
        .exchange("c0 h1 resize 3", ModelResponse::SUCCESS);
    assert!(dialogue.is_accepted());
    dialogue.exchange("c0 h1 close", ModelResponse::SUCCESS);
    assert!(!dialogue.is_accepted());
    assert!(
        dialogue
            .clone()
            .respond(watch, modified("a"))
            .exchange("c1 echo", ModelResponse::SUCCESS)
            .is_accepted()
    );
    dialogue.respond(watch, modified("b")).send("c1 h2 watch metadata");
    assert!(!dialogue.is_accepted());
}
