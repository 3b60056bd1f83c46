//! The judge accepts what the specification allows, and nothing else. Histories survive their text.

mod compounds;
mod macs;
mod metadata;
mod other_servers;
mod pipelining;
mod power_cuts;
mod races;
mod reclaims;
mod scale_out;

use std::time::Duration;

use fastrand::Rng;
use holdfast_proto::NtStatus;
use holdfast_proto::types::{CreateAction, LeaseState};

use crate::deviation::{Deviation, ModelTolerances};
use crate::event::{
    BreakNotification, CacheGrant, CreateGrant, HistoryEvent, HistoryRequestId, ModelResponse,
    ModelValue, ServerMessage,
};
use crate::failure_time::last_healthy_position;
use crate::history::{
    ClientCommand, ClientTracker, GenerationMode, History, HistoryStep, HistorySyntaxError,
    ServerFeature, ServerTopology, generate,
};
use crate::judge::{JudgeRejection, LinearizabilityJudge, SearchLimits};
use crate::model::ServerModel;
use crate::operation::{
    ClientOperation, HistoryClientId, HistoryHandleId, LeaseNumber, ModelDurability, ModelLeaseId,
    ShareKind,
};

const AVAILABLE_SHARE: ShareKind = ShareKind { continuously_available: true, scale_out: false };
const SEARCH_LIMITS: SearchLimits = SearchLimits { states: 1_000, duration: Duration::MAX };
const SHARING_VIOLATION: ModelResponse = ModelResponse::Status(NtStatus::SHARING_VIOLATION);

/// Events as a server under test might produce them.
#[derive(Clone, Default)]
struct TestDialogue {
    events: Vec<HistoryEvent>,
    clients: ClientTracker,
}

impl TestDialogue {
    /// Two clients have logged on to a continuously available share.
    fn new() -> TestDialogue {
        let mut dialogue = TestDialogue::default();
        dialogue.log_on(0).log_on(1);
        dialogue
    }

    fn add(&mut self, event: HistoryEvent) -> &mut TestDialogue {
        self.clients.observe(&event);
        self.events.push(event);
        self
    }

    fn log_on(&mut self, client: u8) -> &mut TestDialogue {
        let id =
            self.submit(HistoryClientId(client), ClientOperation::LogOn { share: AVAILABLE_SHARE });
        self.respond(id, ModelResponse::SUCCESS)
    }

    fn submit(&mut self, client: HistoryClientId, operation: ClientOperation) -> HistoryRequestId {
        let id = HistoryRequestId(self.events.len() as u32);
        self.add(HistoryEvent::Sent(client, id, operation));
        id
    }

    fn send(&mut self, line: &str) -> HistoryRequestId {
        let history: History = line.parse().unwrap();
        let HistoryStep::Act(client, command, _) = &history.steps[0] else { panic!("{line}") };
        let operation =
            self.clients.operation_for(*client, command, &ServerModel::default()).unwrap();
        let id = self.submit(*client, operation);
        if self.clients.uses_old_file_id(command) {
            self.add(HistoryEvent::UsedOldFileId(id));
        }
        id
    }

    fn respond(&mut self, id: HistoryRequestId, response: ModelResponse) -> &mut TestDialogue {
        let client = self.clients.requests[&id].0;
        self.add(HistoryEvent::Received(client, ServerMessage::Response(id, response)))
    }

    fn exchange(&mut self, line: &str, response: ModelResponse) -> &mut TestDialogue {
        let id = self.send(line);
        self.respond(id, response)
    }

    fn is_accepted_with(&self, tolerances: ModelTolerances) -> bool {
        let result =
            LinearizabilityJudge::search_exhaustively(tolerances, &self.events, SEARCH_LIMITS);
        assert_ne!(result.as_ref().err(), Some(&JudgeRejection::TooManyStates));
        result.is_ok()
    }

    /// True if the events are accepted for Holdfast, but not without this one of its deviations.
    fn needs(&self, deviation: Deviation) -> bool {
        let mut tolerances = ModelTolerances::of_holdfast();
        tolerances.deviations.remove(&deviation);
        self.is_accepted() && !self.is_accepted_with(tolerances)
    }

    fn is_accepted(&self) -> bool {
        self.is_accepted_with(ModelTolerances::of_holdfast())
    }
}

fn grant(action: CreateAction) -> CreateGrant {
    CreateGrant {
        action: ModelValue::Is(action),
        size: ModelValue::Is(0),
        caching: CacheGrant::NONE,
        durability: ModelValue::Is(ModelDurability::Volatile),
    }
}

