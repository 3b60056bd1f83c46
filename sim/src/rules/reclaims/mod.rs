//! Which opens outlive their connection and for how long, and reconnects and replays that must be refused
//! ([MS-SMB2] 3.3.5.9.6, 3.3.5.9.7, 3.3.5.9.10, 3.3.5.9.12, 3.3.5.15.9).

mod positions;
mod reconnects;
mod replays;

use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_log_sim::RandomChoice;
use holdfast_proto::msg::create::DurableHandleRequest;
use holdfast_proto::msg::{CreateRequest, CreateResponse};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, Guid, LeaseState, OplockLevel, ShareAccess,
};

use super::client::LogonRequest;
use super::{RuleResult, RuleRun, expect, requests, user_settings};
use crate::clients::OTHER_USER;

const RECONNECT_CASES: usize = 14;
const REPLAY_CASES: usize = 10;
/// A timeout that a case can wait for, in milliseconds.
const SHORT_TIMEOUT: u32 = 800;
/// Holdfast's timeout of a durable open that asks for none, and the longest one.
const DEFAULT_TIMEOUT: u32 = 60_000;
const TIMEOUT_MAX: u32 = 300_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum OpenKind {
    DurableV1,
    Durable,
    Resilient,
    Persistent,
}

/// An open that its client wants to keep.
#[derive(Debug)]
struct KeptOpen {
    is_available: bool,
    requested: OpenKind,
    timeout: u32,
    create_guid: Guid,
    request: CreateRequest,
}

/// What is wrong with a reconnect or a replay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ReclaimDefect {
    Nothing,
    OtherUser,
    OtherClient,
    OtherShare,
    OtherName,
    OtherLeaseKey,
    OtherLeaseVersion,
    /// The request has a lease and the open has none, or the other way round.
    LeaseMismatch,
    OtherCreateGuid,
    OtherPersistence,
    OtherFileId,
    /// The request also asks for a new durable open.
    BothContexts,
    OtherAccess,
    OtherSharing,
    OtherOptions,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    run.administer(Command::Cluster(ClusterCommand::PutUser {
        settings: user_settings(OTHER_USER),
        replace: false,
    }))
    .await?;
    for _ in 0..RECONNECT_CASES {
        KeptOpen::draw(run).check_reconnect(run).await?;
    }
    for _ in 0..REPLAY_CASES {
        let requested = run.pick(&[OpenKind::Durable, OpenKind::Persistent, OpenKind::Persistent]);
        KeptOpen::draw_as(run, requested).check_replay(run).await?;
    }
    positions::check_listing_position(run).await?;
    let client = run.new_client(&RuleRun::share_name(false)).await?;
    replays::check_replay_eligibility(run, &client).await?;
    replays::check_replay_during_wait(run, &client).await
}

impl KeptOpen {
    fn draw(run: &mut RuleRun) -> KeptOpen {
        use OpenKind::{Durable, DurableV1, Persistent, Resilient};
        let requested = run.pick(&[DurableV1, Durable, Resilient, Persistent, Persistent]);
        KeptOpen::draw_as(run, requested)
    }

    fn draw_as(run: &mut RuleRun, requested: OpenKind) -> KeptOpen {
        let create_guid = run.new_guid();
        let timeout = match requested {
            OpenKind::Resilient => SHORT_TIMEOUT,
            _ => run.vary(SHORT_TIMEOUT, 40, &[0, TIMEOUT_MAX, TIMEOUT_MAX + 1]),
        };
        let mut request = requests::create(&run.new_name(), requests::READ_WRITE);
        request.create_disposition =
            run.pick(&[CreateDisposition::CREATE, CreateDisposition::OPEN_IF]);
        request.share_access = ShareAccess::NONE;
        let levels =
            [OplockLevel::BATCH, OplockLevel::BATCH, OplockLevel::EXCLUSIVE, OplockLevel::NONE];
        request.requested_oplock_level = run.vary(OplockLevel::LEASE, 40, &levels);
        if request.requested_oplock_level == OplockLevel::LEASE {
            let state = run.vary(LeaseState::RWH, 40, &[LeaseState::RH, LeaseState::RW]);
            request.contexts.lease = Some(requests::lease(run.new_guid(), state, run.percent(60)));
        }
        match requested {
            OpenKind::DurableV1 => request.contexts.durable_request = Some(DurableHandleRequest),
            OpenKind::Resilient => {}
            OpenKind::Durable | OpenKind::Persistent => {
                let durable =
                    requests::durable(create_guid, requested == OpenKind::Persistent, timeout);
                request.contexts.durable_request_v2 = Some(durable);
            }
        }
        KeptOpen { is_available: run.percent(75), requested, timeout, create_guid, request }
    }

