//! Draws commands that contradict the storage or reuse keys, and those that no contract judges. They need not make sense, but
//! every replica must decide them alike.

use holdfast_cluster::command::{
    AppInstance, ClusterCommand, Command, DomainInfo, DomainSettings, Keytab, LockRange,
    LockSequence, MachineAccountUpdate, MachinePassword,
};
use holdfast_cluster::version;
use holdfast_proto::types::{CreateAction, FileKey, LeaseState, NodeId};

use super::{CommandGenerator, CommandSource, DrawFn, creates, opens, storage_steps};
use crate::random::RandomChoice;
use crate::samples;

const APPLICATION_DRAWS: usize = 8;
const STRAY_KINDS: &[(usize, DrawFn)] = &[
    (12, open_with_used_keys),
    (12, open_by_one_application),
    (8, open_of_another_file),
    (4, rename_over_another_file),
    (3, end_create_with_another_file),
    (3, reconnect_of_another_client),
    (4, unfounded_request),
    (1, change_members),
    (4, change_machine_account),
    (1, change_policy),
];

impl CommandGenerator {
    /// Does nothing if nodes have delegated machines, which rely on correct lookups.
    pub fn add_stray_commands(&mut self) {
        if !self.profile.has_delegation {
            let kinds = STRAY_KINDS.iter().flat_map(|(weight, draw)| [*draw].repeat(*weight));
            self.profile.kinds.extend(kinds);
        }
    }
}

/// A file of the same volume and kind that is in use.
fn file_like(source: &mut CommandSource<'_>, file: FileKey) -> Option<FileKey> {
    let keys = source.view.files().map(|(key, _)| key);
    let is_directory = source.tree.is_directory(file);
    source.random.any_of(
        keys.filter(|key| {
            key.volume == file.volume && source.tree.is_directory(*key) == is_directory
        }),
    )
}

/// Draws the CreateGuid and the lease keys from so few that they collide.
fn open_with_used_keys(source: &mut CommandSource<'_>) -> Option<Command> {
    let mut command = creates::open(source)?;
    if let Command::OpenFile { terms, .. } | Command::BeginCreate { terms, .. } = &mut command {
        terms.create_guid = Some(samples::guid(source.random.u128(1..6)));
        terms.replay = source.percent(30);
        if let Some(lease) = &mut terms.lease {
            lease.key = samples::guid(source.random.u128(1..5));
            lease.parent_key = source.percent(30).then(|| samples::guid(source.random.u128(1..5)));
        }
    }
    Some(command)
}

/// Clients of all nodes name the same application instance, so that their opens displace each other.
fn open_by_one_application(source: &mut CommandSource<'_>) -> Option<Command> {
    let is_contested = |source: &CommandSource<'_>, command: &Command| {
        let Command::OpenFile { file, .. } = command else { return false };
        let mut opens = source.view.file(*file).into_iter().flat_map(|file| file.opens());
        opens.any(|open| open.app_instance.is_some())
    };
    // Few draws hit a file that the application has open.
    let mut command = creates::open(source)?;
    for _ in 0..APPLICATION_DRAWS {
        if !is_contested(source, &command) {
            command = creates::open(source)?;
        }
    }
    if let Command::OpenFile { terms, .. } | Command::BeginCreate { terms, .. } = &mut command {
        terms.app_instance = Some(AppInstance { id: samples::guid(1), version: None });
        terms.may_read = true;
    }
    Some(command)
}

/// The name leads to another file than on the storage, and may differ from a known name only in case.
fn open_of_another_file(source: &mut CommandSource<'_>) -> Option<Command> {
    let mut command = creates::open(source)?;
    if let Command::OpenFile { file, location, terms, .. }
    | Command::BeginCreate { target: Some(file), location, terms, .. } = &mut command
    {
        *file = file_like(source, *file)?;
        location.path = source.pick(&[location.path.clone(), location.path.to_lowercase()]);
        terms.looked_up_at = None;
    }
    Some(command)
}

fn rename_over_another_file(source: &mut CommandSource<'_>) -> Option<Command> {
    let mut command = opens::rename(source)?;
    if let Command::BeginRename { open, replace, looked_up_at, .. } = &mut command {
        let file = source.view.file_of_open(open.open)?;
        *replace = file_like(source, file).filter(|_| source.percent(60));
        *looked_up_at = None;
    }
    Some(command)
}