fn created() -> ModelResponse {
    ModelResponse::Opened(grant(CreateAction::Created))
}

fn opened() -> ModelResponse {
    ModelResponse::Opened(grant(CreateAction::Opened))
}

fn opened_with(state: LeaseState, epoch: u16) -> ModelResponse {
    let caching =
        CacheGrant { state, epoch: ModelValue::Is(epoch), is_breaking: ModelValue::Is(false) };
    ModelResponse::Opened(CreateGrant { caching, ..grant(CreateAction::Opened) })
}

fn overwritten() -> ModelResponse {
    ModelResponse::Opened(grant(CreateAction::Overwritten))
}

fn created_with(state: LeaseState, durability: ModelDurability) -> ModelResponse {
    let caching =
        CacheGrant { state, epoch: ModelValue::Is(1), is_breaking: ModelValue::Is(false) };
    ModelResponse::Opened(CreateGrant {
        caching,
        durability: ModelValue::Is(durability),
        ..grant(CreateAction::Created)
    })
}

fn break_of_first_lease(from: LeaseState, to: LeaseState) -> HistoryEvent {
    let lease = ModelLeaseId::Key(HistoryClientId(0), LeaseNumber(1));
    HistoryEvent::Received(
        HistoryClientId(0),
        ServerMessage::BreakNotification(BreakNotification {
            lease,
            from,
            to,
            epoch: 2,
            needs_acknowledgement: from != LeaseState::READ,
        }),
    )
}

#[test]
fn a_writer_stays_out_of_a_file_that_shares_only_reading() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=r share=r", created());
    let writer = "c1 h2 open A access=w share=rwd";
    assert!(dialogue.clone().exchange(writer, SHARING_VIOLATION).is_accepted());
    assert!(!dialogue.exchange(writer, opened()).is_accepted());
}

#[test]
fn a_read_sees_a_write_unless_they_overlap() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=w share=rwd", created());
    dialogue.exchange("c1 h2 open a access=r share=rwd", opened());
    let write = dialogue.send("c0 h1 write 0..1 7");
    let read = "c1 h2 read 0..1";
    let old = ModelResponse::Status(NtStatus::END_OF_FILE);
    let new = ModelResponse::Data(vec![7]);
    assert!(
        dialogue
            .clone()
            .exchange(read, old.clone())
            .respond(write, ModelResponse::SUCCESS)
            .is_accepted()
    );
    assert!(
        dialogue
            .clone()
            .exchange(read, new.clone())
            .respond(write, ModelResponse::SUCCESS)
            .is_accepted()
    );
    assert!(
        !dialogue
            .clone()
            .respond(write, ModelResponse::SUCCESS)
            .exchange(read, old.clone())
            .is_accepted()
    );
    assert!(
        !dialogue
            .exchange(read, new)
            .exchange(read, old)
            .respond(write, ModelResponse::SUCCESS)
            .is_accepted()
    );
}

#[test]
fn of_two_concurrent_creates_exactly_one_succeeds() {
    let mut dialogue = TestDialogue::new();
    let first = dialogue.send("c0 h1 create a access=w share=rwd");
    let second = dialogue.send("c1 h2 create A access=w share=rwd");
    let collision = ModelResponse::Status(NtStatus::OBJECT_NAME_COLLISION);
    assert!(
        dialogue.clone().respond(first, collision.clone()).respond(second, created()).is_accepted()
    );
    assert!(!dialogue.clone().respond(first, created()).respond(second, created()).is_accepted());
    assert!(!dialogue.respond(first, collision.clone()).respond(second, collision).is_accepted());
}

#[test]
fn an_open_waits_for_the_break_of_a_write_lease() {
    let mut dialogue = TestDialogue::new();
    let lease = created_with(LeaseState::RWH, ModelDurability::Volatile);
    dialogue.exchange("c0 h1 create a access=rw share=rwd lease=RWH key=1", lease);
    let open = dialogue.send("c1 h2 open a access=r share=rwd");
    assert!(!dialogue.is_accepted(), "the break is missing");
    dialogue.add(break_of_first_lease(LeaseState::RWH, LeaseState::RH));
    assert!(dialogue.is_accepted());
    assert!(!dialogue.clone().respond(open, opened()).is_accepted());
    dialogue.exchange("c0 h1 acknowledge", ModelResponse::SUCCESS);
    assert!(!dialogue.is_accepted(), "the response is missing");
    assert!(dialogue.respond(open, opened()).is_accepted());
}

