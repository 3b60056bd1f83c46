//! A cluster in a test: each line of a dialogue is a command of one of its nodes.

use std::collections::BTreeMap;
use std::fmt::Write;

use holdfast_machine::command::*;
use holdfast_machine::encoding::{decode_entry, decode_snapshot, encode_entry, encode_snapshot};
use holdfast_machine::state::{ClusterState, CommandEntry, LeaseId};
use holdfast_proto::types::*;

use crate::settings;
use crate::words::{self, CommandLine};
use crate::{open_metadata, reads, show};

pub struct TestCluster {
    pub state: ClusterState,
    index: u64,
    sequence: u64,
    /// Sessions by their names in a dialogue, such as `A@1`.
    sessions: BTreeMap<String, (SessionId, ClientGuid)>,
    counter: u32,
    /// True if changes in directories are shown, too.
    watches: bool,
}

impl TestCluster {
    /// A bootstrapped cluster with a share and a user; no node has joined.
    pub fn new() -> TestCluster {
        let mut cluster = TestCluster {
            state: ClusterState::default(),
            index: 0,
            sequence: 0,
            sessions: BTreeMap::new(),
            counter: 0,
            watches: false,
        };
        let unjoined = SubmitId { node: NodeId(1), incarnation: Incarnation(0), sequence: 0 };
        cluster.apply(unjoined, 0, settings::bootstrap("holdfast"));
        cluster.apply(unjoined, 0, words::put_share(&CommandLine::parse("share data")));
        let settings = UserSettings {
            name: "user".to_owned(),
            nt_hash: [7; 16],
            disabled: false,
            ..UserSettings::default()
        };
        cluster.apply(
            unjoined,
            0,
            Command::Cluster(ClusterCommand::PutUser { settings, replace: false }),
        );
        cluster
    }

    /// Carries a line out, and returns its result.
    pub fn run_line(&mut self, line: &str) -> String {
        let words = CommandLine::parse(line);
        if let Some(output) = reads::query(&self.state, &words) {
            return output;
        }
        match words.name {
            "due" => {
                let due = self.state.pending_effects(self.incarnation_of(words.numbered('n')));
                let lines: Vec<String> = due.iter().map(|e| show::effect(e) + "\n").collect();
                return if lines.is_empty() { "nothing\n".to_owned() } else { lines.concat() };
            }
            "pass" => return self.advance_time(words.number("ms").unwrap()),
            "watch" => {
                self.watches = true;
                return "from now on\n".to_owned();
            }
            _ => {}
        }
        let (submit, command) = self.command(&words);
        // Time may have passed since the previous entry.
        self.apply(submit, words.number("after").unwrap_or(0), command)
    }

    /// Lets time pass by ticks, as the leader does.
    fn advance_time(&mut self, mut millis: u64) -> String {
        let mut output = String::new();
        let node = NodeId(1);
        while millis > 0 {
            let step = millis.min(500);
            millis -= step;
            let submit = SubmitId { node, incarnation: Incarnation(0), sequence: 0 };
            let result = self.apply(submit, step, Command::Tick);
            output.extend(result.lines().skip(1).map(|line| format!("{line}\n")));
        }
        writeln!(output, "now {:?}", self.state.time()).unwrap();
        output
    }

    fn apply(&mut self, submit: SubmitId, millis: u64, command: Command) -> String {
        self.index += 1;
        let entry = CommandEntry { elapsed_nanos: millis * 1_000_000, submit, command };
        let decoded = decode_entry(&encode_entry(&entry)).unwrap();
        assert_eq!(decoded, entry);
        let applied = self.state.apply(self.index, &decoded);
        self.state.check_invariants().unwrap_or_else(|error| panic!("after {entry:?}: {error}"));
        let restored = decode_snapshot(&encode_snapshot(&self.state)).unwrap();
        assert_eq!(restored, self.state, "after {entry:?}");
        let mut output = show::outcome(&applied.outcome) + "\n";
        for effect in &applied.effects {
            writeln!(output, "  {}", show::effect(effect)).unwrap();
        }
        for change in applied.changes.iter().filter(|_| self.watches) {
            writeln!(output, "  seen: {}", show::change(change)).unwrap();
        }
        output
    }

