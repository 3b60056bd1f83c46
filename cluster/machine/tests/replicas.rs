//! Random commands on three replicas. One applies entries directly, one after encoding and decoding them, and one is
//! sometimes restored from a snapshot. They must agree on everything, keep the invariants, and keep what must hold
//! between two entries.

#[path = "replicas/addresses.rs"]
mod addresses;
#[path = "replicas/fences.rs"]
mod fences;
#[path = "replicas/machine_account.rs"]
mod machine_account;
#[path = "replicas/open_metadata.rs"]
mod open_metadata;
#[path = "replicas/rng.rs"]
mod rng;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_machine::command::*;
use holdfast_machine::effect::Effect;
use holdfast_machine::encoding::{decode_entry, decode_snapshot, encode_entry, encode_snapshot};
use holdfast_machine::log_time::LogTime;
use holdfast_machine::outcome::Outcome;
use holdfast_machine::state::{
    ClusterState, CommandEntry, DeadlineAction, LeaseId, Open, level_of_state,
};
use holdfast_machine::version::NEWEST;
use holdfast_proto::types::*;

use fences::file;
use rng::{SeededRng, guid, location};

struct RandomWorkload {
    rng: SeededRng,
    state: ClusterState,
    decoded_replica: ClusterState,
    restored_replica: ClusterState,
    index: u64,
    sequence: u64,
    counter: u32,
    waiting: BTreeSet<SubmitId>,
    /// The last open that each CREATE has made.
    created_opens: BTreeMap<(ClientGuid, CreateGuid), OpenId>,
    /// Number of commands after which the replicas are compared and their invariants checked.
    check_interval: u64,
    outcomes: BTreeMap<&'static str, u64>,
}

impl RandomWorkload {
    fn incarnations(&self) -> Vec<NodeIncarnation> {
        self.state
            .nodes()
            .filter(|(_, record)| !record.has_ended())
            .map(|(node, record)| record.node_incarnation(node))
            .collect()
    }

    fn lease(&mut self) -> Option<LeaseRequest> {
        let rng = &mut self.rng;
        rng.chance(70).then(|| LeaseRequest {
            key: guid(b'k', rng.below(4)),
            state: [LeaseState::RWH, LeaseState::RH, LeaseState::RW, LeaseState::READ]
                [rng.below(4) as usize],
            parent_key: rng.chance(30).then(|| guid(b'k', rng.below(4))),
            epoch: rng.below(3) as u16,
            version: 2,
        })
    }

    fn terms(&mut self, session: SessionId) -> OpenTerms {
        let lease = self.lease();
        let app_instance = self.app_instance();
        let client_guid =
            self.state.session(session).map_or(Guid::ZERO, |session| session.client_guid);
        let rng = &mut self.rng;
        let access = AccessMask([1, 2, 3, 0x1_0003, 0x80][rng.below(5) as usize]);
        let durability = match rng.below(3) {
            0 => OpenDurability::None,
            1 => OpenDurability::Durable { timeout_millis: rng.below(3) * 700 },
            _ => OpenDurability::Persistent { timeout_millis: rng.below(3) * 900 },
        };
        let create_options =
            if rng.chance(10) { CreateOptions::DELETE_ON_CLOSE } else { CreateOptions::NONE };
        OpenTerms {
            session,
            client_guid,
            owner: Sid { authority: 5, sub_authorities: vec![rng.below(20) as u32 / 19] },
            share: ShareId(1),
            desired_access_raw: access,
            access,
            share_access: ShareAccess([7, 7, 7, 3, 1, 0][rng.below(6) as usize]),
            disposition: CreateDisposition::OPEN_IF,
            create_options_raw: create_options,
            create_options,
            file_attributes: FileAttributes::NORMAL,
            durability,
            create_guid: rng.chance(80).then(|| guid(b'g', rng.below(40))),
            replay: rng.chance(30),
            lease,
            oplock: if lease.is_none() { [0, 1, 8, 9][rng.below(4) as usize] } else { 0 },
            channel_sequence: rng.below(4) as u16,
            continuously_available: rng.chance(80),
            app_instance,
            may_read: rng.chance(80),
            has_hard_links: false,
            is_apple_client: false,
            looked_up_at: None,
        }
    }

