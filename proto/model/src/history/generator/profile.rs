//! The preferences of one history: which commands it has, and how often.

use fastrand::Rng;
use holdfast_proto::types::AccessMask;

use super::ServerTopology;
use super::prologues::{BEFORE_LOCKS, PROLOGUES, Prologue};
use crate::history::{ServerFeature, ServerFeatures};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CommandKind {
    OpenFile,
    OpenDirectory,
    Close,
    Stat,
    Read,
    Write,
    Zero,
    Resize,
    Flush,
    Lock,
    Unlock,
    MakeResilient,
    Rename,
    Link,
    Delete,
    Touch,
    Query,
    ListStreams,
    List,
    Watch,
    Cancel,
    Echo,
    Leave,
    SetAttributes,
    Deny,
    Append,
}

/// How often each kind of command is drawn. Every history has the first two.
const WEIGHTS: [(CommandKind, usize); 23] = [
    (CommandKind::OpenFile, 20),
    (CommandKind::Close, 10),
    (CommandKind::OpenDirectory, 8),
    (CommandKind::Stat, 4),
    (CommandKind::Read, 6),
    (CommandKind::Write, 9),
    (CommandKind::Zero, 1),
    (CommandKind::Resize, 3),
    (CommandKind::Flush, 1),
    (CommandKind::Lock, 9),
    (CommandKind::Unlock, 3),
    (CommandKind::MakeResilient, 6),
    (CommandKind::Rename, 12),
    (CommandKind::Link, 3),
    (CommandKind::Delete, 5),
    (CommandKind::Touch, 2),
    (CommandKind::Query, 3),
    (CommandKind::ListStreams, 1),
    (CommandKind::List, 4),
    (CommandKind::Watch, 5),
    (CommandKind::Cancel, 2),
    (CommandKind::Echo, 1),
    (CommandKind::Leave, 3),
];

/// A pattern of use that random commands rarely form, and for which a cluster may have a faster way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum HistoryFocus {
    General,
    /// Clients change nodes with several persistent opens, and reclaim them slowly.
    Takeovers,
    /// Clients of all nodes open files briefly, and never persistently.
    ShortOpens,
    /// Files are renamed and deleted while other clients open them.
    NameRaces,
}

/// The preferences of one history. Each switches some commands and features off, so that the others meet more often.
pub(super) struct GeneratorProfile {
    pub kinds: Vec<CommandKind>,
    pub features: ServerFeatures,
    pub share_all_percent: u8,
    pub caching_percent: u8,
    pub delete_on_close_percent: u8,
    pub upper_case_percent: u8,
    pub pause_percent: u8,
    /// How likely a client deals with a break or a lost open before the next command.
    pub prompt_percent: u8,
    /// How likely a client opens a path while a request about it waits.
    pub interference_percent: u8,
    /// How likely a step in a burst waits for its own response, so that several steps in a row can overtake a slow request.
    pub overtake_percent: u8,
    /// How likely a client leaves while a request of its own is under way.
    pub departure_percent: u8,
    /// How likely other requests overtake a change of names or data.
    pub overtaken_change_percent: u8,
    pub app_instance_percent: u8,
    pub lock_sequence_percent: u8,
    /// Batches of locks that an open has yet to take.
    pub lock_batches: u8,
    pub home_node: u8,
    pub home_node_percent: u8,
    /// Clients stay with one node and with plain files, for which a cluster may have a faster way.
    pub favours_one_node: bool,
    pub focus: HistoryFocus,
    pub prologue: Option<&'static Prologue>,
}