    fn incarnation_of(&self, node: u64) -> NodeIncarnation {
        let node = NodeId(node);
        let number = self.state.node(node).map_or(Incarnation(0), |record| record.incarnation);
        NodeIncarnation { node, number }
    }

    fn submit(&mut self, incarnation: NodeIncarnation, words: &CommandLine) -> SubmitId {
        self.sequence += 1;
        let sequence = words.number("seq").unwrap_or(self.sequence);
        SubmitId { node: incarnation.node, incarnation: incarnation.number, sequence }
    }

    /// The session that a word such as `A@1` names.
    fn session(&self, words: &CommandLine) -> (SessionId, ClientGuid) {
        let name = words.bare.iter().find(|word| word.contains('@')).expect("a session");
        *self.sessions.get(*name).unwrap_or_else(|| panic!("no session {name}"))
    }

    fn session_server(&self, words: &CommandLine) -> NodeIncarnation {
        let name = words.bare.iter().find(|word| word.contains('@')).expect("a session");
        match words.number("by") {
            Some(node) => self.incarnation_of(node),
            None => self.incarnation_of(name.split_once('@').unwrap().1.parse().unwrap()),
        }
    }

    fn open_ref(&self, words: &CommandLine) -> OpenRef {
        let open = OpenId(words.numbered('o'));
        let current = self.state.open(open).map_or(0, |open| open.generation);
        OpenRef { open, generation: words.number("gen").unwrap_or(current) }
    }

    /// The incarnation that serves the named open, or the node that `by` names.
    fn server(&self, words: &CommandLine) -> NodeIncarnation {
        if let Some(node) = words.number("by") {
            return self.incarnation_of(node);
        }
        let open = self.state.open(OpenId(words.numbered('o'))).expect("an open");
        open.bound_to().expect("an open that is served").0
    }

    fn terms(&self, words: &CommandLine) -> OpenTerms {
        let (session, client_guid) = self.session(words);
        let (access, share) = words.text("mode").unwrap_or("r:rwd").split_once(':').unwrap();
        let millis = words.number("timeout").unwrap_or(0);
        let durability = match (words.has("persistent"), words.has("durable")) {
            (true, _) => OpenDurability::Persistent { timeout_millis: millis },
            (_, true) => OpenDurability::Durable { timeout_millis: millis },
            _ => OpenDurability::None,
        };
        let options = match (words.has("delete-on-close"), words.has("write-through")) {
            (true, _) => CreateOptions::DELETE_ON_CLOSE,
            (_, true) => CreateOptions::WRITE_THROUGH,
            _ => CreateOptions::NONE,
        };
        let disposition = match words.has("overwrite") {
            true => CreateDisposition::OVERWRITE_IF,
            false => CreateDisposition::OPEN_IF,
        };
        OpenTerms {
            session,
            client_guid,
            owner: words::owner(words),
            share: ShareId(words.number("share").unwrap_or(1)),
            desired_access_raw: words::access(access),
            access: words::access(access),
            share_access: words::share(share),
            disposition,
            create_options_raw: options,
            create_options: options,
            file_attributes: FileAttributes::NORMAL,
            durability,
            create_guid: words.text("guid").map(words::guid),
            replay: words.has("replay"),
            lease: words::lease(words),
            oplock: words.text("oplock").map_or(0, words::oplock),
            channel_sequence: words.number("channel").unwrap_or(0) as u16,
            continuously_available: !words.has("ordinary"),
            app_instance: open_metadata::app_instance(words),
            may_read: !words.has("unreadable"),
            has_hard_links: false,
            is_apple_client: false,
            looked_up_at: None,
        }
    }

    fn file_word(words: &CommandLine) -> FileKey {
        words::file(words.number("f").expect("f=<file>"))
    }

