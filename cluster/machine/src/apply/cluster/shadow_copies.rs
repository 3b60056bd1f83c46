//! The life cycle of a shadow copy set ([MS-FSRVP] 3.1.4).

use holdfast_proto::types::{AccessMask, Guid, ShareId, Sid};

use crate::apply::*;
use crate::command::{
    ShadowCopyStep, ShareEntry, SharePolicy, ShareSettings, SnapshotId, SnapshotOrigin,
};
use crate::state::ShadowCopyStatus::{Added, Committed, ContextSet, Exposed, Recovered, Started};
use crate::state::{
    SequenceTimer, ShadowCopy, ShadowCopySet, ShadowShare, ShareRecord, SnapshotStatus, limits,
};

/// The two values of the Message Sequence Timer.
const SHORT_TIMEOUT_SECONDS: u64 = 180;
const LONG_TIMEOUT_SECONDS: u64 = 1_800;

/// FSRVP_E_BAD_STATE.
const BAD_STATE: CommandRefusal = CommandRefusal::InvalidDeviceState;

impl StateTransition<'_> {
    pub(in crate::apply) fn change_shadow_copy_set(
        &mut self,
        id: Guid,
        step: &ShadowCopyStep,
    ) -> CommandResult {
        // A step changes several shares, or none. The copy shares the tables of the state.
        let before = self.state.clone();
        if let Err(refusal) = self.take_shadow_copy_step(id, step) {
            *self.state = before;
            return Err(refusal);
        }
        for share in self.state.snapshots().retired_shares() {
            let denial =
                ShareEntry { sid: Sid::everyone(), access: AccessMask::FILE_ALL, denied: true };
            self.restrict_share(share, |record| record.access = vec![denial]);
        }
        Ok(Outcome::Done)
    }

    fn take_shadow_copy_step(
        &mut self,
        id: Guid,
        step: &ShadowCopyStep,
    ) -> Result<(), CommandRefusal> {
        let mut set = self.take_set(id, step)?;
        let (status, timeout) = match (step, set.status) {
            (ShadowCopyStep::SetContext { .. }, _) => (ContextSet, Some(SHORT_TIMEOUT_SECONDS)),
            (ShadowCopyStep::Start { .. }, _) => (Started, Some(SHORT_TIMEOUT_SECONDS)),
            (ShadowCopyStep::Add { copy, share, unc_name, created }, Started | Added) => {
                let unc_name = unc_name.clone();
                add_copy(
                    &mut set,
                    ShadowCopy {
                        id: *copy,
                        share: *share,
                        unc_name,
                        created: *created,
                        snapshot: None,
                    },
                )?;
                (Added, Some(LONG_TIMEOUT_SECONDS))
            }
            (ShadowCopyStep::Prepare, Added) | (ShadowCopyStep::ExtendTimer, Exposed) => {
                (set.status, Some(LONG_TIMEOUT_SECONDS))
            }
            (ShadowCopyStep::Commit { snapshots }, Added) => {
                for copy in &mut set.copies {
                    copy.snapshot = Some(self.snapshot_for(id, copy.share, snapshots)?);
                }
                (Committed, Some(SHORT_TIMEOUT_SECONDS))
            }
            (ShadowCopyStep::Expose, Committed) => {
                set.copies.iter().try_for_each(|copy| self.expose_copy(copy, set.writable))?;
                (Exposed, Some(SHORT_TIMEOUT_SECONDS))
            }
            (ShadowCopyStep::CompleteRecovery, Exposed) => {
                for copy in &set.copies {
                    if let Some(share) = self.state.snapshots().share_of(copy.id) {
                        self.restrict_share(share, |record| record.settings.read_only = true);
                    }
                }
                (Recovered, None)
            }
            (ShadowCopyStep::ExtendTimer, Recovered) => (Recovered, None),
            (ShadowCopyStep::DeleteCopy { copy }, Exposed | Recovered) => {
                set.copies.retain(|other| other.id != *copy);
                if set.copies.is_empty() {
                    return Ok(());
                }
                (set.status, set.timer.map(|timer| timer.seconds))
            }
            (ShadowCopyStep::Abort, _) => return Ok(()),
            (ShadowCopyStep::Expire { timer_index }, _)
                if set.timer.is_some_and(|timer| timer.index == *timer_index) =>
            {
                return Ok(());
            }
            _ => return Err(BAD_STATE),
        };
        let timer = timeout.map(|seconds| SequenceTimer { index: self.index, seconds });
        self.catalog_mut()?.sets.push(ShadowCopySet { status, timer, ..set });
        Ok(())
    }

    /// Takes the set that a step concerns out of the catalog. One client at a time has a set that is not exposed yet.
    fn take_set(
        &mut self,
        id: Guid,
        step: &ShadowCopyStep,
    ) -> Result<ShadowCopySet, CommandRefusal> {
        let sets = &mut self.catalog_mut()?.sets;
        let is_in_progress = |set: &mut ShadowCopySet| set.status < Exposed;
        match step {
            ShadowCopyStep::SetContext { client, client_guid, writable } => {
                if sets
                    .extract_if(.., is_in_progress)
                    .any(|set| !is_of_client(&set, client, *client_guid))
                {
                    return Err(CommandRefusal::InUse);
                }
                if sets.len() >= limits::SHADOW_COPY_SETS || client.len() > limits::TEXT_BYTES {
                    return Err(CommandRefusal::InsufficientResources);
                }
                Ok(ShadowCopySet {
                    id: Guid::ZERO,
                    client: client.clone(),
                    client_guid: *client_guid,
                    writable: *writable,
                    status: ContextSet,
                    copies: Vec::new(),
                    timer: None,
                })
            }
            ShadowCopyStep::Start { client, client_guid } => {
                let set = sets.extract_if(.., is_in_progress).next().ok_or(BAD_STATE)?;
                if set.status != ContextSet || !is_of_client(&set, client, *client_guid) {
                    return Err(CommandRefusal::InUse);
                }
                Ok(ShadowCopySet { id, ..set })
            }
            _ => sets.extract_if(.., |set| set.id == id).next().ok_or(CommandRefusal::NotFound),
        }
    }

    /// The one of `candidates` that is complete, was taken for the set, and contains the share.
    fn snapshot_for(
        &self,
        set: Guid,
        share: ShareId,
        candidates: &[SnapshotId],
    ) -> Result<SnapshotId, CommandRefusal> {
        let volume =
            self.state.share(share).ok_or(CommandRefusal::ObjectNameNotFound)?.settings.volume;
        let id = candidates.iter().find(|id| id.volume == volume).ok_or(BAD_STATE)?;
        let record = self.state.snapshots().record(*id).ok_or(BAD_STATE)?;
        let is_usable = record.status == SnapshotStatus::Ready
            && record.origin == SnapshotOrigin::ShadowCopy { set };
        is_usable.then_some(*id).ok_or(BAD_STATE)
    }

    /// Adds a share for a copy, with the rights and restrictions that the original has now.
    fn expose_copy(&mut self, copy: &ShadowCopy, writable: bool) -> Result<(), CommandRefusal> {
        let ShareRecord { settings: original, access, audit, .. } =
            self.state.share(copy.share).ok_or(CommandRefusal::ObjectNameNotFound)?.clone();
        let snapshot = copy.snapshot.filter(|id| id.volume == original.volume).ok_or(BAD_STATE)?;
        let root = &self.state.snapshots().record(snapshot).ok_or(BAD_STATE)?.root;
        let settings = ShareSettings {
            name: ShadowCopy::exposed_name(&original.name, copy.id),
            path: format!("{root}/{}", original.path.trim_matches('/'))
                .trim_end_matches('/')
                .to_owned(),
            read_only: original.read_only || !writable,
            continuously_available: false,
            policy: SharePolicy {
                size_limit: None,
                home_limit: None,
                time_machine_limit: None,
                recycle_days: None,
                scale_out: false,
                dfs_links: Vec::new(),
                by_user_name: original.policy.by_user_name.and(Some(false)),
                ..original.policy
            },
            ..original
        };
        self.import_share(&settings, &access, audit, false)?;
        let share = self.state.share_by_name(&settings.name).ok_or(BAD_STATE)?.id;
        self.catalog_mut()?.shares.push(ShadowShare { share, copy: copy.id, snapshot });
        Ok(())
    }

    /// Changes a share, also for the clients that are connected to it.
    fn restrict_share(&mut self, share: ShareId, change: impl FnOnce(&mut ShareRecord)) {
        if let Some(name) = self.state.indexes.shares.get(&share)
            && let Some(record) = self.state.shares.get_mut(name)
        {
            change(record);
            self.record_access_change();
        }
    }
}

fn add_copy(set: &mut ShadowCopySet, copy: ShadowCopy) -> Result<(), CommandRefusal> {
    if copy.unc_name.len() > limits::TEXT_BYTES {
        return Err(CommandRefusal::InvalidParameter);
    }
    if set.copies.iter().any(|other| other.share == copy.share) {
        return Err(CommandRefusal::Exists);
    }
    if set.copies.len() >= limits::SHADOW_COPIES {
        return Err(CommandRefusal::InsufficientResources);
    }
    set.copies.push(copy);
    Ok(())
}

/// [MS-FSRVP] 3.1.4.2 compares addresses, but Windows spreads the calls of one session over the addresses of its channels.
fn is_of_client(set: &ShadowCopySet, address: &str, client_guid: Option<Guid>) -> bool {
    set.client == address || client_guid.is_some() && set.client_guid == client_guid
}
