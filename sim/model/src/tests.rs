//! The judge accepts what the specification allows, and nothing else. Histories survive their text.

use fastrand::Rng;
use holdfast_proto::NtStatus;
use holdfast_proto::types::{CreateAction, LeaseState};

use crate::deviation::{Deviation, Tolerances};
use crate::event::{Break, CacheGrant, Event, Grant, Message, Reply, RequestId, Value};
use crate::history::{
    Clients, Command, Features, History, Mode, Step, SyntaxError, Topology, generate,
};
use crate::judge::{Judge, Rejection};
use crate::model::Model;
use crate::operation::{ClientId, Durability, LeaseId, LeaseNumber, Operation};

const SHARING_VIOLATION: Reply = Reply::Status(NtStatus::SHARING_VIOLATION);

/// Events as a server under test might produce them.
#[derive(Clone, Default)]
struct Dialogue {
    events: Vec<Event>,
    clients: Clients,
}

impl Dialogue {
    /// Two clients have logged on to a continuously available share.
    fn new() -> Dialogue {
        let mut dialogue = Dialogue::default();
        dialogue.log_on(0).log_on(1);
        dialogue
    }

    fn add(&mut self, event: Event) -> &mut Dialogue {
        self.clients.observe(&event);
        self.events.push(event);
        self
    }

    fn log_on(&mut self, client: u8) -> &mut Dialogue {
        let id = self.submit(ClientId(client), Operation::LogOn { continuously_available: true });
        self.answer(id, Reply::SUCCESS)
    }

    fn submit(&mut self, client: ClientId, operation: Operation) -> RequestId {
        let id = RequestId(self.events.len() as u32);
        self.add(Event::Sent(client, id, operation));
        id
    }

    fn send(&mut self, line: &str) -> RequestId {
        let history: History = line.parse().unwrap();
        let Step::Act(client, command, _) = &history.steps[0] else { panic!("{line}") };
        let operation = self.clients.operation(*client, command, &Model::default()).unwrap();
        self.submit(*client, operation)
    }

    fn answer(&mut self, id: RequestId, reply: Reply) -> &mut Dialogue {
        let client = self.clients.requests[&id].0;
        self.add(Event::Received(client, Message::Response(id, reply)))
    }

    fn ask(&mut self, line: &str, reply: Reply) -> &mut Dialogue {
        let id = self.send(line);
        self.answer(id, reply)
    }

    fn is_right_with(&self, tolerances: Tolerances) -> bool {
        let judged = Judge::with_hindsight(tolerances, &self.events, 1_000);
        assert_ne!(judged.as_ref().err(), Some(&Rejection::TooManyStates));
        judged.is_ok()
    }

    fn is_right(&self) -> bool {
        self.is_right_with(Tolerances::of_holdfast())
    }
}

fn grant(action: CreateAction) -> Grant {
    Grant {
        action: Value::Is(action),
        size: Value::Is(0),
        caching: CacheGrant::NONE,
        durability: Value::Is(Durability::Volatile),
    }
}

fn created() -> Reply {
    Reply::Opened(grant(CreateAction::Created))
}

fn opened() -> Reply {
    Reply::Opened(grant(CreateAction::Opened))
}

fn created_with(state: LeaseState, durability: Durability) -> Reply {
    let caching = CacheGrant { state, epoch: Value::Is(1), is_breaking: Value::Is(false) };
    Reply::Opened(Grant {
        caching,
        durability: Value::Is(durability),
        ..grant(CreateAction::Created)
    })
}

fn break_of_first_lease(from: LeaseState, to: LeaseState) -> Event {
    let lease = LeaseId::Key(ClientId(0), LeaseNumber(1));
    Event::Received(
        ClientId(0),
        Message::Break(Break { lease, from, to, epoch: 2, needs_acknowledgement: true }),
    )
}

#[test]
fn a_writer_stays_out_of_a_file_that_shares_only_reading() {
    let mut dialogue = Dialogue::new();
    dialogue.ask("c0 h1 create a access=r share=r", created());
    let writer = "c1 h2 open A access=w share=rwd";
    assert!(dialogue.clone().ask(writer, SHARING_VIOLATION).is_right());
    assert!(!dialogue.ask(writer, opened()).is_right());
}

