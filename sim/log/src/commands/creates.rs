//! Draws CREATEs: new opens, replays and reconnects.

use holdfast_cluster::command::{
    AppInstance, AppInstanceVersion, Command, FileLocation, LeaseRequest, NameVersion,
    OpenDurability, OpenTerms, StagedFile,
};
use holdfast_cluster::state::{Open, limits};
use holdfast_proto::types::{
    AccessMask, ClientGuid, CreateDisposition, CreateOptions, FileKey, LeaseKey, LeaseState,
    OplockLevel, SessionId, ShareAccess, VolumeId,
};

use super::{CommandSource, nodes, opens};
use crate::random::RandomChoice;
use crate::{samples, since, tree};

const DIRECTORY_NAMES: [&str; 3] = ["D", "D", "E"];

impl CommandSource<'_> {
    /// A directory that exists.
    pub(super) fn directory(&mut self, volume: VolumeId) -> (FileKey, FileLocation) {
        let mut directory = tree::root(volume);
        while self.percent(self.profile.subdirectory_percent) && directory.1.ancestors.is_empty() {
            let location = tree::child(directory.0, &directory.1, self.pick(&DIRECTORY_NAMES));
            let Some(key) = self.tree.file_at(&location) else { break };
            directory = (key, location);
        }
        directory
    }

    /// A name that may exist. Files and directories never have the same one.
    pub(super) fn location(&mut self, volume: VolumeId, is_directory: bool) -> FileLocation {
        let (parent, location) = self.directory(volume);
        match is_directory {
            true => tree::child(parent, &location, self.pick(&DIRECTORY_NAMES)),
            false => {
                tree::child(parent, &location, &self.random.u8(..self.profile.names).to_string())
            }
        }
    }

    /// May name a reservation of this node, for whichever path.
    pub(super) fn name_version(&mut self) -> Option<NameVersion> {
        let unsupported = self.has_defect().then_some(NameVersion {
            replicated: 0,
            delegated: 0,
            reservation: None,
        });
        let view = self.view;
        let own_node = self.node.node;
        let own = view.waits().filter(|(_, wait)| wait.submit.node == own_node);
        let reserved =
            self.any_of(own.filter_map(|(_, wait)| view.reserved_name_version(wait.submit)));
        let current = (view.version() >= since::LOOKUP_VALIDATION).then(|| view.name_version());
        reserved.or(current).or(unsupported)
    }

    pub(super) fn session(&mut self) -> Option<(SessionId, ClientGuid)> {
        let node = self.own_incarnation();
        let id = self.any_of(self.view.node_sessions(node))?;
        Some((id, self.view.session(id)?.client_guid))
    }

    fn lease_key_of(&mut self, client: ClientGuid, file: FileKey) -> Option<LeaseKey> {
        let opens = self.view.file(file)?.opens().filter(|open| open.client_guid == client);
        self.any_of(opens)?.lease_key
    }

    pub(super) fn terms(
        &mut self,
        location: &FileLocation,
        file: Option<FileKey>,
    ) -> Option<OpenTerms> {
        let (session, client) = self.session()?;
        let share = self.any_of(
            self.view.shares().filter(|share| share.settings.volume == location.parent.volume),
        )?;
        let mut access = self.vary(AccessMask::READ_ATTRIBUTES, 20, &[AccessMask::READ_CONTROL]);
        for right in [AccessMask::READ_DATA, AccessMask::WRITE_DATA, AccessMask::DELETE] {
            access |= self.pick(&[AccessMask::NONE, right]);
        }
        let mut terms = samples::terms(session, client, share.id, access);
        terms.owner = samples::sid(self.vary(0, 10, &[1]));
        terms.continuously_available = share.settings.continuously_available;
        terms.channel_sequence = self.random.u16(..);
        let is_stream = location.is_stream();
        let linked = if is_stream { Some(location.parent) } else { file };
        terms.has_hard_links = (linked.is_some_and(|file| self.tree.link_count(file) > 1)
            || is_stream && self.tree.is_directory(location.parent))
            && self.may_use(since::DELEGATION);
        terms.looked_up_at = self.name_version();
        terms.is_apple_client = self.percent(15) && self.may_use(since::APPLE_OPENS);
        terms.create_options = self.pick(&[CreateOptions::NONE, CreateOptions::WRITE_THROUGH]);
        let may_delete = access.contains(AccessMask::DELETE) && !location.path.is_empty();
        if may_delete && self.percent(self.profile.delete_on_close_percent) {
            terms.create_options |= CreateOptions::DELETE_ON_CLOSE;
        }
        if !self.percent(self.profile.share_all_percent) {
            terms.share_access = ShareAccess(self.random.u32(..8));
        }
        if self.percent(self.profile.durable_percent) {
            let timeout_millis = self.pick(&[1_000, 10_000, 60_000]);
            terms.create_guid = Some(samples::guid(self.random.u128(..)));
            terms.durability = match terms.continuously_available && self.percent(80) {
                true => OpenDurability::Persistent { timeout_millis },
                false => OpenDurability::Durable { timeout_millis },
            };
        }
        if self.percent(self.profile.app_instance_percent) {
            let version =
                self.percent(40).then(|| AppInstanceVersion { high: 0, low: self.random.u64(..2) });
            terms.app_instance =
                Some(AppInstance { id: samples::guid(self.vary(1, 15, &[2])), version });
            terms.may_read = self.percent(60);
        }
        if self.percent(self.profile.caching_percent) {
            self.request_caching(&mut terms, location, file);
        }
        Some(terms)
    }

    fn request_caching(
        &mut self,
        terms: &mut OpenTerms,
        location: &FileLocation,
        file: Option<FileKey>,
    ) {
        if self.percent(20) {
            terms.oplock =
                self.pick(&[OplockLevel::LEVEL_II, OplockLevel::EXCLUSIVE, OplockLevel::BATCH]).0;
            return;
        }
        let leased = if self.has_defect() {
            self.any_of(self.view.files()).map(|(key, _)| key)
        } else {
            file
        };
        let key = leased
            .and_then(|file| self.lease_key_of(terms.client_guid, file))
            .filter(|_| self.percent(60));
        let any_state = LeaseState(self.random.u32(..8));
        terms.lease = Some(LeaseRequest {
            key: key.unwrap_or(samples::guid(self.random.u128(..))),
            state: self.pick(&[LeaseState::RH, LeaseState::RWH, any_state]),
            parent_key: self.lease_key_of(terms.client_guid, location.listing_directory()),
            epoch: self.pick(&[0, u16::MAX - 1]),
            version: self.vary(2, 10, &[1]),
        });
    }
}