    /// True if deletions and renames concern single names of a file. Some nodes offer no location for replaced files.
    fn uses_per_name_operations(&self) -> bool {
        self.state.version() >= NEWEST && !self.index.is_multiple_of(5)
    }

    fn submit(&mut self, incarnation: NodeIncarnation) -> SubmitId {
        self.sequence += 1;
        SubmitId {
            node: incarnation.node,
            incarnation: incarnation.number,
            sequence: self.sequence,
        }
    }

    /// Returns a command that is mostly valid, from a node that mostly may submit it.
    fn next_command(&mut self) -> (NodeIncarnation, Command) {
        let incarnations = self.incarnations();
        let submitters = self.submitters();
        let Some(incarnation) = self.rng.pick(&submitters) else { return self.join() };
        match self.rng.below(100) {
            0 => self.join(),
            1 => (incarnation, self.node_command(&incarnations)),
            2..=7 => {
                self.counter += 1;
                let prefix = self.state.node(incarnation.node).unwrap().session_prefix;
                let session = SessionId::new(prefix, self.counter);
                let client_guid = guid(b'c', self.rng.below(4));
                let user = "user".to_owned();
                let path = self.path();
                let dialect = 0x311;
                let domain_sid = None;
                let log_on = Command::LogOn {
                    incarnation,
                    session,
                    user,
                    client_guid,
                    dialect,
                    path,
                    domain_sid,
                };
                (incarnation, log_on)
            }
            8..=40 => self.session_command(incarnation),
            41..=75 => self.open_command(incarnation),
            76..=85 => self.lease_command(incarnation),
            86..=94 => self.storage_step_command(incarnation),
            95 => self.address_command(incarnation),
            96 if self.rng.chance(30) => {
                let kind = VolumeTroubleKind::Stalled;
                let stalled = |volume| VolumeTrouble {
                    volume: VolumeId(volume),
                    kind,
                    reason: String::new(),
                };
                let troubles = (1..=self.rng.below(3)).map(stalled).collect();
                (incarnation, Command::Cluster(ClusterCommand::ReportVolumes { troubles }))
            }
            97 if self.state.version() >= NEWEST => (incarnation, self.machine_account_command()),
            _ => (incarnation, Command::Tick),
        }
    }

    fn session_command(&mut self, incarnation: NodeIncarnation) -> (NodeIncarnation, Command) {
        let sessions: Vec<SessionId> = self.state.node_sessions(incarnation).collect();
        let Some(session) = self.rng.pick(&sessions) else { return (incarnation, Command::Tick) };
        let client_guid = self.state.session(session).unwrap().client_guid;
        let command = match self.rng.below(20) {
            0 => Command::EndSession {
                session,
                reason: [
                    SessionEndReason::ConnectionLost,
                    SessionEndReason::LogOff,
                    SessionEndReason::Closed,
                ][self.rng.below(3) as usize],
            },
            1 => {
                let opens = self.state.session_opens(session).take(2).collect();
                Command::CloseOpens { session, opens }
            }
            2..=7 => {
                let opens: Vec<OpenId> = self.state.opens().map(|(_, open)| open.id).collect();
                let Some(id) = self.rng.pick(&opens) else { return (incarnation, Command::Tick) };
                let open = self.state.open(id).unwrap();
                let lease = open.lease_key.map(|key| LeaseRequest {
                    key,
                    state: LeaseState::RWH,
                    parent_key: None,
                    epoch: 0,
                    version: 2,
                });
                Command::ReconnectOpen {
                    open: id,
                    session,
                    client_guid,
                    owner: open.owner.as_ref().clone(),
                    share: open.share,
                    create_guid: self.rng.chance(90).then(|| open.create_guid.unwrap_or_default()),
                    persistent: open.is_persistent(),
                    lease,
                    path: open.location.path.clone(),
                    channel_sequence: 1,
                }
            }
            8..=13 => {
                let location = location(&mut self.rng);
                let target = self.rng.chance(40).then(|| self.file_at(&location, false));
                let is_staged =
                    target.is_none() && self.state.version() >= NEWEST && self.rng.chance(50);
                let staged = is_staged.then(|| StagedFile {
                    file: FileKey { file: u128::from(self.index) << 32, ..location.parent },
                    name: Guid::ZERO,
                });
                Command::BeginCreate {
                    terms: self.terms(session),
                    location,
                    target,
                    directory: false,
                    staged,
                }
            }
            _ => {
                let location = location(&mut self.rng);
                let directory = self.rng.chance(10);
                let file = match directory {
                    true => file(2 - location.parent.volume.0 % 2),
                    false => self.file_at(&location, false),
                };
                Command::OpenFile { terms: self.terms(session), file, location, directory }
            }
        };
        (incarnation, command)
    }

