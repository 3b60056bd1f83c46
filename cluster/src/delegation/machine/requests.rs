//! When a node requests delegations.
//!
//! A CREATE waits for a delegation that is likely to serve many: of a volume that no other node uses, of a tree that is being
//! created and of each directory in it, of the directories that a walk reaches next, and of a directory that was used just before.
//! Other requests follow their CREATE: those for shared delegations, and for transient opens and deletions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use holdfast_proto::types::{CreateAction, CreateOptions, FileKey, OpenId};

use super::directories::IDLE_MAX;
use super::listings::RecentListings;
use super::{DelegatedMachine, TreePolicy};
use crate::command::{Command, FileLocation, LocatedDirectory, OpenTerms};
use crate::outcome::Outcome;
use crate::state::{DelegationScope, is_beneath, is_read_only, limits};

/// Minimum interval between two requests or checks for directories that were used twice.
const REQUEST_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// With so many requests queued, commands go to the log instead of waiting for further ones.
const QUEUED_REQUESTS_MAX: usize = 16;

/// The requests of a node, and what they are predicted from. All times are on the boot clock.
#[derive(Default)]
pub(super) struct DelegationRequests {
    /// The requests that are not submitted yet.
    queue: VecDeque<Command>,
    /// The exclusive delegations that are queued or in flight.
    pending: BTreeMap<FileKey, DelegationScope>,
    last_request_at: Duration,
    /// When a directory that a CREATE needs was last found to be unavailable.
    last_refusal_at: Duration,
    /// When this node has created each directory through the log. Entries older than [`IDLE_MAX`] are removed.
    created_at: BTreeMap<FileKey, Duration>,
    listings: RecentListings,
    /// The opens through which clients of this node have tried to rename a directory. Some may have been closed since.
    renaming_opens: BTreeSet<OpenId>,
    /// The tops of the subtrees that were recalled as a whole, and when. Entries older than [`IDLE_MAX`] are removed.
    barred_at: BTreeMap<FileKey, Duration>,
}

impl DelegationRequests {
    pub fn is_pending(&self, dir: FileKey) -> bool {
        self.pending.contains_key(&dir)
    }

    pub fn bar_subtree(&mut self, top: FileKey, now: Duration) {
        self.barred_at.insert(top, now);
    }

    pub fn expire(&mut self, now: Duration) {
        self.created_at.retain(|_, at| now < *at + IDLE_MAX);
        self.barred_at.retain(|_, at| now < *at + IDLE_MAX);
        self.listings.expire(now);
    }
}

/// The parts of a CREATE that decide which delegation it needs.
#[derive(Clone, Copy)]
pub struct CreateTarget<'c> {
    pub terms: &'c OpenTerms,
    pub location: &'c FileLocation,
    /// The existing directory that the CREATE opens.
    pub directory: Option<FileKey>,
}