    fn command(&mut self, words: &CommandLine) -> (SubmitId, Command) {
        if let Some(command) = settings::command(words) {
            let incarnation = self.incarnation_of(words.number("by").unwrap_or(1));
            return (self.submit(incarnation, words), command);
        }
        let (incarnation, command) = match words.name {
            "join" | "leave" | "remove" | "suspect" | "fencing" | "clear" | "fence" => {
                self.cluster_command(words)
            }
            "logon" => self.log_on_command(words),
            "restore" => self.restore_command(words),
            "endsession" => self.end_session_command(words),
            "storage" => self.storage_command(words),
            "share" => {
                (self.incarnation_of(words.number("by").unwrap_or(1)), words::put_share(words))
            }
            "open" | "create" | "reconnect" | "closeall" => self.session_command(words),
            "sent" | "ack" | "withdraw-lease" => self.lease_command(words),
            "grant" | "fail" | "made" | "duty" | "cancel" | "host-change" | "delegate" => {
                self.node_command(words)
            }
            _ => self.open_command(words),
        };
        (self.submit(incarnation, words), command)
    }

    fn restore_command(&self, words: &CommandLine) -> (NodeIncarnation, Command) {
        let step = RestoreStep {
            id: 1,
            file: Self::file_word(words),
            location: words::location(words.text("path").unwrap_or_default()),
            replace: words.number("replace").map(words::file),
            directory: words.has("directory"),
        };
        let current = self.state.name_version();
        let looked_up_at = NameVersion {
            replicated: words.number("looked").unwrap_or(current.replicated),
            ..current
        };
        (
            self.incarnation_of(words.number("by").unwrap_or(1)),
            Command::BeginRestore { step, looked_up_at },
        )
    }

    fn end_session_command(&self, words: &CommandLine) -> (NodeIncarnation, Command) {
        let (session, _) = self.session(words);
        let reason = match (words.has("logoff"), words.has("closed")) {
            (true, _) => SessionEndReason::LogOff,
            (_, true) => SessionEndReason::Closed,
            _ => SessionEndReason::ConnectionLost,
        };
        (self.session_server(words), Command::EndSession { session, reason })
    }

    fn log_on_command(&mut self, words: &CommandLine) -> (NodeIncarnation, Command) {
        let name = words.bare[0];
        let (client, node) = name.split_once('@').unwrap();
        let incarnation = self.incarnation_of(node.parse().unwrap());
        let prefix = self.state.node(incarnation.node).map_or(0, |record| record.session_prefix);
        self.counter += 1;
        let session = SessionId::new(prefix, self.counter);
        let client_guid = words::guid(client.trim_end_matches('\''));
        self.sessions.insert(name.to_owned(), (session, client_guid));
        let dialect = words.number("dialect").unwrap_or(0x311) as u16;
        let user = words.text("user").unwrap_or("USER").to_owned();
        let path = None;
        let domain_sid = None;
        let log_on =
            Command::LogOn { incarnation, session, user, client_guid, dialect, path, domain_sid };
        (incarnation, log_on)
    }