#[test]
fn a_rename_that_has_waited_sees_the_opens_that_came_meanwhile() {
    let mut dialogue = TestDialogue::new();
    let lease = created_with(LeaseState::RH, ModelDurability::Volatile);
    dialogue.exchange("c0 h1 create a access=r share=rwd lease=RH key=1", lease);
    dialogue.exchange("c1 h2 open a access=d share=rwd", opened());
    let rename = dialogue.send("c1 h2 rename b replace");
    dialogue.add(break_of_first_lease(LeaseState::RH, LeaseState::READ));
    dialogue.exchange("c0 h3 create b access=w share=-", created());
    dialogue.exchange("c0 h1 acknowledge", ModelResponse::SUCCESS);
    assert!(dialogue.clone().respond(rename, SHARING_VIOLATION).is_accepted());
    assert!(!dialogue.respond(rename, ModelResponse::SUCCESS).is_accepted());
}

#[test]
fn a_replacing_rename_waits_only_for_a_client_that_is_connected() {
    let mut dialogue = TestDialogue::new();
    let lease = created_with(LeaseState::RH, ModelDurability::Persistent);
    dialogue.exchange("c0 h1 create a access=r share=rwd lease=RH key=1 persistent", lease);
    dialogue.exchange("c1 h2 create b access=d share=rwd", created());
    let rename = dialogue.send("c1 h2 rename a replace");
    dialogue.add(break_of_first_lease(LeaseState::RH, LeaseState::READ));
    assert!(!dialogue.clone().respond(rename, ModelResponse::SUCCESS).is_accepted());
    dialogue.add(HistoryEvent::Disconnected(HistoryClientId(0)));
    assert!(dialogue.respond(rename, ModelResponse::SUCCESS).needs(Deviation::ReplaceOpenFile));
}

#[test]
fn an_overwrite_that_has_waited_may_still_overwrite() {
    let mut dialogue = TestDialogue::new();
    let lease = created_with(LeaseState::RWH, ModelDurability::Volatile);
    dialogue.exchange("c0 h1 create a access=rw share=d lease=RWH key=1", lease);
    let open = dialogue.send("c1 h2 open a access=r share=rwd");
    dialogue.add(break_of_first_lease(LeaseState::RWH, LeaseState::RW));
    let overwrite = dialogue.send("c1 h3 overwrite a access=r share=rwd");
    dialogue
        .exchange("c0 echo", ModelResponse::SUCCESS)
        .exchange("c0 h1 close", ModelResponse::SUCCESS)
        .respond(open, opened());
    assert!(dialogue.respond(overwrite, overwritten()).is_accepted());
}

#[test]
fn a_request_may_begin_a_break_before_its_cancel_arrives() {
    let mut dialogue = TestDialogue::new();
    let lease = created_with(LeaseState::RWH, ModelDurability::Volatile);
    dialogue.exchange("c0 h1 create a access=rw share=rwd lease=RWH key=1", lease);
    let open = dialogue.send("c1 h2 open a access=r share=rwd");
    dialogue.add(HistoryEvent::Cancelled(HistoryClientId(1), open));
    dialogue.add(break_of_first_lease(LeaseState::RWH, LeaseState::RH));
    assert!(!dialogue.is_accepted(), "a cancelled request does not go on waiting");
    dialogue.exchange("c0 h1 acknowledge", ModelResponse::SUCCESS);
    assert!(dialogue.respond(open, opened()).is_accepted());
}

#[test]
fn a_break_may_wait_for_the_response_that_grants_its_lease() {
    let mut dialogue = TestDialogue::new();
    let ModelResponse::Opened(created) = created_with(LeaseState::RH, ModelDurability::Volatile)
    else {
        unreachable!()
    };
    let opened = ModelResponse::Opened(CreateGrant {
        action: ModelValue::Is(CreateAction::Opened),
        ..created
    });
    dialogue.exchange("c0 h1 open . directory access=r share=rwd lease=RH key=1", opened);
    dialogue.send("c1 h2 open . directory access=r share=wd");
    dialogue.add(break_of_first_lease(LeaseState::RH, LeaseState::READ));
    // Its response waits until the first lease can be broken further.
    dialogue.send("c1 h3 create d directory access=r share=rwd lease=R key=3");
    dialogue.send("c0 h4 create d/e directory access=r share=rwd");
    let not_found = ModelResponse::Status(NtStatus::OBJECT_NAME_NOT_FOUND);
    assert!(dialogue.exchange("c0 h5 open d/e/a access=r share=rwd", not_found).is_accepted());
}

