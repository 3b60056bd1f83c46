//! A cluster of two nodes with a client on each.

use holdfast_machine::command::*;
use holdfast_machine::log_time::LogTime;
use holdfast_machine::outcome::{OpenGrant, Outcome};
use holdfast_machine::state::{ClusterState, CommandEntry};
use holdfast_machine::version::NEWEST;
use holdfast_proto::types::*;

use super::{apply_as, bootstrap, join_command, key, read_terms, through_snapshot};

pub const ROOT: u128 = 1;
pub const DIR: u128 = 2;

/// A cluster of two nodes, each with a session of a client.
pub struct TestCluster {
    pub state: ClusterState,
    pub index: u64,
}

impl TestCluster {
    pub fn new() -> TestCluster {
        TestCluster::in_version(NEWEST)
    }

    pub fn in_version(version: u32) -> TestCluster {
        let mut cluster = TestCluster { state: ClusterState::default(), index: 0 };
        let user = UserSettings { name: "user".to_owned(), ..UserSettings::default() };
        let share = ShareSettings {
            name: "data".to_owned(),
            volume: VolumeId(1),
            continuously_available: true,
            ..ShareSettings::default()
        };
        let mut bootstrap = bootstrap();
        if let Command::Cluster(ClusterCommand::BootstrapCluster { timers, .. }) = &mut bootstrap {
            timers.lost_opens_per_entry = 2;
        }
        cluster.submit(1, bootstrap);
        cluster.submit(
            1,
            Command::Cluster(ClusterCommand::PutUser { settings: user, replace: false }),
        );
        cluster.submit(
            1,
            Command::Cluster(ClusterCommand::PutShare { settings: share, replace: false }),
        );
        for node in [1, 2] {
            assert!(matches!(cluster.submit(node, join_command(node)), Outcome::Joined { .. }));
        }
        assert_eq!(
            cluster.submit(1, Command::Cluster(ClusterCommand::ActivateVersion { version })),
            Outcome::Done
        );
        for node in [1, 2] {
            cluster.log_on(node, 1, client(node));
        }
        cluster
    }

    pub fn log_on(&mut self, node: u64, number: u32, client_guid: ClientGuid) -> SessionId {
        let session = SessionId::new(self.session(node).prefix(), number);
        let log_on = Command::LogOn {
            incarnation: self.incarnation_of(node),
            session,
            user: "user".to_owned(),
            client_guid,
            dialect: 0x311,
            path: None,
            domain_sid: None,
        };
        assert_eq!(self.submit(node, log_on), Outcome::Done);
        session
    }

    pub fn fence_first_node(&mut self) {
        let proof = FenceProof::Command { exit_status: 0 };
        assert_eq!(
            self.submit(
                2,
                Command::Cluster(ClusterCommand::FenceNode {
                    incarnation: self.incarnation_of(1),
                    proof,
                    volumes: Vec::new()
                })
            ),
            Outcome::Done
        );
    }

    /// Lets log time pass by ticks of node 2.
    pub fn advance_seconds(&mut self, seconds: u64) {
        let elapsed_nanos = LogTime::STEP_MAX_NANOS;
        let NodeIncarnation { node, number: incarnation } = self.incarnation_of(2);
        for _ in 0..seconds * 1_000_000_000 / elapsed_nanos {
            self.index += 1;
            let submit = SubmitId { node, incarnation, sequence: self.index };
            self.state
                .apply(self.index, &CommandEntry { elapsed_nanos, submit, command: Command::Tick });
        }
    }

    pub fn expect_grant(&mut self, node: u64, command: Command) -> OpenGrant {
        match self.submit(node, command) {
            Outcome::Granted(grant) => *grant,
            other => panic!("{other:?}"),
        }
    }

    pub fn expect_wait(&mut self, node: u64, command: Command) -> SubmitId {
        match self.submit(node, command) {
            Outcome::Waiting(wait) => wait,
            other => panic!("{other:?}"),
        }
    }

    pub fn close(&mut self, node: u64, open: OpenRef) {
        let changed = CompletionFilter::NONE;
        let close =
            Command::CloseOpen { open, abandoned: false, empty_at: None, unchanged: true, changed };
        assert!(matches!(self.submit(node, close), Outcome::Closed { .. }));
    }

    pub fn incarnation_of(&self, node: u64) -> NodeIncarnation {
        super::incarnation_of(&self.state, node)
    }

    pub fn session(&self, node: u64) -> SessionId {
        SessionId::new(self.state.node(NodeId(node)).unwrap().session_prefix, 1)
    }

    /// Applies a command of a node after encoding and decoding it, and goes on with the state that a snapshot restores.
    pub fn submit(&mut self, node: u64, command: Command) -> Outcome {
        self.index += 1;
        let outcome = apply_as(&mut self.state, self.index, node, command);
        self.state = through_snapshot(&self.state);
        assert_eq!(self.state.check_invariants(), Ok(()));
        outcome
    }

    pub fn open(&self, node: u64, file: u128, location: FileLocation) -> Command {
        let terms = read_terms(self.session(node), client(node));
        Command::OpenFile { terms, file: key(file), location, directory: file < 10 }
    }
}

pub fn client(node: u64) -> ClientGuid {
    Guid([node as u8 + 10; 16])
}

/// The location of the directory in which the clients work.
pub fn dir() -> FileLocation {
    FileLocation { parent: key(ROOT), ancestors: [].into(), path: "dir".to_owned() }
}

pub fn in_dir(name: &str) -> FileLocation {
    FileLocation { parent: key(DIR), ancestors: [key(ROOT)].into(), path: format!("dir/{name}") }
}