#[test]
fn a_read_sees_a_write_unless_they_overlap() {
    let mut dialogue = Dialogue::new();
    dialogue.ask("c0 h1 create a access=w share=rwd", created());
    dialogue.ask("c1 h2 open a access=r share=rwd", opened());
    let write = dialogue.send("c0 h1 write 0..1 7");
    let read = "c1 h2 read 0..1";
    let old = Reply::Status(NtStatus::END_OF_FILE);
    let new = Reply::Data(vec![7]);
    assert!(dialogue.clone().ask(read, old.clone()).answer(write, Reply::SUCCESS).is_right());
    assert!(dialogue.clone().ask(read, new.clone()).answer(write, Reply::SUCCESS).is_right());
    assert!(!dialogue.clone().answer(write, Reply::SUCCESS).ask(read, old.clone()).is_right());
    assert!(!dialogue.ask(read, new).ask(read, old).answer(write, Reply::SUCCESS).is_right());
}

#[test]
fn of_two_concurrent_creates_exactly_one_succeeds() {
    let mut dialogue = Dialogue::new();
    let first = dialogue.send("c0 h1 create a access=w share=rwd");
    let second = dialogue.send("c1 h2 create A access=w share=rwd");
    let collision = Reply::Status(NtStatus::OBJECT_NAME_COLLISION);
    assert!(dialogue.clone().answer(first, collision.clone()).answer(second, created()).is_right());
    assert!(!dialogue.clone().answer(first, created()).answer(second, created()).is_right());
    assert!(!dialogue.answer(first, collision.clone()).answer(second, collision).is_right());
}

#[test]
fn an_open_waits_for_the_break_of_a_write_lease() {
    let mut dialogue = Dialogue::new();
    let lease = created_with(LeaseState::RWH, Durability::Volatile);
    dialogue.ask("c0 h1 create a access=rw share=rwd lease=RWH key=1", lease);
    let open = dialogue.send("c1 h2 open a access=r share=rwd");
    assert!(!dialogue.is_right(), "the break is missing");
    dialogue.add(break_of_first_lease(LeaseState::RWH, LeaseState::RH));
    assert!(dialogue.is_right());
    assert!(!dialogue.clone().answer(open, opened()).is_right());
    dialogue.ask("c0 h1 acknowledge", Reply::SUCCESS);
    assert!(!dialogue.is_right(), "the response is missing");
    assert!(dialogue.answer(open, opened()).is_right());
}

#[test]
fn a_rename_that_has_waited_sees_the_opens_that_came_meanwhile() {
    let mut dialogue = Dialogue::new();
    let lease = created_with(LeaseState::RH, Durability::Volatile);
    dialogue.ask("c0 h1 create a access=r share=rwd lease=RH key=1", lease);
    dialogue.ask("c1 h2 open a access=d share=rwd", opened());
    let rename = dialogue.send("c1 h2 rename b replace");
    dialogue.add(break_of_first_lease(LeaseState::RH, LeaseState::READ));
    dialogue.ask("c0 h3 create b access=w share=-", created());
    dialogue.ask("c0 h1 acknowledge", Reply::SUCCESS);
    assert!(dialogue.clone().answer(rename, SHARING_VIOLATION).is_right());
    assert!(!dialogue.answer(rename, Reply::SUCCESS).is_right());
}

#[test]
fn an_overwrite_that_has_waited_may_still_overwrite() {
    let mut dialogue = Dialogue::new();
    let lease = created_with(LeaseState::RWH, Durability::Volatile);
    dialogue.ask("c0 h1 create a access=rw share=d lease=RWH key=1", lease);
    let open = dialogue.send("c1 h2 open a access=r share=rwd");
    dialogue.add(break_of_first_lease(LeaseState::RWH, LeaseState::RW));
    let overwrite = dialogue.send("c1 h3 overwrite a access=r share=rwd");
    dialogue
        .ask("c0 echo", Reply::SUCCESS)
        .ask("c0 h1 close", Reply::SUCCESS)
        .answer(open, opened());
    assert!(dialogue.answer(overwrite, Reply::Opened(grant(CreateAction::Overwritten))).is_right());
}

#[test]
fn a_failure_may_take_a_durable_open_but_no_persistent_one() {
    for (word, durability) in
        [("durable", Durability::Durable), ("persistent", Durability::Persistent)]
    {
        let mut dialogue = Dialogue::new();
        let create = format!("c0 h1 create a access=w share=- lease=RH key=1 {word}");
        dialogue.ask(&create, created_with(LeaseState::RH, durability));
        dialogue.add(Event::Disconnected(ClientId(0))).log_on(0);
        dialogue.ask("c0 h1 reclaim", Reply::Status(NtStatus::OBJECT_NAME_NOT_FOUND));
        assert!(!dialogue.is_right());
        let with_failures = Tolerances { failures: true, ..Tolerances::of_holdfast() };
        assert_eq!(dialogue.is_right_with(with_failures), durability == Durability::Durable);
    }
}