#[test]
fn a_response_may_have_a_new_size_with_the_old_lease_only_before_the_break() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c1 h1 create a access=w share=rwd", created());
    let open = dialogue.send("c0 h2 open a access=r share=rwd lease=RH key=1");
    let resize = dialogue.send("c1 h1 resize 5");
    let caching = CacheGrant {
        state: LeaseState::RH,
        epoch: ModelValue::Is(1),
        is_breaking: ModelValue::Is(false),
    };
    let opened = ModelResponse::Opened(CreateGrant {
        size: ModelValue::Is(5),
        caching,
        ..grant(CreateAction::Opened)
    });
    dialogue.respond(open, opened).add(break_of_first_lease(LeaseState::RH, LeaseState::NONE));
    assert!(dialogue.respond(resize, ModelResponse::SUCCESS).is_accepted());

    let second_open = dialogue.send("c0 h3 open a access=r share=rwd lease=RH key=1");
    let stale = CreateGrant { size: ModelValue::Is(5), caching, ..grant(CreateAction::Opened) };
    assert!(!dialogue.respond(second_open, ModelResponse::Opened(stale)).is_accepted());
}

#[test]
fn a_close_owes_no_break_to_a_directory_that_its_file_has_left() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create d directory access=- share=rwd", created());
    dialogue.exchange("c1 h2 create a access=w share=rwd", created());
    let caching = CacheGrant {
        state: LeaseState::READ,
        epoch: ModelValue::Is(1),
        is_breaking: ModelValue::Is(false),
    };
    let leased = ModelResponse::Opened(CreateGrant { caching, ..grant(CreateAction::Opened) });
    dialogue.exchange("c0 h3 open . directory access=r share=rwd lease=R key=1", leased.clone());
    dialogue.exchange("c0 h4 open a access=d share=rwd lease=R key=4 parent=1", leased);
    dialogue.exchange("c1 h2 set attributes=h", ModelResponse::SUCCESS);
    assert!(!dialogue.clone().exchange("c1 h2 close", ModelResponse::SUCCESS).is_accepted());
    dialogue.exchange("c0 h4 rename d/a", ModelResponse::SUCCESS);
    assert!(dialogue.exchange("c1 h2 close", ModelResponse::SUCCESS).is_accepted());
}

#[test]
fn a_break_may_be_missing_only_if_a_close_ends_its_lease() {
    let mut dialogue = TestDialogue::new();
    let lease = created_with(LeaseState::RH, ModelDurability::Volatile);
    dialogue.exchange("c0 h1 create a access=d share=rwd lease=RH key=1 delete-on-close", lease);
    let overwrite = dialogue.send("c1 h2 overwrite a access=w share=rwd");
    assert!(!dialogue.clone().respond(overwrite, overwritten()).is_accepted());
    dialogue.exchange("c0 h1 close", ModelResponse::SUCCESS);
    assert!(dialogue.respond(overwrite, overwritten()).is_accepted());
}

#[test]
fn a_break_may_be_missing_if_its_lease_is_closed_after_it_began() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c1 h1 create a access=d share=rwd", created());
    let delete = dialogue.send("c1 h1 delete");
    let caching = CacheGrant {
        state: LeaseState::RH,
        epoch: ModelValue::Is(1),
        is_breaking: ModelValue::Is(true),
    };
    let breaking = ModelResponse::Opened(CreateGrant { caching, ..grant(CreateAction::Opened) });
    dialogue.exchange("c0 h2 open a access=r share=rwd lease=RH key=1", breaking);
    assert!(!dialogue.is_accepted());
    dialogue.exchange("c0 h2 close", ModelResponse::SUCCESS);
    assert!(dialogue.respond(delete, ModelResponse::SUCCESS).is_accepted());
}

#[test]
fn an_upgrade_may_be_withheld_only_while_a_break_is_on_its_way() {
    let mut dialogue = TestDialogue::new();
    let lease = created_with(LeaseState::READ, ModelDurability::Volatile);
    dialogue.exchange("c0 h1 create a access=r share=rwd lease=R key=1", lease);
    let overwrite = dialogue.send("c1 h2 overwrite a access=w share=rwd");
    let notification = break_of_first_lease(LeaseState::READ, LeaseState::NONE);
    let upgrade = "c0 h3 open a access=r share=rwd lease=RH key=1";
    let caching = CacheGrant {
        state: LeaseState::NONE,
        epoch: ModelValue::Is(2),
        is_breaking: ModelValue::Is(false),
    };
    let withheld = ModelResponse::Opened(CreateGrant { caching, ..grant(CreateAction::Opened) });

    let mut afterwards = dialogue.clone();
    afterwards.add(notification.clone()).respond(overwrite, overwritten());
    assert!(!afterwards.exchange(upgrade, withheld.clone()).is_accepted());

    let overlapping = dialogue.send(upgrade);
    dialogue.add(notification).respond(overwrite, overwritten()).respond(overlapping, withheld);
    assert!(dialogue.needs(Deviation::NoUpgradeDuringNotification));
}

