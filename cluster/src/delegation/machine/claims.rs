//! Claims of single files, under shared delegations.
//!
//! Invariants:
//! - A node holds a claim only after every other node has agreed, and after it has applied all that they had applied.
//! - A node agrees only if none of its commands about the file can still reach the log. From then on it recalls the claim
//!   before it submits one.
//! - A claim ends with its shared delegation, whose return records the open files.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::types::{CreateOptions, FileKey};

use super::footprint::FootprintResource;
use super::{CommandFootprint, DelegatedMachine, OPENS_MAX};
use crate::command::{Command, FileLocation, NodeIncarnation};
use crate::peer::{PeerReply, PeerRequest};
use crate::sometimes;
use crate::state::{NameKey, NodeStatus};

/// After this many attempts a node returns its shared delegations, so that all nodes can forget its claims.
const ATTEMPTS_MAX: usize = 32_768;
/// A node with more unsettled files takes no part in claims any more.
const UNSETTLED_FILES_MAX: usize = 65_536;
/// How long a file is not claimed after another node has needed it while it was open here.
const CONTENTION_PAUSE: Duration = Duration::from_secs(2);
/// Further contended files are not remembered.
const CONTENDED_FILES_MAX: usize = 1_024;

#[derive(Default)]
pub(super) struct ClaimTable {
    /// The claims of this node that all others have agreed to.
    held: BTreeMap<FileKey, ClaimScope>,
    /// Attempts that are under way.
    requested: BTreeMap<FileKey, AttemptStatus>,
    /// The claims that this node has agreed to. Those of failed attempts are among them.
    foreign: BTreeMap<FileKey, Vec<ClaimScope>>,
    /// Files about which a command with an unknown outcome may reach the log at any time.
    unsettled_files: BTreeSet<FileKey>,
    /// Until when each contended file is not claimed, on the boot clock.
    contended_until: BTreeMap<FileKey, Duration>,
    /// Attempts since the shared delegations were last returned together.
    attempts: usize,
}

/// The shared delegation to which a claim belongs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ClaimScope {
    holder: NodeIncarnation,
    dir: FileKey,
    delegation_index: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum AttemptStatus {
    Pending,
    /// A node that had agreed has recalled the claim before the others replied.
    Recalled,
}

/// An attempt that the caller carries out, and then passes to [`DelegatedMachine::finish_claim`].
#[derive(Debug)]
pub struct ClaimAttempt {
    file: FileKey,
    scope: ClaimScope,
    /// The nodes that have to agree.
    pub peers: Vec<NodeIncarnation>,
}

