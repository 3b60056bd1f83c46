//! Cases that dwell on one shortcut. They draw only the commands that lead to it, or that can disturb it.

use holdfast_cluster::command::{Command, OpenDurability, StagedFile};
use holdfast_cluster::delegated_machine::TreePolicy;
use holdfast_cluster::version;
use holdfast_proto::types::{AccessMask, CreateDisposition, CreateOptions};

use super::{CommandGenerator, CommandSource, DrawFn, creates, nodes, opens, storage_steps};
use crate::random::RandomChoice;
use crate::{samples, tree};

/// The shortcuts that entries of the log take part in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CommandFocus {
    SharedDelegations,
    StagedCreates,
    DeferredEnds,
    Takeovers,
    Trees,
}

/// Draws of a rename, until one concerns a directory.
const RENAME_DRAWS: usize = 12;

const SHARED_DELEGATION_KINDS: &[(usize, DrawFn)] = &[
    (20, creates::open),
    (10, opens::close),
    (8, storage_steps::end),
    (8, nodes::change_delegation),
    (2, opens::rename),
    (2, opens::set_delete_pending),
    (2, opens::react_to_break),
    (1, nodes::end_incarnation),
];
const STAGED_CREATE_KINDS: &[(usize, DrawFn)] = &[
    (24, open_or_stage),
    (10, storage_steps::end),
    (8, opens::close),
    (4, watch_tree),
    (2, opens::rename),
    (2, opens::react_to_break),
    (2, creates::replay),
    (1, nodes::end_session),
];
const DEFERRED_END_KINDS: &[(usize, DrawFn)] = &[
    (20, open_to_delete),
    (16, opens::close),
    (10, storage_steps::end),
    (4, opens::rename),
    (2, opens::react_to_break),
];
const TAKEOVER_KINDS: &[(usize, DrawFn)] = &[
    (16, open_to_keep),
    (8, end_step_slowly),
    (8, creates::take_over),
    (6, creates::reconnect),
    (4, nodes::end_session),
    (4, log_on_again),
    (2, opens::rename),
    (6, rename_directory),
    (3, opens::close),
    (2, opens::lock),
    (2, opens::react_to_break),
    (1, opens::other_request),
    (1, nodes::change_delegation),
    (1, |_| Some(Command::Tick)),
];

const TREE_KINDS: &[(usize, DrawFn)] = &[
    (20, creates::open),
    (14, opens::close),
    (8, storage_steps::end),
    (8, nodes::change_delegation),
    (4, opens::set_delete_pending),
    (2, open_directory_stream),
    (2, rename_directory),
    (1, opens::rename),
    (1, watch_tree),
    (2, opens::react_to_break),
    (1, nodes::end_incarnation),
    (1, nodes::log_on),
];

impl CommandGenerator {
    /// Narrows the drawn profile to `focus`.
    pub fn focus_on(&mut self, focus: CommandFocus) {
        let CommandGenerator { profile, random, .. } = self;
        profile.version = version::NEWEST;
        profile.has_delegation = false;
        profile.tree_policy = TreePolicy::Never;
        profile.tree_percent = 0;
        profile.second_volume_percent = 0;
        profile.defect_percent = 0;
        profile.app_instance_percent = 0;
        profile.subdirectory_percent = random.pick(&[50, 85]);
        profile.directory_percent = random.pick(&[10, 35]);
        profile.opens_max = random.pick(&[4, 8]);
        profile.names = 5;
        let kinds = match focus {
            CommandFocus::SharedDelegations => {
                profile.has_delegation = random.bool();
                profile.first_node_percent = 0;
                SHARED_DELEGATION_KINDS
            }
            CommandFocus::StagedCreates => {
                profile.names = 30;
                profile.first_node_percent = random.pick(&[0, 90]);
                profile.delete_on_close_percent = random.pick(&[25, 70]);
                STAGED_CREATE_KINDS
            }
            CommandFocus::DeferredEnds => {
                profile.has_delegation = true;
                profile.first_node_percent = random.pick(&[90, 100]);
                profile.delay_percent = 30;
                profile.stream_percent = 0;
                profile.link_percent = random.pick(&[0, 90]);
                profile.share_all_percent = 98;
                DEFERRED_END_KINDS
            }
            CommandFocus::Takeovers => {
                profile.first_node_percent = random.pick(&[0, 70, 100]);
                profile.share_all_percent = random.pick(&[60, 98, 98]);
                profile.durable_percent = 90;
                profile.opens_max = 12;
                profile.timers.break_ack_persistent_millis = 60_000;
                TAKEOVER_KINDS
            }
            CommandFocus::Trees => {
                profile.has_delegation = random.percent(70);
                profile.tree_policy = random.pick(&[
                    TreePolicy::Never,
                    TreePolicy::NewTrees,
                    TreePolicy::VolumesAlways,
                ]);
                profile.tree_percent = 60;
                profile.directory_percent = random.pick(&[35, 60]);
                profile.first_node_percent = random.pick(&[70, 90, 100]);
                profile.durable_percent = 5;
                profile.link_percent = 0;
                profile.share_all_percent = 98;
                TREE_KINDS
            }
        };
        profile.kinds = kinds.iter().flat_map(|(weight, draw)| [*draw].repeat(*weight)).collect();
    }
}