    fn cluster_command(&self, words: &CommandLine) -> (NodeIncarnation, Command) {
        let node = words.numbered('n');
        let incarnation = self.incarnation_of(node);
        let by = self.incarnation_of(words.number("by").unwrap_or(node));
        let proof = match words.text("proof") {
            None => FenceProof::Rejoined,
            Some("killed") => FenceProof::ProcessEnded { pid: 7, lock_dropped: true },
            Some("locked") => FenceProof::ProcessEnded { pid: 7, lock_dropped: false },
            Some("lease") => FenceProof::LeaseExpired,
            Some(status) => FenceProof::Command { exit_status: status.parse().unwrap() },
        };
        match words.name {
            "join" => {
                let identity = NodeIdentity {
                    name: format!("n{node}"),
                    boot_id: words.text("boot").unwrap_or("boot").to_owned(),
                    requires_fence_command: words.has("by-command"),
                    fence_command_volumes: words.volumes("by-command"),
                    data_directory_id: words.text("folder").map(words::guid),
                    machine_version: words.number("knows").unwrap_or(0) as u32,
                    ..NodeIdentity::default()
                };
                let submitter = NodeId(words.number("by").unwrap_or(node));
                let unjoined = NodeIncarnation { node: submitter, number: Incarnation(0) };
                (
                    unjoined,
                    Command::Cluster(ClusterCommand::JoinNode {
                        node: NodeId(node),
                        identity,
                        proof,
                    }),
                )
            }
            "leave" => (incarnation, Command::Cluster(ClusterCommand::LeaveNode { incarnation })),
            "remove" => (by, Command::Cluster(ClusterCommand::RemoveNode { node: NodeId(node) })),
            "suspect" => {
                let fencer = NodeId(words.number("by").unwrap());
                (by, Command::Cluster(ClusterCommand::SuspectNode { incarnation, fencer }))
            }
            "fencing" => {
                let fencer = NodeId(words.number("by").unwrap());
                (
                    by,
                    Command::Cluster(ClusterCommand::RecordFencing {
                        incarnation,
                        fencer,
                        in_progress: !words.has("failed"),
                    }),
                )
            }
            "clear" => (by, Command::Cluster(ClusterCommand::ClearSuspicion { incarnation })),
            _ => (
                by,
                Command::Cluster(ClusterCommand::FenceNode {
                    incarnation,
                    proof,
                    volumes: words.volumes("of"),
                }),
            ),
        }
    }

    fn storage_command(&self, words: &CommandLine) -> (NodeIncarnation, Command) {
        let incarnation = self.incarnation_of(words.numbered('n'));
        let kinds = [
            ("stalled", VolumeTroubleKind::Stalled),
            ("missing", VolumeTroubleKind::Missing),
            ("withheld", VolumeTroubleKind::Withheld),
        ];
        let troubles = kinds.into_iter().flat_map(|(reason, kind)| {
            let trouble = move |volume| VolumeTrouble { volume, kind, reason: reason.to_owned() };
            words.volumes(reason).into_iter().map(trouble)
        });
        let number = if words.has("starting") { Incarnation(0) } else { incarnation.number };
        (
            NodeIncarnation { number, ..incarnation },
            Command::Cluster(ClusterCommand::ReportVolumes { troubles: troubles.collect() }),
        )
    }

    fn session_command(&mut self, words: &CommandLine) -> (NodeIncarnation, Command) {
        let incarnation = self.session_server(words);
        let path = words.text("path").unwrap_or("x");
        let directory = words.has("directory");
        let command = match words.name {
            "open" => Command::OpenFile {
                terms: self.terms(words),
                file: Self::file_word(words),
                location: words::location(path),
                directory,
            },
            "create" => Command::BeginCreate {
                staged: None,
                terms: self.terms(words),
                location: words::location(path),
                target: words.number("f").map(words::file),
                directory,
            },
            "closeall" => {
                let (session, _) = self.session(words);
                let opens = self.state.session_opens(session).collect();
                Command::CloseOpens { session, opens }
            }
            _ => {
                let (session, client_guid) = self.session(words);
                Command::ReconnectOpen {
                    open: OpenId(words.numbered('o')),
                    session,
                    client_guid,
                    owner: words::owner(words),
                    share: ShareId(words.number("share").unwrap_or(1)),
                    create_guid: (!words.has("v1"))
                        .then(|| words::guid(words.text("guid").unwrap_or(""))),
                    persistent: words.has("persistent"),
                    lease: words::lease(words),
                    path: path.to_owned(),
                    channel_sequence: words.number("channel").unwrap_or(0) as u16,
                }
            }
        };
        (incarnation, command)
    }