    fn open_command(&mut self, incarnation: NodeIncarnation) -> (NodeIncarnation, Command) {
        let opens: Vec<OpenId> = self.state.node_opens(incarnation).collect();
        let Some(id) = self.rng.pick(&opens) else { return (incarnation, Command::Tick) };
        let mut open = self.state.open(id).unwrap().open_ref();
        let rng = &mut self.rng;
        open.generation -= u64::from(rng.chance(3));
        let range = |rng: &mut SeededRng| LockRange {
            offset: rng.below(4) * 5,
            length: rng.below(12),
            exclusive: rng.chance(60),
        };
        let sequence = rng
            .chance(30)
            .then(|| LockSequence { index: 1 + rng.below(2) as u8, number: rng.below(3) as u8 });
        let changed = CompletionFilter::SIZE;
        let directory = self
            .state
            .file_of_open(id)
            .filter(|file| self.state.file(*file).unwrap().is_directory());
        let empty_at = directory.and_then(|directory| self.state.directory_version(directory));
        let command = match rng.below(19) {
            0..=1 => {
                let abandoned = rng.chance(30);
                let unchanged = rng.chance(50);
                Command::CloseOpen { open, abandoned, empty_at, unchanged, changed }
            }
            2 => Command::ReleaseOpen { open },
            3 => Command::GrantBarrierPassed { open },
            4..=5 => Command::BreakForIo { open },
            6..=8 => {
                let fail_immediately = rng.chance(50);
                let count = if fail_immediately { 1 + rng.below(3) } else { 1 };
                let ranges = (0..count).map(|_| range(rng)).collect();
                Command::Lock { open, ranges, fail_immediately, sequence }
            }
            9 => Command::Unlock { open, ranges: vec![range(rng)], sequence },
            10 => {
                let file =
                    self.state.file_of_open(id).and_then(|file| self.state.file(file)).unwrap();
                let mine = file.locks().iter().find(|lock| lock.open == id);
                let ranges = mine.map(|lock| lock.range).into_iter().collect();
                Command::Unlock { open, ranges, sequence: None }
            }
            11 => Command::SetDeletePending { open, pending: rng.chance(60), empty_at },
            17 if rng.chance(50) => {
                Command::BreakDirectoryLeases { dir: self.state.file_of_open(id).unwrap() }
            }
            17 => Command::BreakListing { open },
            15..=16 => {
                Command::AckOplockBreak { open, level: [0, 1, 1, 8, 255][rng.below(5) as usize] }
            }
            12..=13 => self.rename_command(open),
            _ => self.metadata_command(open),
        };
        (incarnation, command)
    }