/// Opens or creates a stream of a directory. Most are held by another node, perhaps without their parent.
fn open_directory_stream(source: &mut CommandSource<'_>) -> Option<Command> {
    let volume = source.volume();
    let (dir, location) = source.directory(volume);
    let delegation = source.view.delegation(dir);
    let is_held =
        delegation.is_some_and(|it| it.shared_since.is_none() && it.holder != source.node);
    if !is_held && source.percent(50) {
        return None;
    }
    let location = tree::child(dir, &location, ":s");
    let target = source.tree.file_at(&location);
    let mut terms = source.terms(&location, target)?;
    if let Some(file) = target {
        return Some(Command::OpenFile { terms, file, location, directory: false });
    }
    terms.disposition = CreateDisposition::CREATE;
    Some(Command::BeginCreate { terms, location, target, directory: false, staged: None })
}

/// Stages each new file, also where no node would.
fn open_or_stage(source: &mut CommandSource<'_>) -> Option<Command> {
    let mut command = creates::open(source)?;
    if let Command::BeginCreate { location, target: None, directory: false, staged, .. } =
        &mut command
    {
        let file = source.tree.new_file(location.parent.volume, false);
        *staged = Some(StagedFile { file, name: samples::guid(1) });
    }
    Some(command)
}

fn watch_tree(source: &mut CommandSource<'_>) -> Option<Command> {
    let own_directories = source.view.opens().filter(|(file, open)| {
        source.tree.is_directory(*file)
            && open.bound_to().is_some_and(|(node, _)| node == source.node)
    });
    let (_, open) = source.random.any_of(own_directories)?;
    Some(Command::WatchTree { open: open.open_ref() })
}

fn open_to_delete(source: &mut CommandSource<'_>) -> Option<Command> {
    let mut command = open_or_stage(source)?;
    if let Command::OpenFile { terms, directory: false, .. } = &mut command {
        terms.access |= AccessMask::DELETE;
        terms.create_options |= source.pick(&[CreateOptions::NONE, CreateOptions::DELETE_ON_CLOSE]);
    }
    Some(command)
}

/// Most sessions are those of one client.
fn log_on_again(source: &mut CommandSource<'_>) -> Option<Command> {
    let mut command = nodes::log_on(source)?;
    if let Command::LogOn { session, client_guid, .. } = &mut command
        && source.view.session(*session).is_none()
        && source.percent(80)
    {
        *client_guid = samples::guid(1);
    }
    Some(command)
}

/// Renames a directory with the opens that its client has beneath it.
fn rename_directory(source: &mut CommandSource<'_>) -> Option<Command> {
    (0..RENAME_DRAWS).find_map(|_| {
        let mut command = opens::rename(source)?;
        let Command::BeginRename { open, moves_own_opens, .. } = &mut command else { return None };
        *moves_own_opens = true;
        source.tree.is_directory(source.view.file_of_open(open.open)?).then_some(command)
    })
}

/// The rename of a directory lasts long enough for its client to come back in a new session.
fn end_step_slowly(source: &mut CommandSource<'_>) -> Option<Command> {
    let command = storage_steps::end(source)?;
    let moves_opens = matches!(&command, Command::EndDuty { .. })
        && source
            .view
            .opens()
            .any(|(_, open)| source.view.moving_directory_above(&open.location).is_some());
    (!moves_opens || source.percent(10)).then_some(command)
}

/// Most opens get a timeout that is long enough for a takeover, and directories can be renamed.
fn open_to_keep(source: &mut CommandSource<'_>) -> Option<Command> {
    let mut command = creates::open(source)?;
    if let Command::OpenFile { terms, directory: true, .. } = &mut command {
        terms.access |= AccessMask::DELETE;
    }
    if let Command::OpenFile { terms, .. } | Command::BeginCreate { terms, .. } = &mut command
        && let OpenDurability::Persistent { timeout_millis }
        | OpenDurability::Durable { timeout_millis } = &mut terms.durability
        && source.percent(70)
    {
        *timeout_millis = 60_000;
    }
    Some(command)
}
