//! Fills a table of the state: it takes as many rows as `docs/limits.md` says, refuses the next, and loses none.

mod holder;

use anyhow::{Result, bail, ensure};
use fastrand::Rng;
use holdfast_cluster::command::{
    ClusterCommand, ClusterTimers, Command, FileLocation, LockRange, OpenRef, OpenTerms,
};
use holdfast_cluster::outcome::CommandRefusal::{
    AccessDenied, Exists, InsufficientResources, InvalidParameter,
};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::{CommandEntry, limits};
use holdfast_cluster::version;
use holdfast_proto::types::{AccessMask, FileKey, NodeId, SessionId, ShareId, VolumeId};

use crate::log::{ReplicatedLog, before_join, check_snapshot};
use crate::{samples, tree};

const NODE: NodeId = NodeId(1);
const VOLUME: VolumeId = VolumeId(1);
const SESSION: SessionId = SessionId::new(1, 1);
/// Authenticators that are kept whatever their age, and the age in seconds at which others may be forgotten.
const AUTHENTICATORS_KEPT: u64 = 16_384;
const AUTHENTICATOR_SECONDS: u64 = 600;
/// Changes of names that the log remembers at least.
const NAME_CHANGES_KEPT: usize = 1_024;

const CASES: [fn(&mut LimitCase) -> Result<()>; 14] = [
    holder::opens_and_ids,
    holder::backoffs,
    holder::claims,
    holder::volume_backoffs,
    small_tables,
    groups,
    transactions,
    delegations,
    waits,
    long_paths,
    repeated_submits,
    authenticators,
    name_changes,
    users,
];

/// Checks one group of limits. Consecutive seeds take the groups in turn.
///
/// # Errors
/// A limit is not kept.
pub fn check_limit(seed: u64) -> Result<()> {
    let mut case = LimitCase { log: ReplicatedLog::default(), random: Rng::with_seed(seed) };
    case.perform(samples::bootstrap("x".to_owned(), ClusterTimers::default()))?;
    case.perform(samples::join(NODE, version::NEWEST))?;
    case.perform(Command::Cluster(ClusterCommand::ActivateVersion { version: version::NEWEST }))?;
    case.perform(Command::Cluster(ClusterCommand::PutUser {
        settings: samples::user(samples::USER),
        replace: false,
    }))?;
    case.perform(Command::Cluster(ClusterCommand::PutShare {
        settings: samples::share("data", VOLUME),
        replace: false,
    }))?;
    case.perform(samples::log_on(case.log.incarnation_of(NODE), SESSION, samples::guid(1)))?;
    CASES[seed as usize % CASES.len()](&mut case)?;
    check_snapshot(&case.log.state)
}

/// A cluster with one node, user, share and session.
struct LimitCase {
    log: ReplicatedLog,
    random: Rng,
}

impl LimitCase {
    fn entry(&mut self, command: Command) -> CommandEntry {
        let submitter = match command {
            Command::Cluster(ClusterCommand::JoinNode { node, .. }) => before_join(node),
            _ => self.log.incarnation_of(NODE),
        };
        self.log.new_entry(submitter, command)
    }

    fn submit(&mut self, command: Command) -> Outcome {
        let entry = self.entry(command);
        self.log.apply(&entry).outcome
    }

    fn perform(&mut self, command: Command) -> Result<Outcome> {
        let outcome = self.submit(command);
        ensure!(
            !matches!(outcome, Outcome::Refused(_)),
            "entry {} gets {outcome:?}",
            self.log.index
        );
        Ok(outcome)
    }

    fn expect_refusal(&mut self, command: Command, refusal: CommandRefusal) -> Result<()> {
        let is_refused = self.submit(command) == Outcome::Refused(refusal);
        ensure!(is_refused, "entry {} does not get {refusal:?}", self.log.index);
        Ok(())
    }

    fn open(&mut self, command: Command) -> Result<OpenRef> {
        match self.perform(command)? {
            Outcome::Granted(grant) => Ok(grant.open),
            outcome => bail!("an open gets {outcome:?}"),
        }
    }

    /// Checks that exactly `room` of the numbered commands succeed.
    fn fill(&mut self, room: usize, command: impl Fn(usize) -> Command) -> Result<()> {
        (0..room).try_for_each(|number| self.perform(command(number)).map(drop))?;
        self.expect_refusal(command(room), InsufficientResources)
    }
}

/// A file in the root.
fn numbered_file(number: usize) -> (FileKey, FileLocation) {
    let (root, location) = tree::root(VOLUME);
    (
        FileKey { volume: VOLUME, file: 1_000 + number as u128 },
        tree::child(root, &location, &number.to_string()),
    )
}

fn terms() -> OpenTerms {
    samples::terms(
        SESSION,
        samples::guid(1),
        ShareId(1),
        AccessMask::READ_DATA | AccessMask::DELETE,
    )
}