pub fn open(source: &mut CommandSource<'_>) -> Option<Command> {
    if source.view.node_sessions(source.node).next().is_none() {
        return nodes::log_on(source);
    }
    if source.view.open_count() + source.view.waits().count() >= source.profile.opens_max {
        return opens::close(source).filter(|_| source.percent(40));
    }
    let volume = source.volume();
    let directory = source.percent(source.profile.directory_percent);
    let mut location = match directory && source.percent(60) {
        true => source.directory(volume).1,
        false => source.location(volume, directory),
    };
    if let Some(base) = source.tree.file_at(&location)
        && !directory
        && source.percent(source.profile.stream_percent)
    {
        location = tree::child(base, &location, source.pick(&[":s", ":t"]));
    }
    let target = source.tree.file_at(&location);
    let mut terms = source.terms(&location, target)?;
    if let Some(file) = target.filter(|_| directory || source.percent(85)) {
        return Some(Command::OpenFile { terms, file, location, directory });
    }
    terms.disposition = match target {
        Some(_) if !source.has_defect() => CreateDisposition::OVERWRITE,
        _ => CreateDisposition::CREATE,
    };
    let is_staged = target.is_none()
        && !directory
        && source.percent(30)
        && source.may_use(since::STAGED_CREATES);
    let staged = is_staged
        .then(|| StagedFile { file: source.tree.new_file(volume, false), name: samples::guid(1) });
    Some(Command::BeginCreate { terms, location, target, directory, staged })
}

pub fn reserve_path(source: &mut CommandSource<'_>) -> Option<Command> {
    let (session, _) = source.session()?;
    let volume = source.volume();
    let is_directory = source.percent(source.profile.directory_percent);
    let location = source.location(volume, is_directory);
    source.may_use(since::GUARDS).then_some(Command::ReservePath { session, location })
}