    fn rename_command(&mut self, open: OpenRef) -> Command {
        let volume = self.state.file_of_open(open.open).unwrap().volume;
        let to = loop {
            let to = location(&mut self.rng);
            if to.parent.volume == volume {
                break to;
            }
        };
        let replace = self.rng.chance(30).then(|| self.file_at(&to, false));
        let replace_if_exists = self.rng.chance(80);
        let hidden_location = replace
            .filter(|_| self.uses_per_name_operations())
            .map(|_| rng::hidden_location(volume));
        let link = self.uses_per_name_operations() && self.index.is_multiple_of(3);
        let moves_own_opens = self.uses_per_name_operations();
        Command::BeginRename {
            open,
            to,
            replace,
            replace_if_exists,
            hidden_location,
            link,
            moves_own_opens,
            looked_up_at: None,
        }
    }

    fn lease_command(&mut self, incarnation: NodeIncarnation) -> (NodeIncarnation, Command) {
        let breaking: Vec<LeaseId> = self
            .state
            .files()
            .flat_map(|(_, file)| file.leases())
            .filter(|(_, lease)| lease.pending_notification().is_some() || self.rng.below(10) == 0)
            .map(|(id, _)| id)
            .collect();
        let Some(LeaseId { client_guid, key }) = self.rng.pick(&breaking) else {
            return (incarnation, Command::Tick);
        };
        let (_, lease) = self.state.lease(LeaseId { client_guid, key }).unwrap();
        let to = lease.breaking.map_or(LeaseState::NONE, |breaking| breaking.target());
        let epoch = lease.epoch;
        let instance = lease.instance;
        let command = match self.rng.below(5) {
            0..=1 => Command::BreakSent { incarnation, client_guid, key, instance, epoch },
            2..=3 => match key {
                LeaseName::Key(key) => Command::AckLeaseBreak { client_guid, key, state: to },
                LeaseName::Oplock(open) => {
                    let open = self.state.open(open).unwrap().open_ref();
                    Command::AckOplockBreak { open, level: level_of_state(to).0 }
                }
            },
            _ => Command::WithdrawLease { client_guid, key, instance, state: LeaseState::READ },
        };
        (incarnation, command)
    }

    fn storage_step_command(&mut self, incarnation: NodeIncarnation) -> (NodeIncarnation, Command) {
        let intents: Vec<IntentId> = self.state.intents().map(|(id, _)| id).collect();
        let duties: Vec<DutyId> = self.state.duties().map(|record| record.duty.id).collect();
        let waits: Vec<SubmitId> = self.state.waits().map(|(_, wait)| wait.submit).collect();
        match self.rng.below(10) {
            0 => match self.rng.pick(&waits) {
                Some(wait) => {
                    let incarnation = NodeIncarnation { node: wait.node, number: wait.incarnation };
                    (incarnation, Command::CancelWait { wait })
                }
                None => (incarnation, Command::Tick),
            },
            1..=3 => match self.rng.pick(&duties) {
                Some(duty) => {
                    let owner = self.state.duty(duty).unwrap().owner;
                    (owner, Command::EndDuty { duty, done: self.rng.chance(80) })
                }
                None => (incarnation, Command::Tick),
            },
            _ => match self.rng.pick(&intents) {
                Some(intent) => {
                    let found = self.state.intent(intent).unwrap();
                    let owner = found.owner;
                    let location = found.location.clone();
                    let is_staged = found.staged.is_some();
                    let file = found
                        .target
                        .or(found.staged.map(|staged| staged.file))
                        .unwrap_or_else(|| self.file_at(&location, true));
                    let action = CreateAction::Created;
                    let command = match self.rng.below(10) {
                        0 => Command::FailCreate { intent, untouched: false },
                        1 => Command::EndCreate { intent, file },
                        _ if is_staged => Command::EndCreate { intent, file },
                        _ => Command::GrantCreate { intent, file, action, location },
                    };
                    (owner, command)
                }
                None => (incarnation, Command::Tick),
            },
        }
    }