fn open((file, location): (FileKey, FileLocation)) -> Command {
    Command::OpenFile { terms: terms(), file, location, directory: false }
}

fn rename(open: OpenRef, to: FileLocation) -> Command {
    Command::BeginRename {
        open,
        to,
        replace: None,
        replace_if_exists: false,
        hidden_location: None,
        link: false,
        moves_own_opens: true,
        looked_up_at: None,
    }
}

fn small_tables(case: &mut LimitCase) -> Result<()> {
    case.fill(limits::NODES - 1, |number| {
        samples::join(NodeId(2 + number as u64), version::NEWEST)
    })?;
    case.fill(limits::ADDRESSES, |number| {
        Command::Cluster(ClusterCommand::AddAddress {
            address: [0x2001, 0xdb8, 0, 0, 0, 0, 0, number as u16].into(),
            volume: None,
        })
    })?;
    case.fill(limits::COHERENCE_RECORDS, |number| {
        Command::Cluster(ClusterCommand::RecordCoherence {
            volume: VolumeId(number as u64),
            result: None,
        })
    })?;
    case.fill(limits::SHARES - 1, |number| {
        Command::Cluster(ClusterCommand::PutShare {
            settings: samples::share(number, VOLUME),
            replace: false,
        })
    })
}

fn import(numbers: std::ops::Range<usize>) -> Command {
    Command::Cluster(ClusterCommand::ImportUsers {
        users: numbers.map(samples::user).collect(),
        replace: true,
    })
}

/// An import counts only its new users.
fn users(case: &mut LimitCase) -> Result<()> {
    case.expect_refusal(import(0..limits::IMPORTED_USERS + 1), InvalidParameter)?;
    for first in (1..limits::USERS).step_by(limits::IMPORTED_USERS - case.random.usize(2..50)) {
        case.perform(import(first..limits::USERS.min(first + limits::IMPORTED_USERS)))?;
    }
    case.expect_refusal(import(0..3), InsufficientResources)?;
    case.fill(0, |number| {
        Command::Cluster(ClusterCommand::PutUser {
            settings: samples::user(number),
            replace: false,
        })
    })
}

fn groups(case: &mut LimitCase) -> Result<()> {
    let change = |group: usize, added, removed| {
        Command::Cluster(ClusterCommand::ChangeMembers {
            group: format!("group{group}"),
            added: vec![samples::USER.to_owned(); added],
            removed: vec!["0".to_owned(); removed],
        })
    };
    case.perform(import(0..1))?;
    case.fill(limits::GROUPS, |number| {
        Command::Cluster(ClusterCommand::PutGroup { name: format!("group{number}") })
    })?;
    let added = case.random.usize(2..limits::CHANGED_MEMBERS - 2);
    case.perform(change(0, added, limits::CHANGED_MEMBERS - added))?;
    case.expect_refusal(change(0, added + 1, limits::CHANGED_MEMBERS - added), InvalidParameter)?;
    case.fill(limits::USER_GROUPS, |group| change(group, 1, 0))?;
    case.perform(change(0, 1, 0)).map(drop)
}

fn transactions(case: &mut LimitCase) -> Result<()> {
    let part = |number: usize, changes| {
        Command::Cluster(ClusterCommand::ChangeSettings {
            transaction: 1,
            part: number as u32,
            parts: u32::MAX,
            commands: vec![ClusterCommand::SetAudit { share: None, kinds: 0 }; changes],
            next_rid: 0,
        })
    };
    case.fill(4, |number| part(number, limits::SETTINGS_CHANGES / 4))?;
    case.fill(limits::SETTINGS_PARTS as usize, |number| part(number, 1))
}

fn delegations(case: &mut LimitCase) -> Result<()> {
    let exclusive: fn(_) -> _ = |(dir, location)| Command::Delegate { dir, location };
    let shared = |(dir, location)| Command::DelegateShared { dir, location };
    let kinds = [
        (0, limits::DELEGATIONS, exclusive),
        (limits::DELEGATIONS, limits::SHARED_DELEGATIONS, shared),
    ];
    for (first, count, request) in kinds {
        let end = first + count;
        (first..end)
            .try_for_each(|number| case.perform(request(numbered_file(number))).map(drop))?;
        case.expect_refusal(request(numbered_file(end)), CommandRefusal::InUse)?;
    }
    // A renewal needs no further row.
    case.perform(exclusive(numbered_file(0))).map(drop)
}

fn waits(case: &mut LimitCase) -> Result<()> {
    let open = case.open(open(numbered_file(0)))?;
    let range = LockRange { offset: 0, length: 1, exclusive: true };
    let lock =
        |_| Command::Lock { open, ranges: vec![range], fail_immediately: false, sequence: None };
    case.fill(1 + limits::FILE_WAITS, lock)
}