/// Sends a CREATE again that has made an open, has begun a storage step, or waits.
pub fn replay(source: &mut CommandSource<'_>) -> Option<Command> {
    let view = source.view;
    let (session, client) = source.session()?;
    let of_opens = view.opens().map(|(_, open)| (terms_of(source, open), &open.location));
    let of_intents = view.intents().map(|(_, intent)| (intent.terms.clone(), &intent.location));
    let of_waits = view.waits().filter_map(|(_, wait)| match &wait.command {
        Command::OpenFile { terms, location, .. } => Some((terms.clone(), location)),
        _ => None,
    });
    let creates: Vec<_> = of_opens.chain(of_intents).chain(of_waits).collect();
    let is_stranger = source.has_defect();
    let (first, location) = source.any_of(creates.into_iter().filter(|(terms, _)| {
        terms.create_guid.is_some() && (terms.client_guid == client || is_stranger)
    }))?;
    let looked_up_at = source.name_version();
    let terms = OpenTerms {
        session,
        client_guid: client,
        replay: !source.has_defect(),
        looked_up_at,
        ..first
    };
    let location = location.clone();
    let directory = DIRECTORY_NAMES.contains(&location.name()) || location.path.is_empty();
    if source.tree.resolve(&location.parent_location()) != Some(location.parent) {
        return None;
    }
    Some(match source.tree.file_at(&location) {
        Some(file) => {
            let terms = OpenTerms { disposition: CreateDisposition::OPEN, ..terms };
            Command::OpenFile { terms, file, location, directory }
        }
        None => Command::BeginCreate { terms, location, target: None, directory, staged: None },
    })
}

fn terms_of(source: &CommandSource<'_>, open: &Open) -> OpenTerms {
    let held = open.lease_id().and_then(|id| source.view.lease(id));
    let lease = open.lease_key.zip(held).map(|(key, (_, lease))| LeaseRequest {
        key,
        state: lease.state,
        parent_key: None,
        epoch: lease.epoch,
        version: lease.version,
    });
    OpenTerms {
        owner: (*open.owner).clone(),
        share_access: open.share_access,
        durability: match open.durability {
            OpenDurability::Resilient { .. } => OpenDurability::None,
            durability => durability,
        },
        continuously_available: open.is_persistent(),
        create_guid: open.create_guid,
        lease,
        ..samples::terms(SessionId(0), open.client_guid, open.share, open.access)
    }
}

/// A reconnect with the right fields. Wrong ones are a topic of the rules of a whole cluster.
pub fn reconnect(source: &mut CommandSource<'_>) -> Option<Command> {
    let (session, client_guid) = source.session()?;
    let may_be_served = source.percent(30);
    let (_, open) = source.any_of(source.view.opens().filter(|(_, open)| {
        let may_reclaim = open.client_guid == client_guid || open.lease_key.is_none();
        may_reclaim && (open.is_disconnected() || may_be_served)
    }))?;
    let OpenTerms { owner, lease, .. } = terms_of(source, open);
    Some(Command::ReconnectOpen {
        open: open.id,
        session,
        client_guid,
        owner,
        share: open.share,
        create_guid: open.create_guid,
        persistent: open.is_persistent(),
        lease,
        path: source.vary(open.location.path.clone(), 10, &["other".to_owned()]),
        channel_sequence: source.random.u16(..),
    })
}

/// Reports syncs for the opens that wait for one, also from a node of another host.
fn record_syncs(source: &mut CommandSource<'_>) -> Option<Command> {
    let opens =
        source.view.opens().filter(|(_, open)| source.view.page_cache_of(open.id).is_some());
    let unsynced: Vec<_> = opens.map(|(_, open)| open.open_ref()).collect();
    let first = *unsynced.first()?;
    let (mut stable, lost): (Vec<_>, Vec<_>) =
        unsynced.into_iter().partition(|_| source.percent(80));
    stable.resize(source.size_up_to(stable.len(), limits::SYNCED_OPENS - lost.len()), first);
    Some(Command::RecordSyncs { stable, lost })
}

pub fn take_over(source: &mut CommandSource<'_>) -> Option<Command> {
    if let Some(command) = record_syncs(source) {
        return Some(command);
    }
    let (session, _) = source.session()?;
    let (mut reclaimed, unclaimed): (Vec<_>, Vec<_>) =
        source.view.provisional_opens(session).partition(|_| source.percent(50));
    if let Some(&open) = reclaimed.first().or(unclaimed.first()) {
        reclaimed.resize(
            source.size_up_to(reclaimed.len(), limits::TAKEOVER_OPENS - unclaimed.len()),
            open,
        );
        return Some(Command::EndTakeover { reclaimed, unclaimed });
    }
    let disconnected = source.view.opens().filter(|(_, open)| open.is_disconnected());
    let mut opens: Vec<_> = disconnected.map(|(_, open)| open.open_ref()).collect();
    opens.resize(source.size_up_to(opens.len(), limits::TAKEOVER_OPENS), *opens.first()?);
    Some(Command::BeginTakeover { session, opens })
}