#[test]
fn an_overwrite_that_has_waited_as_an_open_may_create_the_file_anew() {
    let mut dialogue = TestDialogue::new();
    let create = "c0 h1 create a access=rd share=r lease=RW key=1 delete-on-close";
    dialogue.exchange(create, created_with(LeaseState::RW, ModelDurability::Volatile));
    let overwrite = dialogue.send("c1 h2 overwrite-if a access=r share=rwd");
    dialogue.add(break_of_first_lease(LeaseState::RW, LeaseState::READ));
    dialogue.exchange("c0 h1 close", ModelResponse::SUCCESS);
    assert!(!dialogue.clone().respond(overwrite, opened()).is_accepted());
    assert!(dialogue.respond(overwrite, created()).is_accepted());
}

#[test]
fn an_overwrite_may_truncate_late_but_before_its_response() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=rwd share=rwd", created());
    dialogue.exchange("c0 h1 write 0..1 7", ModelResponse::SUCCESS);
    let overwrite = dialogue.send("c1 h2 overwrite a access=w share=rwd");
    dialogue.exchange("c0 h1 delete", ModelResponse::SUCCESS);
    dialogue.exchange("c0 h1 read 0..1", ModelResponse::Data(vec![7]));
    assert!(dialogue.respond(overwrite, overwritten()).needs(Deviation::LateTruncation));
    assert!(!dialogue.exchange("c0 h1 read 0..1", ModelResponse::Data(vec![7])).is_accepted());
}

#[test]
fn a_file_may_be_opened_before_it_has_the_stream_for_which_it_is_created() {
    let mut dialogue = TestDialogue::new();
    let stream = dialogue.send("c0 h1 create a:s access=w share=rw");
    dialogue.exchange("c1 h2 open a access=d share=rwd", opened());
    assert!(!dialogue.clone().respond(stream, created()).is_accepted());
    assert!(dialogue.respond(stream, SHARING_VIOLATION).needs(Deviation::FileBeforeStream));
}

#[test]
fn a_failure_may_take_a_durable_open_but_no_persistent_one() {
    for (word, durability) in
        [("durable", ModelDurability::Durable), ("persistent", ModelDurability::Persistent)]
    {
        let mut dialogue = TestDialogue::new();
        let create = format!("c0 h1 create a access=w share=- lease=RH key=1 {word}");
        dialogue.exchange(&create, created_with(LeaseState::RH, durability));
        dialogue.add(HistoryEvent::Disconnected(HistoryClientId(0))).log_on(0);
        dialogue.exchange("c0 h1 reclaim", ModelResponse::Status(NtStatus::OBJECT_NAME_NOT_FOUND));
        assert!(!dialogue.is_accepted());
        let with_failures = ModelTolerances { failures: true, ..ModelTolerances::of_holdfast() };
        assert_eq!(
            dialogue.is_accepted_with(with_failures),
            durability == ModelDurability::Durable
        );
    }
}

#[test]
fn a_replay_may_leave_a_second_open_only_if_that_is_for_attributes() {
    for (access, may_stay) in [("-", true), ("r", false)] {
        let mut dialogue = TestDialogue::new();
        dialogue.send(&format!("c0 h1 create a access={access} share=rwd lease=RH key=1 durable"));
        dialogue.add(HistoryEvent::Disconnected(HistoryClientId(0))).log_on(0);
        dialogue.exchange("c0 h1 reclaim", ModelResponse::Status(NtStatus::OBJECT_NAME_COLLISION));
        // The lease key is still taken.
        let refusal = ModelResponse::Status(NtStatus::INVALID_PARAMETER);
        dialogue.exchange("c0 h2 create b access=r share=rwd lease=RH key=1", refusal);
        assert_eq!(dialogue.is_accepted(), may_stay);
    }
}

#[test]
fn an_unanswered_write_takes_effect_before_the_next_logon_or_never() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=w share=rwd", created());
    dialogue.exchange("c1 h2 open a access=r share=rwd", opened());
    dialogue.send("c0 h1 write 0..1 7");
    dialogue.add(HistoryEvent::Disconnected(HistoryClientId(0))).log_on(0);
    let read = "c1 h2 read 0..1";
    assert!(dialogue.clone().exchange(read, ModelResponse::Data(vec![7])).is_accepted());
    assert!(dialogue.exchange(read, ModelResponse::Status(NtStatus::END_OF_FILE)).is_accepted());
    assert!(!dialogue.exchange(read, ModelResponse::Data(vec![7])).is_accepted());
}