    fn step(&mut self) {
        let (incarnation, command) = self.next_command();
        let submit = self.submit(incarnation);
        let elapsed_nanos = match command {
            Command::Tick => self.rng.below(600) * 1_000_000,
            _ => 0,
        };
        let entry = CommandEntry { elapsed_nanos, submit, command };
        self.index += 1;
        let before = self.state.clone();
        let applied = self.state.apply(self.index, &entry);
        let decoded = decode_entry(&encode_entry(&entry)).unwrap();
        assert_eq!(decoded, entry);
        assert_eq!(self.decoded_replica.apply(self.index, &decoded), applied);
        assert_eq!(self.restored_replica.apply(self.index, &entry), applied);
        if self.index.is_multiple_of(self.check_interval) {
            assert!(self.state == self.decoded_replica && self.state == self.restored_replica);
            self.state
                .check_invariants()
                .unwrap_or_else(|error| panic!("{}: {entry:?}: {error}", self.index));
        }
        if self.rng.chance(5) {
            let bytes = encode_snapshot(&self.state);
            self.restored_replica = decode_snapshot(&bytes).unwrap();
            assert_eq!(self.restored_replica, self.state);
            assert_eq!(encode_snapshot(&self.restored_replica), bytes);
        }
        self.count_outcome(&applied.outcome);
        for effect in &applied.effects {
            if let Effect::WaitResolved { wait, outcome } = effect {
                assert!(
                    self.waiting.remove(wait) || entry.submit == *wait,
                    "{wait:?} is settled twice"
                );
                self.count_outcome(outcome);
            }
        }
        if matches!(applied.outcome, Outcome::Waiting(_)) && self.state.wait(submit).is_some() {
            self.waiting.insert(submit);
        }
        let state = &self.state;
        self.waiting.retain(|wait| state.wait(*wait).is_some());
        assert_eq!(self.waiting.len(), state.waits().count());
        self.check_transition(&before);
        self.check_fence(&before, &entry);
        self.check_machine_account(&before, &entry.command, &applied.outcome);
    }

    fn count_outcome(&mut self, outcome: &Outcome) {
        let name = match outcome {
            Outcome::Done => "done",
            Outcome::Refused(_) => "refused",
            Outcome::Waiting(_) => "waiting",
            Outcome::Granted(grant) if grant.reattached => "attached",
            Outcome::Granted(_) => "granted",
            Outcome::Intent { .. } => "intent",
            Outcome::OwnedBy { .. } => "owned",
            Outcome::AppInstanceConflict { .. } => "left",
            Outcome::Locked { .. } => "locked",
            Outcome::LeasesBroken { .. } => "broken",
            Outcome::Closed { duty: Some(_) } => "closed with a duty",
            Outcome::DutyStarted { .. } => "begun",
            _ => "other",
        };
        *self.outcomes.entry(name).or_default() += 1;
    }

    /// Checks what must hold between one state and the next.
    fn check_transition(&mut self, before: &ClusterState) {
        assert!(self.state.time() >= before.time());
        for (address, record) in self.state.addresses().iter() {
            // An address changes its holder only after the holder has released it, or has ended.
            let then = before.address_holder(address);
            let requested =
                before.addresses().get(address).is_some_and(|then| then.moving_to.is_some());
            if let Some(then) = then.filter(|then| record.holder != Some(*then)) {
                assert!(
                    requested || !self.state.is_active(then),
                    "{address} was taken from {then:?}"
                );
            }
        }
        for (_, open) in self.state.opens() {
            let Some(earlier) = before.open(open.id) else {
                if let Some(create_guid) = open.create_guid {
                    let made = self.created_opens.insert((open.client_guid, create_guid), open.id);
                    assert!(
                        made.and_then(|other| self.state.open(other))
                            // The open may have been reattached under another ClientGuid, or have been used. In both
                            // cases the CREATE is a new one.
                            .is_none_or(|other| {
                                other.client_guid != open.client_guid || other.used
                            }),
                        "one CREATE made {made:?} and {}",
                        open.id
                    );
                }
                continue;
            };
            assert!(open.generation >= earlier.generation);
            // An open never moves from one node to another without being released first.
            if let (Some(now), Some(then)) = (open.bound_to(), earlier.bound_to()) {
                assert_eq!(now, then, "{} was taken from its server", open.id);
                assert_eq!(open.generation, earlier.generation);
            }
        }
        for (file, open) in before.opens() {
            // The open of a staged create is withdrawn if its file never gets a name.
            let gone = self.state.open(open.id).is_none() && before.staged_intent(file).is_none();
            if gone && let Some(deadline) = before.expiry_of(open) {
                assert!(
                    !open_metadata::is_protected_until_deadline(open)
                        || deadline <= self.state.time(),
                    "{} was closed before its deadline",
                    open.id
                );
            }
        }
        for (_, file) in self.state.files() {
            for (id, lease) in file.leases() {
                if let Some((_, earlier)) = before.lease(id) {
                    let risen = lease.epoch.wrapping_sub(earlier.epoch);
                    // An acknowledgement and a withdrawal change only the state. A lease that ended and was granted
                    // again begins with its client's epoch.
                    assert!(risen <= 3 || lease.epoch <= 3, "{id:?}: epoch fell");
                }
            }
        }
    }
}