/// Long paths have a quota for each session, which does not affect usual ones. Their outcomes are remembered up to a
/// total size.
fn long_paths(case: &mut LimitCase) -> Result<()> {
    let long = |number: usize, depth: usize, bytes: usize| {
        let (file, location) = numbered_file(number);
        let path = format!("{}/{number:04}", "x".repeat(bytes - 5));
        (file, FileLocation { ancestors: vec![location.parent; depth].into(), path, ..location })
    };
    case.expect_refusal(open(long(0, limits::ANCESTORS + 1, 9)), InvalidParameter)?;
    case.expect_refusal(open(long(0, 1, limits::PATH_BYTES + 1)), InvalidParameter)?;
    let depth = case.random.usize(1..=limits::ANCESTORS);
    let size = limits::PATH_BYTES + depth * limits::ANCESTOR_BYTES;
    let longest = |number| long(number, depth, limits::PATH_BYTES);
    let room = limits::SESSION_EXCESS_PATH_BYTES as usize / (size - limits::FREE_LOCATION_BYTES);
    let entries: Vec<_> = (0..room).map(|number| case.entry(open(longest(number)))).collect();
    entries.iter().for_each(|entry| drop(case.log.apply(entry)));
    let mut opens: Vec<_> = case.log.state.opens().map(|(_, open)| open.open_ref()).collect();
    ensure!(opens.len() == room);
    let remembered =
        entries.iter().rev().take_while(|entry| case.log.state.outcome_of(entry.submit).is_some());
    ensure!(remembered.count() == limits::LARGE_OUTCOME_BYTES / size);
    case.expect_refusal(open(longest(room)), InsufficientResources)?;
    // A rename gives the long path to both opens of its file.
    case.open(open(numbered_file(room)))?;
    let short = case.open(open(numbered_file(room)))?;
    for closed in opens.drain(..2) {
        case.expect_refusal(rename(short, longest(room + 1).1), InsufficientResources)?;
        case.perform(samples::close(closed))?;
    }
    case.perform(rename(short, longest(room + 1).1))?;
    opens.into_iter().try_for_each(|open| case.perform(samples::close(open)).map(drop))
}

/// A submit is carried out at most once, however late it arrives, and exactly once unless too many others are missing.
fn repeated_submits(case: &mut LimitCase) -> Result<()> {
    let command = Command::Cluster(ClusterCommand::SpreadAddresses);
    let given_up = case.random.usize(1..9);
    let mut applied = Vec::new();
    let mut late = Vec::new();
    for count in [limits::MISSING_SUBMITS, given_up] {
        late.extend((0..count).map(|_| case.entry(command.clone())));
        applied.push(case.entry(command.clone()));
    }
    applied.extend((0..limits::RETAINED_OUTCOMES).map(|_| case.entry(command.clone())));
    applied.iter().for_each(|entry| drop(case.log.apply(entry)));
    check_snapshot(&case.log.state)?;
    for (entries, forgotten) in [(applied, 2), (late, given_up)] {
        for (number, entry) in entries.iter().enumerate() {
            let expected = if number < forgotten {
                Outcome::Refused(InsufficientResources)
            } else {
                Outcome::Done
            };
            ensure!(
                case.log.apply(entry).outcome == expected,
                "submit {} does not get {expected:?}",
                entry.submit.sequence
            );
        }
    }
    Ok(())
}

/// An authenticator is refused for ever, and a new one only if it is as old as one that was forgotten.
fn authenticators(case: &mut LimitCase) -> Result<()> {
    let record = |time, number, now| {
        Command::Cluster(ClusterCommand::RecordAuthenticator { time, digest: [number; 16], now })
    };
    for time in 0..AUTHENTICATORS_KEPT + 10 {
        case.perform(record(time, 0, 0))?;
    }
    let oldest_kept = case.random.u64(2..10);
    case.perform(record(AUTHENTICATOR_SECONDS, 1, oldest_kept + AUTHENTICATOR_SECONDS))?;
    case.expect_refusal(record(oldest_kept - 1, 0, 0), AccessDenied)?;
    case.expect_refusal(record(oldest_kept, 0, 0), Exists)?;
    case.perform(record(oldest_kept, 1, 0)).map(drop)
}

/// An outdated lookup is refused, also once its change is forgotten.
fn name_changes(case: &mut LimitCase) -> Result<()> {
    let terms = OpenTerms { looked_up_at: Some(case.log.state.name_version()), ..terms() };
    let outdated = |(file, location)| Command::OpenFile {
        terms: terms.clone(),
        file,
        location,
        directory: false,
    };
    let count = case.random.usize(2..4) * NAME_CHANGES_KEPT;
    for number in 0..count {
        let open = case.open(open(numbered_file(number)))?;
        let Outcome::DutyStarted { duty } =
            case.perform(rename(open, numbered_file(count + number).1))?
        else {
            bail!("a rename does not begin")
        };
        case.perform(Command::EndDuty { duty: duty.id, done: true })?;
    }
    [0, count - 1].into_iter().try_for_each(|number| {
        case.expect_refusal(outdated(numbered_file(number)), CommandRefusal::PlaceChanged)
    })
}