#[test]
fn a_node_with_unflushed_writes_is_healthy_only_while_it_uses_its_mount() {
    let volatile = ModelTolerances { volatile_writes: true, ..ModelTolerances::of_holdfast() };
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=w share=rwd", created());
    let mut shows_health = |line, tolerances: &ModelTolerances| {
        let sent_at = dialogue.events.len();
        let events = dialogue.exchange(line, ModelResponse::SUCCESS).events.iter().enumerate();
        last_healthy_position(events, HistoryClientId(0), tolerances) == Some(sent_at)
    };
    assert!(shows_health("c0 echo", &volatile));
    assert!(shows_health("c0 h1 write 0..1 7", &volatile));
    assert!(!shows_health("c0 echo", &volatile));
    assert!(shows_health("c0 echo", &ModelTolerances::of_holdfast()));
    assert!(shows_health("c0 h1 flush", &volatile));
    assert!(shows_health("c0 echo", &volatile));
}

#[test]
fn a_failure_may_lose_an_unflushed_write_only_with_its_open() {
    let tolerances =
        ModelTolerances { failures: true, volatile_writes: true, ..ModelTolerances::of_holdfast() };
    let is_accepted = |continuously_available, is_flushed, is_reclaimed| {
        let mut dialogue = TestDialogue::new();
        let writer = HistoryClientId(2);
        let log_on = ClientOperation::LogOn {
            share: ShareKind { continuously_available, scale_out: false },
        };
        let id = dialogue.submit(writer, log_on.clone());
        dialogue.respond(id, ModelResponse::SUCCESS);
        let durable = created_with(LeaseState::RH, ModelDurability::Durable);
        dialogue.exchange("c2 h1 create a access=w share=rwd lease=RH key=1 durable", durable);
        dialogue.exchange("c2 h1 write 0..1 7", ModelResponse::SUCCESS);
        if is_flushed {
            dialogue.exchange("c2 h1 flush", ModelResponse::SUCCESS);
        }
        dialogue.add(HistoryEvent::Disconnected(writer));
        let id = dialogue.submit(writer, log_on);
        dialogue.respond(id, ModelResponse::SUCCESS);
        if is_reclaimed {
            let ModelResponse::Opened(grant) =
                created_with(LeaseState::RH, ModelDurability::Durable)
            else {
                unreachable!()
            };
            dialogue.exchange("c2 h1 reclaim", ModelResponse::Opened(grant));
        }
        // The file is empty again.
        dialogue.exchange("c1 h2 open a access=r share=rwd", opened());
        dialogue.is_accepted_with(tolerances.clone())
    };
    assert!(is_accepted(false, false, false));
    assert!(!is_accepted(true, false, false));
    assert!(!is_accepted(false, true, false));
    assert!(!is_accepted(false, false, true));
}

#[test]
fn a_failure_may_delay_the_removal_of_a_deleted_stream_but_not_undo_it() {
    let with_failures = || ModelTolerances { failures: true, ..ModelTolerances::of_holdfast() };
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a:s access=d share=rwd delete-on-close", created()).log_on(0);
    let pending = ModelResponse::Status(NtStatus::DELETE_PENDING);
    dialogue.exchange("c1 h2 open a:s access=r share=rwd", pending);
    assert!(dialogue.is_accepted_with(with_failures()) && !dialogue.is_accepted());
    dialogue.exchange("c1 h3 open a:s access=r share=rwd", opened());
    assert!(!dialogue.is_accepted_with(with_failures()));
}

#[test]
fn a_deviation_is_tolerated_only_if_it_is_named() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 create a access=d share=rwd", created());
    dialogue.exchange("c1 h2 create b access=r share=rwd", created());
    dialogue.exchange("c0 h1 rename b replace", ModelResponse::SUCCESS);
    assert!(!dialogue.is_accepted_with(ModelTolerances::default()));
    let deviations = [Deviation::ReplaceOpenFile].into();
    assert!(
        dialogue.is_accepted_with(ModelTolerances { deviations, ..ModelTolerances::default() })
    );
}

#[test]
fn the_manual_lists_each_deviation_of_holdfast() {
    let page = include_str!("../../../docs/defects.md");
    for deviation in Deviation::ALL {
        let is_listed = page.contains(&format!("| `{deviation}` | {} |", deviation.section()))
            || page.contains(&format!("\n- `{deviation}`: "));
        assert_eq!(is_listed, Deviation::OF_HOLDFAST.contains(deviation), "{deviation}");
    }
}

