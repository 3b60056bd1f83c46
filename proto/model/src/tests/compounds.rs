//! Several requests in one frame.

use holdfast_proto::NtStatus;

use super::{TestDialogue, created, history_in_mode};
use crate::event::{HistoryEvent, HistoryRequestId, ModelResponse, ModelValue, SentCompound};
use crate::history::{ClientCommand, GenerationMode, History, HistoryStep};

const SUCCESS: ModelResponse = ModelResponse::SUCCESS;
const FILE_CLOSED: ModelResponse = ModelResponse::Status(NtStatus::FILE_CLOSED);
const NOT_FOUND: ModelResponse = ModelResponse::Status(NtStatus::OBJECT_NAME_NOT_FOUND);

impl TestDialogue {
    fn exchange_compound(&mut self, line: &str, responses: &[ModelResponse]) -> &mut TestDialogue {
        let history: History = line.parse().unwrap();
        let HistoryStep::Act(client, ClientCommand::Compound(handle, compound), _) =
            &history.steps[0]
        else {
            panic!("{line}")
        };
        let operations = self.clients.compound_for(*client, *handle, compound).unwrap();
        let ids: Vec<HistoryRequestId> =
            operations.into_iter().map(|operation| self.submit(*client, operation)).collect();
        let is_related = compound.is_related;
        let sent = SentCompound { first: ids[0], last: ids[ids.len() - 1], is_related };
        self.add(HistoryEvent::Compounded(sent));
        for (id, response) in ids.into_iter().zip(responses) {
            self.respond(id, response.clone());
        }
        self
    }
}

#[test]
fn only_the_close_of_an_unrelated_compound_may_overtake_its_write() {
    let closed = |size| ModelResponse::Closed(ModelValue::Is(size));
    for (kind, responses, is_right) in [
        ("", [SUCCESS, closed(2)], true),
        ("", [SUCCESS, closed(0)], false),
        ("", [FILE_CLOSED, closed(0)], false),
        ("unrelated", [FILE_CLOSED, closed(0)], true),
        ("unrelated", [SUCCESS, closed(0)], false),
    ] {
        let mut dialogue = TestDialogue::new();
        dialogue.exchange("c0 h1 create a access=rw share=rwd", created());
        let line = format!("c0 h1 compound {kind} write 0..2 7 ; close with-size");
        dialogue.exchange_compound(&line, &responses);
        assert_eq!(dialogue.is_accepted(), is_right, "{kind} {responses:?}");
    }
}

#[test]
fn the_requests_behind_a_failed_create_fail() {
    for (later, is_right) in [(NOT_FOUND, true), (FILE_CLOSED, true), (SUCCESS, false)] {
        let mut dialogue = TestDialogue::new();
        let line = "c0 h1 compound open a access=w share=rwd ; write 0..2 7 ; close";
        dialogue.exchange_compound(line, &[NOT_FOUND, later.clone(), later.clone()]);
        assert_eq!(dialogue.is_accepted(), is_right, "{later:?}");
    }
}

#[test]
fn compounds_without_rules_are_no_steps() {
    for line in [
        "c0 h1 compound close ; query",
        "c0 h1 compound lock 0..1 wait ; close",
        "c0 h1 compound unrelated open a access=r share=- ; close",
        "c0 h1 compound query ; open a access=r share=-",
        "c0 h1 compound query twice ; close",
    ] {
        assert!(line.parse::<History>().is_err(), "{line}");
    }
}

#[test]
fn some_histories_have_compounds_or_a_second_channel_and_are_read_back() {
    let mut text = String::new();
    for history in (0..40).map(|seed| history_in_mode(seed, GenerationMode::Concurrent)) {
        text += &history.to_string();
        assert_eq!(history.to_string().parse(), Ok(history));
    }
    for words in ["compound unrelated", "compound open", "second-channel"] {
        assert!(text.contains(words), "{words}");
    }
}