impl<'c> CreateTarget<'c> {
    /// None for other commands.
    pub fn of(command: &'c Command) -> Option<CreateTarget<'c>> {
        match command {
            Command::OpenFile { terms, file, location, directory } => {
                Some(CreateTarget { terms, location, directory: directory.then_some(*file) })
            }
            Command::BeginCreate { terms, location, .. } => {
                Some(CreateTarget { terms, location, directory: None })
            }
            _ => None,
        }
    }

    /// False for an open of a directory that the delegation of that directory covers alone.
    fn needs_name(self) -> bool {
        self.directory.is_none() || !is_read_only(self.terms.access)
    }

    /// The directory whose delegation the CREATE needs most.
    fn needed_directory(self) -> LocatedDirectory {
        match self.directory {
            Some(dir) => LocatedDirectory { dir, location: self.location.clone() },
            None => LocatedDirectory {
                dir: self.location.parent,
                location: self.location.parent_location(),
            },
        }
    }
}

/// The exclusive delegations that a command requests.
fn requested_by(command: &Command) -> Vec<(FileKey, DelegationScope)> {
    match command {
        Command::Delegate { dir, .. } => vec![(*dir, DelegationScope::Directory)],
        Command::DelegateTree { dir, .. } => vec![(*dir, DelegationScope::Tree)],
        Command::DelegateDirectories { directories } => {
            directories.iter().map(|it| (it.dir, DelegationScope::Directory)).collect()
        }
        _ => Vec::new(),
    }
}

impl DelegatedMachine {
    /// Queues the request that should precede a CREATE, if there is one. True if the CREATE should wait until
    /// [`Self::is_awaiting_delegation`] is false.
    pub fn request_before(&mut self, create: CreateTarget<'_>, now: Duration) -> bool {
        let of_name = self.delegation_of_name(create.location);
        let is_in_volume = of_name.is_some_and(|(_, delegation)| delegation.is_whole_volume());
        if is_in_volume || !self.may_bypass_log(create) {
            return false;
        }
        let lacks_name = create.needs_name() && of_name.is_none();
        let lacks_content = create
            .directory
            .is_some_and(|dir| self.delegation_of_directory(dir, create.location).is_none());
        if !self.is_awaiting_delegation(create) && !self.request_volume(create.location, now) {
            if lacks_content {
                self.request_if_predicted(create.needed_directory(), now);
            }
            if lacks_name {
                let parent = CreateTarget { directory: None, ..create }.needed_directory();
                match self.may_request_membership(&parent, now) {
                    true => self.queue_directories(vec![parent], now),
                    false => self.request_if_predicted(parent, now),
                }
            }
        }
        (lacks_name || lacks_content) && self.is_awaiting_delegation(create)
    }

    /// True while the outcome of a request is unknown that would cover the CREATE.
    pub fn is_awaiting_delegation(&self, create: CreateTarget<'_>) -> bool {
        let pending = &self.requests.pending;
        create.directory.is_some_and(|dir| pending.contains_key(&dir))
            || create.needs_name() && pending.contains_key(&create.location.parent)
            || create
                .location
                .enclosing_directories()
                .any(|dir| pending.get(&dir) == Some(&DelegationScope::Tree))
    }

    fn may_bypass_log(&self, create: CreateTarget<'_>) -> bool {
        self.check_terms(create.terms).is_ok()
            && !create.terms.durability.survives_node()
            && !create.location.is_stream()
    }

    /// True if the volume of `location` was requested.
    fn request_volume(&mut self, location: &FileLocation, now: Duration) -> bool {
        if !self.is_alone() {
            return false;
        }
        let root = location.volume_root();
        let dir = root.dir;
        if self.directory_usage.is_backing_off(dir, DelegationScope::Tree, now)
            || self.volumes.contains(&dir)
        {
            return false;
        }
        let is_requested = self.request_tree(root, now);
        if !is_requested {
            // The check reads all opens of the volume.
            self.directory_usage.postpone(dir, DelegationScope::Tree, now);
        }
        is_requested
    }

    fn request_tree(&mut self, top: LocatedDirectory, now: Duration) -> bool {
        let LocatedDirectory { dir, location } = top;
        let is_available = self.requests.queue.len() < QUEUED_REQUESTS_MAX
            && !self.directory_usage.is_returning(dir)
            && !self.requests.is_pending(dir)
            && !self.is_barred(dir, &location)
            && self.replicated.can_delegate_tree(self.incarnation, dir, &location);
        if is_available {
            self.queue_request(Command::DelegateTree { dir, location }, now);
        }
        is_available
    }

    /// Requests the directory that a CREATE needs if it is new, lies on a walk, or was used just before.
    fn request_if_predicted(&mut self, needed: LocatedDirectory, now: Duration) {
        let dir = needed.dir;
        if self.requests.created_at.remove(&dir).is_some() && self.request_tree(needed.clone(), now)
        {
            return;
        }
        let siblings = self.requests.listings.record_use(dir, now);
        // In a directory that several nodes use, each CREATE would repeat a check that reads all opens there.
        let is_repeated = self.directory_usage.was_used(dir)
            && now >= self.requests.last_refusal_at + REQUEST_INTERVAL_MIN;
        if siblings.is_none() && !is_repeated {
            return;
        }
        if !self.may_request_directory(&needed, now) {
            self.requests.last_refusal_at = now;
        } else {
            self.request_directories(siblings.into_iter().flatten().chain([needed]).collect(), now);
        }
    }