impl GeneratorProfile {
    pub fn with_random_focus(
        mut self,
        random: &mut Rng,
        topology: &ServerTopology,
    ) -> GeneratorProfile {
        match random.u8(..6) {
            _ if self.lock_batches > 0 && random.bool() => self.begin_with(&BEFORE_LOCKS),
            0 if topology.features.contains(&ServerFeature::DurableHandles)
                && topology.shares.iter().any(|share| share.continuously_available) =>
            {
                self.focus = HistoryFocus::Takeovers;
                self.prompt_percent = 25;
            }
            1 => {
                self.focus = HistoryFocus::ShortOpens;
                self.kinds.extend([CommandKind::OpenFile, CommandKind::Close].repeat(25));
                self.home_node_percent = 0;
                self.app_instance_percent = 0;
            }
            2 | 3 => {
                let prologue = &PROLOGUES[random.usize(..PROLOGUES.len())];
                if prologue.needs.iter().all(|feature| topology.features.contains(feature)) {
                    self.begin_with(prologue);
                }
            }
            4 => {
                self.focus = HistoryFocus::NameRaces;
                self.kinds.extend([CommandKind::Close].repeat(60));
                self.prompt_percent = 95;
                // A lease shows every disturbance of its file.
                self.caching_percent = 90;
                self.share_all_percent = 85;
            }
            _ => {}
        }
        self
    }

    fn begin_with(&mut self, prologue: &'static Prologue) {
        self.prologue = Some(prologue);
        self.kinds.extend(prologue.favoured.repeat(30));
        self.favours_one_node = true;
        self.interference_percent = 70;
    }

    /// Switches each feature of metadata on in one history in five. More would leave few opens that succeed.
    pub fn with_random_metadata(
        mut self,
        random: &mut Rng,
        topology: &ServerTopology,
    ) -> GeneratorProfile {
        for feature in ServerFeature::OF_METADATA {
            if random.u8(..5) == 0 && topology.features.contains(&feature) {
                self.features.insert(feature);
                let kinds: &[CommandKind] = match feature {
                    ServerFeature::Attributes => &[CommandKind::SetAttributes, CommandKind::Query],
                    ServerFeature::Permissions => &[CommandKind::Deny],
                    ServerFeature::Appends => &[CommandKind::Append, CommandKind::Append],
                    _ => &[CommandKind::OpenDirectory, CommandKind::Watch, CommandKind::Resize],
                };
                self.kinds.extend(kinds.repeat(8));
            }
        }
        self
    }

    /// Lets clients leave during their requests in one history in four, and overtake changes in another one. Few opens last
    /// long in such a history.
    pub fn with_random_races(mut self, random: &mut Rng) -> GeneratorProfile {
        match random.u8(..4) {
            0 => self.departure_percent = 25,
            1 => self.overtaken_change_percent = 40,
            _ => {}
        }
        self
    }

    /// Lets the clients of one history in three pipeline their requests.
    pub fn with_random_pipelining(
        mut self,
        random: &mut Rng,
        topology: &ServerTopology,
    ) -> GeneratorProfile {
        if random.u8(..3) == 0 && topology.features.contains(&ServerFeature::Pipelining) {
            self.features.insert(ServerFeature::Pipelining);
        }
        self
    }

    /// Perhaps adds compounds, and a second channel to pipelining.
    pub fn with_random_framing(mut self, random: &mut Rng, topology: &ServerTopology) -> Self {
        if random.u8(..3) == 0 && topology.features.contains(&ServerFeature::Compounds) {
            self.features.insert(ServerFeature::Compounds);
        }
        // The break of an oplock could overtake its grant on the other channel, and names an open that is unknown then.
        if random.u8(..3) > 0
            && topology.features.contains(&ServerFeature::Multichannel)
            && self.features.contains(&ServerFeature::Pipelining)
            && !self.features.contains(&ServerFeature::Oplocks)
        {
            self.features.insert(ServerFeature::Multichannel);
            // With several channels, [MS-SMB2] 3.3.5.14 checks the sequences of all opens. The model does that for lasting ones.
            self.lock_sequence_percent = 0;
        }
        self
    }