fn bootstrap(state: &mut ClusterState) {
    let submit = SubmitId { node: NodeId(1), incarnation: Incarnation(0), sequence: 0 };
    let timers = ClusterTimers {
        break_ack_millis: 900,
        break_ack_persistent_millis: 1_500,
        contender_wait_millis: 4_000,
        persistent_millis: 2_000,
        durable_millis: 1_000,
        durable_max_millis: 3_000,
        lost_opens_per_entry: 0,
    };
    let share = |name: &str, volume, timed| ShareSettings {
        name: name.to_owned(),
        comment: String::new(),
        volume: VolumeId(volume),
        path: String::new(),
        continuously_available: true,
        encrypt: false,
        read_only: false,
        ca_timeout_millis: 0,
        timed,
        accept_unsigned: false,
        follow_links: false,
        record_durable_first: false,
        hide_unreadable: false,
        ..ShareSettings::default()
    };
    let user = UserSettings {
        name: "user".to_owned(),
        nt_hash: [0; 16],
        disabled: false,
        ..UserSettings::default()
    };
    let commands = [
        Command::Cluster(ClusterCommand::BootstrapCluster {
            cluster_id: Guid([1; 16]),
            server_guid: Guid([2; 16]),
            name: "holdfast".to_owned(),
            timers,
        }),
        Command::Cluster(ClusterCommand::PutShare {
            settings: share("data", 1, false),
            replace: false,
        }),
        Command::Cluster(ClusterCommand::PutShare {
            settings: share("second", 2, true),
            replace: false,
        }),
        Command::Cluster(ClusterCommand::PutUser { settings: user, replace: false }),
        Command::Cluster(ClusterCommand::SetEncryption {
            required: true,
            accept_unencrypted: true,
        }),
        Command::Cluster(ClusterCommand::JudgeVolume {
            volume: VolumeId(9),
            unfit: Some("stale names".to_owned()),
        }),
    ];
    for (at, command) in commands.into_iter().enumerate() {
        let entry = CommandEntry { elapsed_nanos: 0, submit, command };
        assert_eq!(state.apply(at as u64 + 1, &entry).outcome, Outcome::Done);
    }
}

/// Activates the newest version, as the first node of a cluster does.
fn activate_newest_version(state: &mut ClusterState) {
    let node = NodeId(1);
    let identity = NodeIdentity { machine_version: NEWEST, ..NodeIdentity::default() };
    let submit = SubmitId { node, incarnation: Incarnation(0), sequence: 1 };
    let command =
        Command::Cluster(ClusterCommand::JoinNode { node, identity, proof: FenceProof::Rejoined });
    let joined = state.apply(7, &CommandEntry { elapsed_nanos: 0, submit, command }).outcome;
    let Outcome::Joined { incarnation, .. } = joined else { panic!("{joined:?}") };
    let submit = SubmitId { node, incarnation, sequence: 1 };
    let command = Command::Cluster(ClusterCommand::ActivateVersion { version: NEWEST });
    let activated = state.apply(8, &CommandEntry { elapsed_nanos: 0, submit, command });
    assert_eq!(activated.outcome, Outcome::Done);
}