    /// Records the subdirectories that a client has got in a listing. If it is walking a tree, they are requested now.
    pub fn record_listing(
        &mut self,
        listed: &LocatedDirectory,
        subdirectories: &[(FileKey, String)],
        now: Duration,
    ) {
        let is_in_volume = self
            .delegation_of_directory(listed.dir, &listed.location)
            .is_some_and(|(_, delegation)| delegation.is_whole_volume());
        if is_in_volume {
            return;
        }
        let located = subdirectories
            .iter()
            .map(|(dir, name)| LocatedDirectory { dir: *dir, location: listed.child(name) });
        let fits = |it: &LocatedDirectory| it.location.fits_delegation();
        let next =
            self.requests.listings.record(listed.dir, &Vec::from_iter(located.filter(fits)), now);
        self.request_directories(next, now);
    }

    fn may_request_directory(&self, directory: &LocatedDirectory, now: Duration) -> bool {
        let LocatedDirectory { dir, location } = directory;
        location.fits_delegation()
            && self.replicated.delegation(*dir).is_none()
            && !self.requests.is_pending(*dir)
            && !self.directory_usage.is_returning(*dir)
            && !self.directory_usage.is_backing_off(*dir, DelegationScope::Directory, now)
            && !self.is_barred(*dir, location)
            && self.replicated.can_delegate(self.incarnation, *dir, location)
    }

    /// True if the directory can join a new tree that this node holds.
    fn may_request_membership(&self, directory: &LocatedDirectory, now: Duration) -> bool {
        let LocatedDirectory { dir, location } = directory;
        location.fits_delegation()
            && !self.directory_usage.is_backing_off(*dir, DelegationScope::Directory, now)
            && self
                .replicated
                .tree_to_join(self.incarnation, *dir, location)
                .is_some_and(|top| self.active_delegation(top).is_some())
    }

    /// Requests those of one group of directories that are available.
    fn request_directories(&mut self, mut directories: Vec<LocatedDirectory>, now: Duration) {
        directories.retain(|directory| self.may_request_directory(directory, now));
        self.queue_directories(directories, now);
    }

    /// Queues a request for directories. It is merged with the last queued batch if that has room.
    fn queue_directories(&mut self, mut directories: Vec<LocatedDirectory>, now: Duration) {
        if directories.is_empty() || self.requests.queue.len() >= QUEUED_REQUESTS_MAX {
            return;
        }
        if let Some(Command::DelegateDirectories { directories: queued }) =
            self.requests.queue.back_mut()
            && queued.len() + directories.len() <= limits::DELEGATED_BATCH
        {
            directories.append(queued);
            self.requests.queue.pop_back();
        }
        self.queue_request(Command::DelegateDirectories { directories }, now);
    }

    /// Records that the rename of a directory goes to the log. It recalls the delegations beneath it one by one, so new ones
    /// could starve it. None is requested there until `open` is closed.
    pub(super) fn record_directory_rename(&mut self, open: OpenId) {
        let opens = &mut self.requests.renaming_opens;
        opens.retain(|open| self.replicated.open(*open).is_some());
        opens.insert(open);
    }

    /// True if a delegation of `dir` could starve a command that needs its whole subtree.
    fn is_barred(&self, dir: FileKey, location: &FileLocation) -> bool {
        let opens = self.requests.renaming_opens.iter();
        let renamed = opens.filter_map(|open| self.replicated.file_of_open(*open));
        let mut tops = renamed.chain(self.requests.barred_at.keys().copied());
        tops.any(|top| top == dir || is_beneath(location, top))
    }