/// The created file turns out to be one that is in use, or the create ends like a staged one.
fn end_create_with_another_file(source: &mut CommandSource<'_>) -> Option<Command> {
    let Command::GrantCreate { intent, file, action: action @ CreateAction::Created, location } =
        storage_steps::end(source)?
    else {
        return None;
    };
    if !source.percent(70) {
        return Some(Command::EndCreate { intent, file });
    }
    let file = file_like(source, file)?;
    // The node that overwrites a file has it open, so the storage gives its id to no new file.
    let is_held = source.view.file(file)?.is_being_overwritten();
    (!is_held).then_some(Command::GrantCreate { intent, file, action, location })
}

fn reconnect_of_another_client(source: &mut CommandSource<'_>) -> Option<Command> {
    let mut command = creates::reconnect(source)?;
    if let Command::ReconnectOpen { open, create_guid, .. } = &mut command {
        let (_, other) = source.any_of(source.view.opens())?;
        *open = other.id;
        *create_guid = other.create_guid.filter(|_| source.percent(80));
    }
    Some(command)
}

/// Gives up what the open may not hold, or answers a break that may not exist.
fn unfounded_request(source: &mut CommandSource<'_>) -> Option<Command> {
    let (file, record) = source.any_of(source.view.opens())?;
    let open = record.open_ref();
    Some(match source.random.u8(..5) {
        0 => Command::AckOplockBreak { open, level: source.pick(&[0, 1, 8, 255]) },
        1 => Command::AckLeaseBreak {
            client_guid: record.client_guid,
            key: record.lease_key?,
            state: LeaseState(source.random.u32(..8)),
        },
        2 => Command::BreakDirectoryLeases { dir: file },
        3 => {
            let (_, session) = record.bound_to()?;
            Command::CloseOpens { session, opens: source.view.session_opens(session).collect() }
        }
        _ => {
            let offset = source.random.u64(..3);
            let range = LockRange { offset, length: source.random.u64(..3), exclusive: true };
            let sequence = LockSequence { index: 1, number: source.random.u8(..2) };
            Command::Unlock {
                open,
                ranges: vec![range],
                sequence: source.percent(30).then_some(sequence),
            }
        }
    })
}

/// Joins or removes a node beyond the three that draw commands.
fn change_members(source: &mut CommandSource<'_>) -> Option<Command> {
    let node = NodeId(source.random.u64(4..7));
    Some(match source.percent(60) {
        true => samples::join(node, version::NEWEST),
        false => ClusterCommand::RemoveNode { node }.into(),
    })
}

/// Changes of the machine password, mixed with handovers and with commands of nodes that lag. A password has the bytes of its keytab.
fn change_machine_account(source: &mut CommandSource<'_>) -> Option<Command> {
    let keytab = Keytab(source.random.u64(..).to_be_bytes().to_vec());
    let first = DomainSettings { realm: "R".to_owned(), ..DomainSettings::default() };
    let set_domain = |settings| Some(ClusterCommand::SetDomain { settings }.into());
    let seen = match source.view.domain() {
        None => return set_domain(Some(first)),
        Some(_) if source.percent(20) => first,
        Some(settings) => settings.clone(),
    };
    let update = match source.random.u8(..11) {
        0 => return set_domain(source.percent(70).then_some(seen)),
        1 => return set_domain(Some(DomainSettings { keytab, ..seen })),
        2 => {
            let sid = samples::sid(source.random.usize(..3));
            let info = DomainInfo { dns_name: seen.realm, sid, ..DomainInfo::default() };
            MachineAccountUpdate::RecordDomain { info }
        }
        3 => MachineAccountUpdate::RequestChange,
        4 => MachineAccountUpdate::RecordFailure {
            key_generation: seen.key_generation,
            reason: "no reply".to_owned(),
        },
        5..8 => {
            let password = MachinePassword(keytab.0.clone());
            MachineAccountUpdate::BeginChange { previous: seen.keytab, keytab, password }
        }
        _ => MachineAccountUpdate::FinishChange { previous: seen.keytab, keytab },
    };
    Some(ClusterCommand::UpdateMachineAccount { update }.into())
}

fn change_policy(source: &mut CommandSource<'_>) -> Option<Command> {
    Some(Command::Cluster(match source.percent(50) {
        true => ClusterCommand::SetEncryption {
            required: true,
            accept_unencrypted: true,
            marked_shares_only: false,
        },
        false => ClusterCommand::JudgeVolume {
            volume: source.volume(),
            unfit: source.percent(50).then(|| "stale names".to_owned()),
        },
    }))
}
