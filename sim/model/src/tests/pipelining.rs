//! Several requests at once on one open.

use holdfast_proto::NtStatus;

use super::{TestDialogue, created, history_in_mode, opened};
use crate::event::{ModelResponse, ModelValue};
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