    fn lease_command(&mut self, words: &CommandLine) -> (NodeIncarnation, Command) {
        let (_, client_guid) = self.session(words);
        let incarnation = self.session_server(words);
        let (key, state) = words.bare[1].split_once(':').unwrap_or((words.bare[1], "-"));
        let oplock = key.strip_prefix('o').and_then(|number| number.parse().ok());
        let state = words::lease_state(state);
        let name = match oplock {
            Some(open) => LeaseName::Oplock(OpenId(open)),
            None => LeaseName::Key(words::guid(key)),
        };
        let lease = self.state.lease(LeaseId { client_guid, key: name });
        let instance = lease.map(|(_, lease)| lease.instance).unwrap_or_default();
        let command = match words.name {
            "ack" => Command::AckLeaseBreak { client_guid, key: words::guid(key), state },
            "withdraw-lease" => Command::WithdrawLease { client_guid, key: name, instance, state },
            _ => {
                let epoch = words.number("epoch").unwrap() as u16;
                Command::BreakSent { incarnation, client_guid, key: name, instance, epoch }
            }
        };
        (incarnation, command)
    }

    /// Commands of the node that `by` names.
    fn node_command(&mut self, words: &CommandLine) -> (NodeIncarnation, Command) {
        let incarnation = self.incarnation_of(words.number("by").expect("by=<node>"));
        let command = match words.name {
            "grant" => Command::GrantCreate {
                intent: IntentId(words.numbered('i')),
                file: Self::file_word(words),
                action: match words.has("overwritten") {
                    true => CreateAction::Overwritten,
                    false => CreateAction::Created,
                },
                location: words::location(words.text("path").unwrap_or("x")),
            },
            "host-change" => Command::BreakDirectoryLeases { dir: Self::file_word(words) },
            "delegate" => Command::Delegate {
                dir: Self::file_word(words),
                location: words::location(words.text("path").expect("path=<directory>")),
            },
            "fail" => Command::FailCreate {
                intent: IntentId(words.numbered('i')),
                untouched: words.has("untouched"),
            },
            "made" => Command::EndCreate {
                intent: IntentId(words.numbered('i')),
                file: Self::file_word(words),
            },
            "duty" => {
                Command::EndDuty { duty: DutyId(words.numbered('d')), done: !words.has("failed") }
            }
            _ => Command::CancelWait {
                wait: SubmitId {
                    node: incarnation.node,
                    incarnation: incarnation.number,
                    sequence: words.number("wait").unwrap(),
                },
            },
        };
        (incarnation, command)
    }

    fn open_command(&mut self, words: &CommandLine) -> (NodeIncarnation, Command) {
        let open = self.open_ref(words);
        let ranges: Vec<LockRange> =
            words.bare.iter().filter_map(|word| words::range(word)).collect();
        let sequence = words.text("number").map(|text| {
            let (index, number) = text.split_once(':').unwrap();
            LockSequence { index: index.parse().unwrap(), number: number.parse().unwrap() }
        });
        let changed = CompletionFilter(words.number("in").unwrap_or(0) as u32);
        let command = match words.name {
            "close" => {
                let abandoned = words.has("abandoned");
                let unchanged = !words.has("written");
                Command::CloseOpen { open, abandoned, empty_at: None, unchanged, changed }
            }
            "changed" => Command::ReportChanges { opens: vec![ChangedOpen { open, changed }] },
            "release" => Command::ReleaseOpen { open },
            "io" => Command::BreakForIo { open },
            "listed" => Command::BreakListing { open },
            "answer" => {
                Command::AckOplockBreak { open, level: words::oplock(words.text("to").unwrap()) }
            }
            "lock" => {
                let fail_immediately = words.has("now");
                Command::Lock { open, ranges, fail_immediately, sequence }
            }
            "unlock" => Command::Unlock { open, ranges, sequence },
            "withdraw-lock" => Command::WithdrawLock { open, ranges, sequence },
            "delete" => {
                Command::SetDeletePending { open, pending: !words.has("no"), empty_at: None }
            }
            "rename" => Command::BeginRename {
                open,
                to: words::location(words.text("to").unwrap()),
                replace: words.number("over").map(words::file),
                replace_if_exists: words.has("replace"),
                hidden_location: words.has("aside").then(words::hidden_location),
                link: words.has("link"),
                moves_own_opens: words.has("with-opens"),
                looked_up_at: None,
            },
            _ => open_metadata::command(open, words),
        };
        (self.server(words), command)
    }
}
