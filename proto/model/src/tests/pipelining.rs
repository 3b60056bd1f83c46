//! Several requests at once on one open.

use holdfast_proto::NtStatus;
use holdfast_proto::types::FileAttributes;

use super::{TestDialogue, created, history_in_mode, opened};
use crate::deviation::ModelTolerances;
use crate::event::{ModelFileInfo, ModelResponse, ModelValue};
use crate::history::GenerationMode;

const FILE_CLOSED: ModelResponse = ModelResponse::Status(NtStatus::FILE_CLOSED);
const NOT_FOUND: ModelResponse = ModelResponse::Status(NtStatus::OBJECT_NAME_NOT_FOUND);

#[test]
fn the_size_of_a_close_has_exactly_the_writes_of_its_open_that_succeed() {
    for (written, size, is_right) in [
        (ModelResponse::SUCCESS, 2, true),
        (ModelResponse::SUCCESS, 0, false),
        (FILE_CLOSED, 0, true),
        (FILE_CLOSED, 2, false),
    ] {
        let mut dialogue = TestDialogue::new();
        dialogue.exchange("c0 h1 create a access=rw share=rwd", created());
        let write = dialogue.send("c0 h1 write 0..2 7");
        dialogue.exchange(
            "c0 h1 close with-size pipelined",
            ModelResponse::Closed(ModelValue::Is(size)),
        );
        dialogue.respond(write, written.clone());
        assert_eq!(dialogue.is_accepted(), is_right, "{written:?}, {size}");
    }
}

#[test]
fn a_close_may_lack_its_attributes_only_if_the_storage_can_fail() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=rw share=rwd", created());
    dialogue.exchange("c0 h1 close with-size", ModelResponse::SUCCESS);
    assert!(!dialogue.is_accepted());
    let with_failures = ModelTolerances { failures: true, ..ModelTolerances::of_holdfast() };
    assert!(dialogue.is_accepted_with(with_failures));
}

#[test]
fn a_rename_does_not_take_effect_after_the_close_of_its_open() {
    for (found, renamed, is_right) in [
        (opened(), ModelResponse::SUCCESS, true),
        (NOT_FOUND, FILE_CLOSED, true),
        (NOT_FOUND, ModelResponse::SUCCESS, false),
    ] {
        let mut dialogue = TestDialogue::new();
        dialogue.exchange("c0 h1 create a access=rwd share=rwd", created());
        let rename = dialogue.send("c0 h1 rename b");
        dialogue.exchange("c0 h1 close pipelined", ModelResponse::SUCCESS);
        dialogue.exchange("c1 h2 open b access=r share=rwd", found.clone());
        dialogue.respond(rename, renamed.clone());
        assert_eq!(dialogue.is_accepted(), is_right, "{found:?}, {renamed:?}");
    }
}

/// The response to a query of a file of two blocks that `touch 1` has touched.
fn touched(write_time: ModelValue<u8>) -> ModelResponse {
    ModelResponse::Info(ModelFileInfo {
        size: ModelValue::Is(2),
        links: ModelValue::Is(1),
        delete_pending: ModelValue::Is(false),
        creation_time: ModelValue::Is(1),
        write_time,
        attributes: FileAttributes::NONE,
    })
}

#[test]
fn a_write_under_way_does_not_undo_the_write_time_of_its_open() {
    for (write_time, is_right) in [(ModelValue::Is(1), true), (ModelValue::Any, false)] {
        let mut dialogue = TestDialogue::new();
        dialogue.exchange("c0 h1 create a access=rw share=rwd", created());
        let write = dialogue.send("c0 h1 write 0..2 7");
        dialogue.exchange("c0 h1 touch 1 pipelined", ModelResponse::SUCCESS);
        dialogue.exchange("c0 h1 query pipelined", touched(ModelValue::Any));
        dialogue.respond(write, ModelResponse::SUCCESS);
        dialogue.exchange("c0 h1 close", ModelResponse::SUCCESS);
        dialogue.exchange("c1 h2 stat a", touched(write_time));
        assert_eq!(dialogue.is_accepted(), is_right, "{write_time:?}");
    }
}

#[test]
fn a_write_of_another_open_changes_a_write_time_that_was_set() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=rw share=rwd", created());
    dialogue.exchange("c0 h1 touch 1", ModelResponse::SUCCESS);
    dialogue.exchange("c1 h2 open a access=w share=rwd", opened());
    dialogue.exchange("c1 h2 write 0..2 7", ModelResponse::SUCCESS);
    dialogue.exchange("c0 h1 query", touched(ModelValue::Any));
    assert!(dialogue.is_accepted());
}

#[test]
fn some_histories_pipeline_and_are_read_back() {
    let histories: Vec<_> =
        (0..20).map(|seed| history_in_mode(seed, GenerationMode::Concurrent)).collect();
    assert!(
        histories.iter().any(|history| history.to_string().contains("close with-size pipelined"))
    );
    for history in histories {
        assert_eq!(history.to_string().parse(), Ok(history));
    }
}