    /// Prefers up to three random kinds, and those that change names or end opens. A race needs several of them in a row.
    pub fn favour_races(&mut self, random: &mut Rng) {
        let mut candidates = self.kinds.clone();
        candidates.dedup();
        self.kinds.extend(random.choose_multiple(candidates, 3).repeat(20));
        self.kinds
            .extend([CommandKind::Rename, CommandKind::Delete, CommandKind::Close].repeat(10));
        // Requests that wait for an acknowledgement overtake nothing.
        self.prompt_percent = self.prompt_percent.max(60);
    }

    pub fn draw(random: &mut Rng, topology: &ServerTopology) -> GeneratorProfile {
        let offered = &topology.features;
        let favours_one_node = random.u8(..5) < 2;
        let mut features = ServerFeatures::new();
        for feature in offered {
            let is_used = match feature {
                ServerFeature::Oplocks | ServerFeature::ResilientHandles => random.u8(..3) == 0,
                ServerFeature::Leases => random.u8(..6) > 0,
                ServerFeature::DirectoryLeases => random.bool(),
                ServerFeature::DurableHandles => random.u8(..3) > 0,
                ServerFeature::Streams => random.u8(..if favours_one_node { 8 } else { 4 }) == 0,
                ServerFeature::HardLinks => random.u8(..if favours_one_node { 6 } else { 2 }) == 0,
                ServerFeature::ZeroData => true,
                ServerFeature::AppInstances => random.u8(..5) == 0,
                // The others are drawn from random numbers of their own.
                _ => false,
            };
            if is_used {
                features.insert(*feature);
            }
        }
        let mut kinds = Vec::new();
        for (index, (kind, weight)) in WEIGHTS.into_iter().enumerate() {
            let is_offered = match kind {
                CommandKind::Zero => features.contains(&ServerFeature::ZeroData),
                CommandKind::Link => features.contains(&ServerFeature::HardLinks),
                CommandKind::ListStreams => features.contains(&ServerFeature::Streams),
                CommandKind::MakeResilient => features.contains(&ServerFeature::ResilientHandles),
                _ => true,
            };
            if index < 2 || random.u8(..3) > 0 && is_offered {
                let weight = match kind {
                    CommandKind::OpenDirectory if favours_one_node => weight / 3,
                    _ => weight,
                };
                kinds.extend(std::iter::repeat_n(kind, weight));
            }
        }
        // Servers treat files with a thousand locks differently, and may have a limit of 16,384.
        let lock_batches = match random.u8(..100) {
            0 => 62,
            1..5 => 5,
            _ => 0,
        };
        let uses_app_instances = features.contains(&ServerFeature::AppInstances);
        let mut pick = |values: [u8; 3]| values[random.usize(..3)];
        GeneratorProfile {
            kinds,
            features,
            share_all_percent: pick([40, 75, 95]),
            caching_percent: pick([20, 60, 90]),
            delete_on_close_percent: pick([0, 10, 30]),
            upper_case_percent: pick([0, 0, 40]),
            pause_percent: pick([0, 0, 10]),
            prompt_percent: pick([25, 60, 95]),
            interference_percent: pick([0, 40, 70]),
            app_instance_percent: if uses_app_instances { pick([30, 60, 90]) } else { 0 },
            lock_sequence_percent: pick([0, 0, 70]),
            overtake_percent: pick([0, 60, 80]),
            departure_percent: 0,
            overtaken_change_percent: 0,
            lock_batches,
            home_node_percent: if favours_one_node { 95 } else { pick([0, 0, 75]) },
            favours_one_node,
            home_node: random.u8(..topology.nodes),
            focus: HistoryFocus::General,
            prologue: None,
        }
    }
}

impl CommandKind {
    /// The access that a command of this kind needs.
    pub fn access(self) -> AccessMask {
        match self {
            CommandKind::Read | CommandKind::List | CommandKind::Watch => AccessMask::READ_DATA,
            CommandKind::Write
            | CommandKind::Zero
            | CommandKind::Resize
            | CommandKind::Flush
            | CommandKind::Append => AccessMask::WRITE_DATA,
            CommandKind::Rename | CommandKind::Delete => AccessMask::DELETE,
            _ => AccessMask::NONE,
        }
    }
}