impl ClaimAttempt {
    pub fn request(&self) -> PeerRequest {
        PeerRequest::ClaimFile {
            file: self.file,
            dir: self.scope.dir,
            delegation_index: self.scope.delegation_index,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClaimResult {
    /// All peers have agreed, and this replica has caught up with theirs.
    Granted,
    InUse,
    /// A peer is slow or down, or has delegation switched off.
    Unavailable,
}

impl DelegatedMachine {
    /// Begins to claim the file of an open that a claim would keep out of the log.
    pub fn begin_claim(&mut self, command: &Command, now: Duration) -> Option<ClaimAttempt> {
        let Command::OpenFile { terms, file, location, directory: false } = command else {
            return None;
        };
        let scope = self.scope_at(location)?;
        let is_useful = self.check_open(terms).is_ok()
            && !terms.durability.survives_node()
            && !terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
            && self.claims.held.get(file) != Some(&scope)
            && self.is_free_to_claim(*file)
            && self.claims.contended_until.get(file).is_none_or(|until| *until <= now)
            && self.replicated.reservation(&NameKey::of(location)).is_none();
        if !is_useful
            || self.claims.attempts >= ATTEMPTS_MAX
            || self.directory_usage.is_sharing_paused(now)
        {
            return None;
        }
        // A suspected node may come back, and would then submit commands without a recall.
        let others = self
            .replicated
            .nodes()
            .filter(|(node, record)| *node != self.incarnation.node && !record.has_ended());
        let peers = others
            .map(|(node, record)| {
                (record.status == NodeStatus::Live).then(|| record.node_incarnation(node))
            })
            .collect::<Option<_>>()?;
        self.claims.attempts += 1;
        self.claims.requested.insert(*file, AttemptStatus::Pending);
        Some(ClaimAttempt { file: *file, scope, peers })
    }

    pub fn finish_claim(&mut self, attempt: &ClaimAttempt, result: ClaimResult, now: Duration) {
        let ClaimAttempt { file, scope, peers } = attempt;
        let status = self.claims.requested.remove(file);
        if result == ClaimResult::Unavailable {
            self.directory_usage.pause_sharing(now);
        }
        // A node that has agreed and then recalled the claim has forgotten it, and its command is on its way.
        let is_recalled = status != Some(AttemptStatus::Pending);
        if result == ClaimResult::Granted && !is_recalled {
            sometimes!("file_is_claimed");
            peers.iter().for_each(|peer| self.forget_claim(*file, *peer));
            self.claims.held.insert(*file, *scope);
        }
    }

    /// Answers [`PeerRequest::ClaimFile`]. This node's own claim of a file that is not open passes to `holder`.
    pub fn answer_claim(
        &mut self,
        holder: NodeIncarnation,
        file: FileKey,
        dir: FileKey,
        delegation_index: u64,
    ) -> PeerReply {
        if !self.is_free_to_claim(file) {
            return PeerReply::FileInUse;
        }
        // The new holder forgets this node's claim, and so will not recall it.
        self.claims.held.remove(&file);
        let scope = ClaimScope { holder, dir, delegation_index };
        let scopes = self.claims.foreign.entry(file).or_default();
        if !scopes.contains(&scope) {
            scopes.push(scope);
        }
        PeerReply::ClaimGranted { applied_index: self.applied_index }
    }

    /// Gives up the claim of a file. True if it has opens that must be recorded.
    pub fn release_claim(&mut self, file: FileKey) -> bool {
        self.claims.held.remove(&file);
        self.claims.requested.entry(file).and_modify(|status| *status = AttemptStatus::Recalled);
        self.delegated.file(file).is_some()
    }

    /// Records that a claim was recalled while its file was open. The other node has waited for that round trip and for a commit,
    /// which it is spared if the next opens go to the log at once.
    pub fn record_contention(&mut self, file: FileKey, now: Duration) {
        let contended = &mut self.claims.contended_until;
        contended.retain(|_, until| now < *until);
        if contended.len() < CONTENDED_FILES_MAX {
            contended.insert(file, now + CONTENTION_PAUSE);
        }
    }

    /// A claim that has to be recalled before a pinned command is submitted.
    pub fn claim_to_recall(
        &self,
        footprint: &CommandFootprint,
    ) -> Option<(FileKey, NodeIncarnation)> {
        footprint
            .named_files
            .iter()
            .find_map(|file| Some((*file, self.foreign_claimants(*file).next()?)))
    }

    /// The other nodes that may have claimed the file.
    pub fn foreign_claimants(&self, file: FileKey) -> impl Iterator<Item = NodeIncarnation> {
        self.claims
            .foreign
            .get(&file)
            .into_iter()
            .flatten()
            .filter(|scope| !self.has_ended(scope))
            .map(|scope| scope.holder)
    }

    /// Forgets a claim that its holder has given up.
    pub fn forget_claim(&mut self, file: FileKey, holder: NodeIncarnation) {
        if let Some(scopes) = self.claims.foreign.get_mut(&file) {
            scopes.retain(|scope| scope.holder != holder);
        }
    }

    /// Excludes the files of a command whose outcome is unknown from claims, for the rest of this incarnation.
    pub fn record_unknown_outcome(&mut self, footprint: &CommandFootprint) {
        if self.claims.unsettled_files.len() < UNSETTLED_FILES_MAX {
            self.claims.unsettled_files.extend(&footprint.named_files);
        }
    }

    /// True if this node has claimed `file`, and has reached it by the path of its shared delegation.
    pub(super) fn holds_claim_at(&self, file: FileKey, location: &FileLocation) -> bool {
        self.scope_at(location).is_some() && self.holds_claim_in(file, location.parent)
    }

    /// True if the footprint is that of one file that this node has claimed.
    pub(super) fn is_covered_by_claim(&self, footprint: &CommandFootprint) -> bool {
        let Some(file) = footprint.files().next() else { return false };
        footprint.files().all(|other| other == file)
            && footprint.parents().all(|dir| self.holds_claim_in(file, dir))
    }

    fn holds_claim_in(&self, file: FileKey, dir: FileKey) -> bool {
        self.claims.held.get(&file).is_some_and(|scope| scope.dir == dir && !self.has_ended(scope))
            && !self.is_returning(dir)
            && !self.is_unsettled(file)
            && self.foreign_claimants(file).next().is_none()
    }

    /// True if the shared delegations have used up their claims or ids. The caller then returns all of them.
    pub(super) fn take_claim_exhaustion(&mut self) -> bool {
        let is_exhausted =
            self.claims.attempts >= ATTEMPTS_MAX || self.remaining_ids() < 4 * OPENS_MAX as u64;
        if is_exhausted {
            self.claims.attempts = 0;
        }
        is_exhausted
    }

    pub(super) fn forget_ended_claims(&mut self) {
        let mut claims = std::mem::take(&mut self.claims);
        claims.held.retain(|_, scope| !self.has_ended(scope));
        claims.foreign.retain(|_, scopes| {
            scopes.retain(|scope| !self.has_ended(scope));
            !scopes.is_empty()
        });
        self.claims = claims;
    }

    /// False also while this replica has not reached the grant of the delegation.
    fn has_ended(&self, scope: &ClaimScope) -> bool {
        let current = self
            .replicated
            .shared_delegation(scope.dir, scope.holder)
            .and_then(|it| it.shared_since);
        self.applied_index >= scope.delegation_index && current != Some(scope.delegation_index)
    }

    fn scope_at(&self, location: &FileLocation) -> Option<ClaimScope> {
        let dir = location.parent;
        let delegation = self.replicated.shared_delegation(dir, self.incarnation)?;
        let is_covered = !location.is_stream()
            && location.fits_delegation()
            // Only the rename of a directory above the delegation's own path recalls it.
            && delegation.has_same_ancestors(location)
            && !self.is_returning(dir);
        is_covered.then_some(ClaimScope {
            holder: self.incarnation,
            dir,
            delegation_index: delegation.shared_since?,
        })
    }

    /// The files to record were listed when the return began, so a later open would outlive the delegation.
    fn is_returning(&self, dir: FileKey) -> bool {
        self.directory_usage.is_returning(dir)
    }

    fn is_free_to_claim(&self, file: FileKey) -> bool {
        let is_open = self.delegated.file(file).is_some();
        // A pinned command has passed its recalls already.
        let is_in_log = self.is_or_may_be_in_log(&FootprintResource::File(file));
        // Two nodes that agreed to each other's attempts would both hold the claim.
        let is_requested = self.claims.requested.contains_key(&file);
        !is_open && !is_in_log && !is_requested && !self.is_unsettled(file)
    }

    fn is_unsettled(&self, file: FileKey) -> bool {
        let files = &self.claims.unsettled_files;
        files.len() >= UNSETTLED_FILES_MAX || files.contains(&file)
    }
}