/// Gives `steps` commands to the replicas, and returns how often each kind of outcome came. Outcomes are compared after
/// every command, and whole states after every `check_interval`.
pub fn run(seed: u64, steps: u64, check_interval: u64) -> BTreeMap<&'static str, u64> {
    let mut state = ClusterState::default();
    bootstrap(&mut state);
    if seed % 2 == 1 {
        activate_newest_version(&mut state);
    }
    let mut cluster = RandomWorkload {
        rng: SeededRng::new(seed),
        decoded_replica: state.clone(),
        restored_replica: state.clone(),
        state,
        index: 8,
        sequence: 1,
        counter: 0,
        waiting: BTreeSet::new(),
        created_opens: BTreeMap::new(),
        check_interval,
        outcomes: BTreeMap::new(),
    };
    for _ in 0..steps {
        cluster.step();
    }
    drain(&mut cluster);
    cluster.outcomes
}

/// Checks that nothing is left after every node has left and time has passed, except storage steps that a node must
/// still carry out.
fn drain(cluster: &mut RandomWorkload) {
    let apply = |cluster: &mut RandomWorkload,
                 incarnation: NodeIncarnation,
                 nanos: u64,
                 command: Command| {
        let submit = cluster.submit(incarnation);
        cluster.index += 1;
        cluster.state.apply(cluster.index, &CommandEntry { elapsed_nanos: nanos, submit, command });
        cluster.state.check_invariants().unwrap();
    };
    let unjoined = NodeIncarnation { node: NodeId(1), number: Incarnation(0) };
    for incarnation in cluster.incarnations() {
        apply(cluster, incarnation, 0, Command::Cluster(ClusterCommand::LeaveNode { incarnation }));
        // A partially fenced incarnation cannot leave.
        let proof = FenceProof::Command { exit_status: 0 };
        let volumes = Vec::new();
        apply(
            cluster,
            unjoined,
            0,
            Command::Cluster(ClusterCommand::FenceNode { incarnation, proof, volumes }),
        );
    }
    for _ in 0..20 {
        apply(cluster, unjoined, LogTime::STEP_MAX_NANOS, Command::Tick);
    }
    // No node is left to end the storage steps for which closes wait.
    assert_eq!(cluster.state.open_count(), cluster.state.closing_opens().len());
    assert_eq!(cluster.state.waits().count(), 0);
    let remaining: Vec<DeadlineAction> = cluster.state.deadlines().map(|(_, row)| row).collect();
    assert!(remaining.is_empty(), "{remaining:?}");
}

/// Plants the bug that `PLANT=<bug>` names, with the overlay and the feature `planted`. The test must then fail.
#[cfg(feature = "planted")]
pub fn plant() {
    use holdfast_machine::planted::{self, PlantedBug};
    if let Ok(name) = std::env::var("PLANT") {
        planted::plant(PlantedBug::from_name(&name).expect("a bug that can be planted"));
    }
}

#[test]
fn replicas_agree() {
    #[cfg(feature = "planted")]
    plant();
    let seeds = std::env::var("SEEDS").map_or(40, |seeds| seeds.parse().unwrap());
    let mut outcomes: BTreeMap<&'static str, u64> = BTreeMap::new();
    for seed in 0..seeds {
        for (name, count) in run(seed, 1_500, 1) {
            *outcomes.entry(name).or_default() += count;
        }
    }
    println!("{outcomes:?}");
    let reached =
        ["attached", "granted", "waiting", "intent", "owned", "left", "locked", "broken", "begun"];
    for name in reached {
        assert!(outcomes.get(name).is_some_and(|count| *count > seeds), "few {name}: {outcomes:?}");
    }
}

/// A rename waited for one of a file's names, and the file was renamed through another name.
#[test]
fn replicas_agree_after_a_rename_through_another_name() {
    run(252, 1_100, 1);
}