    /// Records a directory that the log has created for this node.
    pub fn record_outcome(&mut self, outcome: &Outcome, now: Duration) {
        if let Outcome::Granted(grant) = outcome
            && grant.directory
            && grant.action == CreateAction::Created
            && !grant.reattached
            && self.tree_policy != TreePolicy::Never
        {
            self.requests.created_at.insert(grant.file, now);
        }
    }

    /// Records a CREATE that needed the log or a read index, and queues the request for a delegation that is due: an
    /// exclusive one if possible. The first CREATE in a directory requests nothing: a delegation costs two log entries.
    pub fn request_after(&mut self, command: &Command, now: Duration) {
        let Some(create) = CreateTarget::of(command) else { return };
        // Even a deletion in the log is faster for the holder: see `may_respond_before_end_duty`.
        let deletes = create.terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE);
        let is_useful = match command {
            Command::BeginCreate { directory: true, .. } => false,
            Command::OpenFile { directory: true, .. } => self.may_bypass_log(create),
            _ => self.may_bypass_log(create) || deletes && !create.location.is_stream(),
        };
        if !is_useful {
            return;
        }
        let needed = create.needed_directory();
        let is_due = self.directory_usage.record_use(needed.dir, now)
            && now >= self.requests.last_request_at + REQUEST_INTERVAL_MIN
            && self.requests.queue.is_empty()
            && self.replicated.delegation(needed.dir).is_none();
        if !is_due {
            return;
        }
        self.requests.last_request_at = now;
        let is_exclusive = self.may_request_directory(&needed, now);
        let LocatedDirectory { dir, location } = needed;
        let may_share = matches!(command, Command::OpenFile { directory: false, .. })
            && !deletes
            && !self.directory_usage.is_sharing_paused(now)
            && !self.is_barred(dir, &location)
            && !self.requests.is_pending(dir);
        if is_exclusive {
            self.queue_request(Command::Delegate { dir, location }, now);
        } else if may_share && self.replicated.can_delegate_shared(self.incarnation, dir, &location)
        {
            self.queue_request(Command::DelegateShared { dir, location }, now);
        }
    }

    /// Requests a delegation again for a new range of ids, once half of the current range is allocated.
    pub fn renew_if_due(&mut self) {
        if self.remaining_ids() > limits::DELEGATED_IDS / 2 || !self.requests.queue.is_empty() {
            return;
        }
        let is_renewable = |(dir, _): &(FileKey, _)| {
            self.active_delegation(*dir).is_some() && !self.requests.is_pending(*dir)
        };
        let Some((dir, delegation)) = self.own_delegations().find(is_renewable) else { return };
        let location = delegation.location.clone();
        let scope = delegation.scope;
        self.requests.pending.insert(dir, scope);
        self.requests.queue.push_back(match scope {
            DelegationScope::Directory => Command::Delegate { dir, location },
            DelegationScope::Tree => Command::DelegateTree { dir, location },
        });
    }

    fn queue_request(&mut self, command: Command, now: Duration) {
        for (dir, scope) in requested_by(&command) {
            self.requests.pending.insert(dir, scope);
            self.directory_usage.record_use(dir, now);
        }
        self.requests.queue.push_back(command);
    }

    pub fn has_queued_request(&self) -> bool {
        !self.requests.queue.is_empty()
    }

    /// The next request to submit. The caller passes it to [`Self::finish_request`] once its outcome is known.
    pub fn next_request(&mut self) -> Option<Command> {
        self.requests.queue.pop_front()
    }

    pub fn finish_request(&mut self, command: &Command, now: Duration) {
        for (dir, scope) in requested_by(command) {
            self.requests.pending.remove(&dir);
            // The log may refuse what the replica allows, for example while its disk is nearly full.
            let delegation = self.replicated.delegation(dir);
            let is_granted =
                delegation.is_some_and(|it| it.holder == self.incarnation && it.scope == scope);
            if !is_granted && self.replicated.tree_of_member(dir).is_none() {
                self.directory_usage.postpone(dir, scope, now);
            }
        }
    }
}