#[test]
fn an_unanswered_write_takes_effect_before_the_next_logon_or_never() {
    let mut dialogue = Dialogue::new();
    dialogue.ask("c0 h1 create a access=w share=rwd", created());
    dialogue.ask("c1 h2 open a access=r share=rwd", opened());
    dialogue.send("c0 h1 write 0..1 7");
    dialogue.add(Event::Disconnected(ClientId(0))).log_on(0);
    let read = "c1 h2 read 0..1";
    assert!(dialogue.clone().ask(read, Reply::Data(vec![7])).is_right());
    assert!(dialogue.ask(read, Reply::Status(NtStatus::END_OF_FILE)).is_right());
    assert!(!dialogue.ask(read, Reply::Data(vec![7])).is_right());
}

#[test]
fn a_failure_may_lose_an_unflushed_write_only_with_its_open() {
    let tolerances =
        Tolerances { failures: true, volatile_writes: true, ..Tolerances::of_holdfast() };
    let is_right = |continuously_available, is_flushed, is_reclaimed| {
        let mut dialogue = Dialogue::new();
        let writer = ClientId(2);
        let log_on = Operation::LogOn { continuously_available };
        let id = dialogue.submit(writer, log_on.clone());
        dialogue.answer(id, Reply::SUCCESS);
        let durable = created_with(LeaseState::RH, Durability::Durable);
        dialogue.ask("c2 h1 create a access=w share=rwd lease=RH key=1 durable", durable);
        dialogue.ask("c2 h1 write 0..1 7", Reply::SUCCESS);
        if is_flushed {
            dialogue.ask("c2 h1 flush", Reply::SUCCESS);
        }
        dialogue.add(Event::Disconnected(writer));
        let id = dialogue.submit(writer, log_on);
        dialogue.answer(id, Reply::SUCCESS);
        if is_reclaimed {
            let Reply::Opened(grant) = created_with(LeaseState::RH, Durability::Durable) else {
                unreachable!()
            };
            dialogue.ask("c2 h1 reclaim", Reply::Opened(grant));
        }
        // The file is empty again.
        dialogue.ask("c1 h2 open a access=r share=rwd", opened());
        dialogue.is_right_with(tolerances.clone())
    };
    assert!(is_right(false, false, false));
    assert!(!is_right(true, false, false));
    assert!(!is_right(false, true, false));
    assert!(!is_right(false, false, true));
}

#[test]
fn a_deviation_is_tolerated_only_if_it_is_named() {
    let mut dialogue = Dialogue::new();
    dialogue.ask("c0 h1 create a access=d share=rwd", created());
    dialogue.ask("c1 h2 create b access=r share=rwd", created());
    dialogue.ask("c0 h1 rename b replace", Reply::SUCCESS);
    assert!(!dialogue.is_right_with(Tolerances::default()));
    let deviations = [Deviation::ReplaceOpenFile].into();
    assert!(dialogue.is_right_with(Tolerances { deviations, ..Tolerances::default() }));
}

#[test]
fn the_guarantees_list_each_deviation_of_holdfast() {
    let page = include_str!("../../../docs/guarantees.md");
    for deviation in Deviation::ALL {
        let is_listed = page.contains(&format!("| `{deviation}` | {} |", deviation.section()));
        assert_eq!(is_listed, Deviation::OF_HOLDFAST.contains(deviation), "{deviation}");
    }
}

fn history_of(seed: u64) -> History {
    let topology = Topology { nodes: 3, shares: vec![true, false], features: Features::ALL };
    generate(seed, Mode::of_seed(seed), &topology)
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
        "c0 h1 open long-name access=r share=r",
        "c0 h1 open . directory access=d share=r",
        "c0 h1 open a access=r share=r lease=H key=1",
        "pause 11000000us",
        "block-size 0",
    ];
    for line in lines {
        let text = format!("c0 echo # fine\n\n{line}\n");
        assert_eq!(text.parse::<History>(), Err(SyntaxError { line: 3 }), "{line}");
    }
}

#[test]
fn the_model_has_an_outcome_for_whatever_a_dialogue_says() {
    let tolerances = Tolerances::of_holdfast();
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
        let mut model = Model::default();
        let mut clients = Clients::default();
        for (step, number) in steps.zip(0..) {
            let Step::Act(client, command, _) = step else { continue };
            let operation = match command {
                Command::LogOn { .. } => Some(Operation::LogOn { continuously_available: true }),
                command => clients.operation(client, &command, &model),
            };
            let Some(operation) = operation else { continue };
            clients.observe(&Event::Sent(client, RequestId(number), operation.clone()));
            model.submit(client, RequestId(number), operation);
            while let Some(outcomes) = model.due_step(&tolerances) {
                model = random.choice(outcomes).expect("each step has an outcome");
            }
            for (client, message) in model.take_outbox() {
                clients.observe(&Event::Received(client, message));
            }
        }
    }
}