    /// What the open is granted. None if it ends with its connection.
    fn granted(&self) -> Option<OpenKind> {
        let lease = self.request.contexts.lease;
        let caches_handle = self.request.requested_oplock_level == OplockLevel::BATCH
            || lease.is_some_and(|lease| lease.lease_state.contains(LeaseState::HANDLE));
        // The specification does not say what a persistent open does with an oplock, and Holdfast grants none.
        let has_oplock =
            ![OplockLevel::NONE, OplockLevel::LEASE].contains(&self.request.requested_oplock_level);
        match self.requested {
            OpenKind::Persistent if !self.is_available || has_oplock => {
                caches_handle.then_some(OpenKind::Durable)
            }
            OpenKind::Persistent | OpenKind::Resilient => Some(self.requested),
            OpenKind::Durable | OpenKind::DurableV1 => caches_handle.then_some(self.requested),
        }
    }

    fn is_persistent(&self) -> bool {
        self.granted() == Some(OpenKind::Persistent)
    }

    fn has_lease(&self) -> bool {
        self.request.contexts.lease.is_some()
    }

    fn check_grant(&self, run: &RuleRun, open: &CreateResponse) -> RuleResult {
        let is_v1 = self.granted() == Some(OpenKind::DurableV1);
        expect("the durable context of version 1", open.contexts.durable.is_some(), is_v1)?;
        let timeout = match self.timeout {
            0 if self.requested == OpenKind::Persistent && self.is_available => {
                run.world.plan.timers.persistent_millis as u32
            }
            0 => DEFAULT_TIMEOUT,
            requested => requested.min(TIMEOUT_MAX),
        };
        let is_v2 = matches!(self.granted(), Some(OpenKind::Durable | OpenKind::Persistent));
        expect(
            "the durable context of version 2",
            open.contexts.durable_v2.map(|context| (context.timeout, context.flags)),
            is_v2.then_some((timeout, requests::durable_flags(self.is_persistent()))),
        )
    }

    /// The logon of the client, or of the stranger that a defect needs, after the connection was lost.
    fn next_logon(
        &self,
        run: &mut RuleRun,
        last: &LogonRequest,
        defect: ReclaimDefect,
    ) -> LogonRequest {
        let mut logon = LogonRequest { node: run.any_node(), ..last.clone() };
        match defect {
            ReclaimDefect::OtherUser => logon.user = OTHER_USER.to_owned(),
            ReclaimDefect::OtherClient => logon.client_guid = run.new_guid(),
            ReclaimDefect::OtherShare => logon.share = RuleRun::share_name(!self.is_available),
            _ => {}
        }
        logon
    }

    /// The CREATE of the open with the defects that both reconnects and replays can have.
    fn defective_request(&self, run: &mut RuleRun, defect: ReclaimDefect) -> CreateRequest {
        let mut request = self.request.clone();
        match (defect, &mut request.contexts.lease) {
            (ReclaimDefect::OtherName, _) => request.name = run.new_name(),
            (ReclaimDefect::OtherLeaseKey, Some(lease)) => lease.lease_key = run.new_guid(),
            (ReclaimDefect::OtherLeaseVersion, Some(lease)) => {
                *lease = requests::lease(lease.lease_key, lease.lease_state, lease.v2.is_none())
            }
            (ReclaimDefect::LeaseMismatch, lease @ Some(_)) => *lease = None,
            (ReclaimDefect::LeaseMismatch, lease) => {
                *lease = Some(requests::lease(run.new_guid(), LeaseState::RWH, true))
            }
            (ReclaimDefect::OtherAccess, _) => request.desired_access |= AccessMask::READ_EA,
            (ReclaimDefect::OtherSharing, _) => request.share_access = ShareAccess::READ,
            (ReclaimDefect::OtherOptions, _) => {
                request.create_options = CreateOptions::RANDOM_ACCESS
            }
            _ => {}
        }
        request
    }
}