fn history_of(seed: u64) -> History {
    history_in_mode(seed, GenerationMode::of_seed(seed))
}

fn history_in_mode(seed: u64, mode: GenerationMode) -> History {
    let topology = ServerTopology {
        nodes: 3,
        shares: vec![AVAILABLE_SHARE, ShareKind::default()],
        features: ServerFeature::ALL.into(),
        allows_macs: true,
    };
    generate(seed, mode, &topology)
}

#[test]
fn a_history_is_read_back_from_its_dialogue() {
    for seed in 0..100 {
        let history = history_of(seed);
        assert_eq!(history.to_string().parse(), Ok(history_of(seed)));
        assert_ne!(history, history_of(seed + 1));
    }
}

#[test]
fn a_line_that_is_no_step_is_refused_with_its_number() {
    let lines = [
        "c0 h1 read 0..17",
        "c0 h1 close now",
        "c0 h1 lock batch=1 wait",
        "c0 h1 lock 0..1 sequence=16",
        "c0 h1 open a access=r share=r version=1",
        "c0 h1 open long-name access=r share=r",
        "c0 h1 open . directory access=d share=r",
        "c0 h1 open a access=r share=r lease=H key=1",
        "c0 h1 open a access=- share=r write-dac",
        "c0 h1 open d directory access=r share=r attributes=h",
        "c0 h1 deny access=d",
        "pause 11000000us",
        "block-size 0",
    ];
    for line in lines {
        let text = format!("c0 echo # fine\n\n{line}\n");
        assert_eq!(text.parse::<History>(), Err(HistorySyntaxError { line: 3 }), "{line}");
    }
}

/// Hands the request of a step to the model, if it has one that makes sense now.
fn submit_step(
    model: &mut ServerModel,
    clients: &mut ClientTracker,
    step: HistoryStep,
    id: HistoryRequestId,
) {
    let HistoryStep::Act(client, command, _) = step else { return };
    let operation = match command {
        ClientCommand::LogOn { .. } => Some(ClientOperation::LogOn { share: AVAILABLE_SHARE }),
        command => clients.operation_for(client, &command, model),
    };
    let Some(operation) = operation else { return };
    clients.observe(&HistoryEvent::Sent(client, id, operation.clone()));
    model.submit(client, id, operation);
}

#[test]
fn the_search_prunes_no_state_that_leads_to_the_response_of_a_create() {
    let tolerances = ModelTolerances::of_holdfast();
    let mut checked_states = 0;
    for seed in 0..300 {
        let mut random = Rng::with_seed(seed);
        let mut model = ServerModel::default();
        let mut clients = ClientTracker::default();
        let mut performed = Vec::new();
        for (step, number) in history_of(seed).steps.into_iter().zip(0..) {
            submit_step(&mut model, &mut clients, step, HistoryRequestId(number));
            while random.u8(..4) > 0
                && let Some(next) = random.choice(model.successors(&tolerances))
            {
                model = next;
                performed.extend(model.performed_creates().map(|create| (create, model.clone())));
            }
            for (client, message) in model.take_outbox() {
                if let ServerMessage::Response(id, ModelResponse::Opened(grant)) = &message {
                    for ((_, handle), state) in performed.extract_if(.., |((it, _), _)| it == id) {
                        assert!(state.may_describe_as(handle, grant), "seed {seed}, {handle}");
                        checked_states += 1;
                    }
                }
                clients.observe(&HistoryEvent::Received(client, message));
            }
        }
    }
    assert!(checked_states > 1000);
}

#[test]
fn the_model_has_an_outcome_for_whatever_a_dialogue_says() {
    let tolerances = ModelTolerances::of_holdfast();
    for seed in 0..60 {
        let mut random = Rng::with_seed(seed);
        let text = history_of(seed).to_string();
        let words: Vec<&str> = text.split_whitespace().collect();
        let mut mutate =
            |word| if random.u8(..8) == 0 { words[random.usize(..words.len())] } else { word };
        let lines: Vec<String> = text
            .lines()
            .map(|line| line.split(' ').map(&mut mutate).collect::<Vec<_>>().join(" "))
            .collect();
        let steps = lines
            .iter()
            .filter_map(|line| line.parse::<History>().ok())
            .flat_map(|history| history.steps);
        let mut model = ServerModel::default();
        let mut clients = ClientTracker::default();
        for (step, number) in steps.zip(0..) {
            submit_step(&mut model, &mut clients, step, HistoryRequestId(number));
            while let Some(outcomes) = model.due_step(&tolerances) {
                model = random.choice(outcomes).expect("each step has an outcome");
            }
            for (client, message) in model.take_outbox() {
                clients.observe(&HistoryEvent::Received(client, message));
            }
        }
    }
}

#[test]
fn only_a_change_that_overlaps_the_acknowledgement_keeps_its_own_level_two_oplock() {
    let mut dialogue = TestDialogue::new();
    let caching = CacheGrant { state: LeaseState::RW, ..CacheGrant::NONE };
    let exclusive = ModelResponse::Opened(CreateGrant { caching, ..grant(CreateAction::Created) });
    dialogue.exchange("c0 h1 create a access=w share=rwd oplock=RW", exclusive);
    let open = dialogue.send("c1 h2 open a access=r share=rwd");
    let notification = BreakNotification {
        lease: ModelLeaseId::Oplock(HistoryHandleId(1)),
        from: LeaseState::RW,
        to: LeaseState::READ,
        epoch: 0,
        needs_acknowledgement: true,
    };
    dialogue.add(HistoryEvent::Received(
        HistoryClientId(0),
        ServerMessage::BreakNotification(notification),
    ));

    let mut overlapping = dialogue.clone();
    let resize = overlapping.send("c0 h1 resize 2");
    overlapping.exchange("c0 h1 acknowledge", ModelResponse::SUCCESS).respond(open, opened());
    assert!(
        overlapping
            .respond(resize, ModelResponse::SUCCESS)
            .needs(Deviation::ChangeDuringOplockBreak)
    );

    dialogue.exchange("c0 h1 acknowledge", ModelResponse::SUCCESS).respond(open, opened());
    assert!(!dialogue.exchange("c0 h1 resize 2", ModelResponse::SUCCESS).is_accepted());
}

#[test]
fn a_request_may_fail_before_its_open_is_closed_but_a_watch_is_cleaned_up_after_that() {
    let is_accepted = |status| {
        let mut dialogue = TestDialogue::new();
        dialogue.exchange("c0 h1 create d directory access=r share=-", created());
        let watch = dialogue.send("c0 h1 watch");
        let close = dialogue.send("c0 h1 close");
        dialogue
            .respond(watch, ModelResponse::Status(status))
            .exchange("c1 h2 open d directory access=r share=rwd", SHARING_VIOLATION)
            .respond(close, ModelResponse::SUCCESS)
            .is_accepted()
    };
    assert!(is_accepted(NtStatus::FILE_CLOSED));
    assert!(!is_accepted(NtStatus::NOTIFY_CLEANUP));
}

#[test]
fn a_search_that_runs_out_of_time_decides_nothing() {
    let mut dialogue = TestDialogue::new();
    dialogue.exchange("c0 h1 open a access=r share=rwd", SHARING_VIOLATION);
    let search = |duration| {
        let limits = SearchLimits { duration, ..SEARCH_LIMITS };
        LinearizabilityJudge::search_exhaustively(
            ModelTolerances::of_holdfast(),
            &dialogue.events,
            limits,
        )
        .err()
    };
    assert_eq!(search(Duration::MAX), Some(JudgeRejection::Impossible));
    assert_eq!(search(Duration::ZERO), Some(JudgeRejection::TooManyStates));
}

#[test]
fn a_watch_that_a_pending_deletion_has_ended_owes_no_changes() {
    let may_miss_a_change = |mut dialogue: TestDialogue| {
        dialogue.exchange("c1 h2 create d/a access=r share=rwd", created()).send("c0 h1 watch");
        dialogue.is_accepted()
    };
    let mut refused = TestDialogue::new();
    refused.exchange("c0 h1 create d directory access=rd share=rwd", created());
    let mut watching = refused.clone();
    refused
        .exchange("c0 h1 delete", ModelResponse::SUCCESS)
        .exchange("c0 h1 watch", ModelResponse::Status(NtStatus::DELETE_PENDING))
        .exchange("c0 h1 undelete", ModelResponse::SUCCESS);
    assert!(may_miss_a_change(refused));

    let watch = watching.send("c0 h1 watch");
    watching
        .add(HistoryEvent::Watching(HistoryClientId(0), HistoryHandleId(1)))
        .add(HistoryEvent::Cancelled(HistoryClientId(0), watch))
        .respond(watch, ModelResponse::Status(NtStatus::CANCELLED));
    assert!(!may_miss_a_change(watching.clone()));
    watching
        .exchange("c0 h1 delete", ModelResponse::SUCCESS)
        .exchange("c0 h1 undelete", ModelResponse::SUCCESS);
    assert!(may_miss_a_change(watching));
}
