//! Turns a grant of the cluster into an open that this node serves.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use holdfast_cluster::command::{Command, LeaseName, OpenRef};
use holdfast_cluster::outcome::{LeaseGrant, OpenGrant};
use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::sometimes;
use holdfast_cluster::state::{LeaseId, level_of_state};
use holdfast_node::active_work::WorkItem;
use holdfast_node::caching::barrier::{self, BarrierOutcome};
use holdfast_node::change_notify::directory_leases::{self, LeaseOrigin};
use holdfast_node::descriptors::OpenDescriptor;
use holdfast_node::gate::{GateError, IoKind};
use holdfast_node::opens::file_access::{self, FileAccessError};
use holdfast_node::peers::open_owner::BoundOpen;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::{
    ChannelSequenceState, LocalOpen, LocalOpenState, OpenRequests, SearchState, SessionOpen,
};
use holdfast_node::{duties, lost_names};
use holdfast_proto::NtStatus;
use holdfast_proto::types::{CreateAction, CreateOptions, LeaseState, OplockLevel};
use holdfast_vfs::{DirEntry, VfsError, VfsFile};
use parking_lot::Mutex;
use tokio::sync::{RwLock, Semaphore};
use tracing::{debug, warn};

use super::open_path::CreateAttempt;
use super::owner_requests;
use super::plan::ResponseOptions;
use super::respond::{self, ResponseMetadata};
use crate::handlers::lingering_sessions;

/// Opens the file of a grant for this session, passes the grant's barrier, and responds. If that
/// fails, the open is closed, unless its client may reclaim it.
pub(super) async fn register_and_respond(
    ctx: &RequestContext,
    grant: OpenGrant,
    response_options: ResponseOptions,
) -> Result<CreateAttempt, RequestFailure> {
    register_and_respond_with(ctx, grant, response_options, None).await
}

/// Data that the request has already obtained, which saves calls to the storage.
pub(super) enum KnownFile {
    /// The request has created the file, which is still open.
    Opened(Arc<dyn VfsFile>),
    /// See [`LocalOpen::entry`].
    Entry(DirEntry),
}

/// Does the same as [`register_and_respond`], with fewer calls to the storage.
pub(super) async fn register_and_respond_with(
    ctx: &RequestContext,
    mut grant: OpenGrant,
    response_options: ResponseOptions,
    known: Option<KnownFile>,
) -> Result<CreateAttempt, RequestFailure> {
    let node = &ctx.node;
    // A replay of the request may be working on the same open.
    let claim = node.active_work.claim(WorkItem::Open(grant.open)).await;
    if let Some(local) = open_in_session(ctx, grant.open) {
        let metadata =
            read_metadata_and_caching_state(ctx, &mut grant, &local, response_options).await?;
        let response = respond::build_response(&local, &grant, response_options, metadata);
        return Ok(CreateAttempt::Finished(Ok(response)));
    }
    if node.gate.is_sealed(grant.open) {
        // The open is being released, or may be. It can only be served in another generation.
        drop(claim);
        let bound_open = BoundOpen {
            open: grant.open,
            owner: node.cluster.incarnation(),
            session: ctx.session.id,
        };
        Box::pin(owner_requests::request_release(ctx, bound_open)).await?;
        // An application instance may have closed the new open. The CREATE has taken effect then,
        // and must not do so again.
        if !grant.reattached && node.cluster.state().open(grant.open.open).is_none() {
            return Err(NtStatus::FILE_CLOSED.into());
        }
        return Ok(CreateAttempt::RetryLookup);
    }
    let failure = match register(ctx, &mut grant, response_options, known).await {
        Ok((local, metadata)) => {
            let response = respond::build_response(&local, &grant, response_options, metadata);
            return Ok(CreateAttempt::Finished(Ok(response)));
        }
        Err(RegistrationError::FileGone) => {
            sometimes!("granted_file_is_not_there_any_more");
            Box::pin(duties::close_undelivered_open(node, grant.open)).await;
            // The name is looked up again, also for a replay: its open may have been granted for a file that was replaced
            // already. A CREATE that has changed the file must not do so twice.
            return match grant.reattached && grant.action != CreateAction::Opened {
                true => Err(NtStatus::OBJECT_NAME_NOT_FOUND.into()),
                false => Ok(CreateAttempt::RetryLookup),
            };
        }
        Err(RegistrationError::Failed(failure)) => failure,
    };
    if is_abandoned(ctx, &grant, &failure) {
        Box::pin(duties::close_undelivered_open(node, grant.open)).await;
    } else {
        // The client may reclaim the open, or may never come back.
        node.active_work.record_unknown_create_outcome(ctx.session.id);
    }
    Err(failure)
}

/// True if no client will ever reclaim the open of a failed CREATE: its client gets an error
/// status, has no way to name the open, or has ended the tree connect. False while the session is
/// closing, because the end of the session handles its opens.
fn is_abandoned(ctx: &RequestContext, grant: &OpenGrant, failure: &RequestFailure) -> bool {
    let client_gets_status = matches!(failure, RequestFailure::Status { .. });
    let state = ctx.node.cluster.state();
    let is_reclaimable =
        state.open_by_ref(grant.open).is_some_and(|open| open.is_recoverable_without_response());
    let is_unknown_to_client = !grant.reattached && (client_gets_status || !is_reclaimable);
    !ctx.session.is_closing() && (is_unknown_to_client || ctx.session.tree(ctx.tree.id).is_none())
}

/// Why a granted open cannot be served.
enum RegistrationError {
    /// The name denotes another file, or none.
    FileGone,
    Failed(RequestFailure),
}

impl<E: Into<RequestFailure>> From<E> for RegistrationError {
    fn from(error: E) -> RegistrationError {
        RegistrationError::Failed(error.into())
    }
}

/// Passes the grant barrier, reads the file's metadata, and adds the open to the session.
async fn register(
    ctx: &RequestContext,
    grant: &mut OpenGrant,
    response_options: ResponseOptions,
    known: Option<KnownFile>,
) -> Result<(Arc<LocalOpen>, ResponseMetadata), RegistrationError> {
    // From here on the end of the session finds the open in the log, and seals and drains it.
    if ctx.session.is_closing() {
        return Err(GateError::Closed.into());
    }
    let relies_on_name =
        !grant.reattached && !grant.open.is_transient() && ctx.tree.settings.continuously_available;
    if relies_on_name && lost_names::is_sync_due(&ctx.node, grant.file.volume) {
        Box::pin(sync_lost_names(ctx)).await?;
    }
    if grant.reattached {
        Box::pin(lingering_sessions::hold_reclaim(ctx, grant.file)).await?;
    }
    let is_late_overwrite = is_overwrite_during_break(grant);
    let mut local = new_local_open(ctx, grant);
    match known {
        Some(KnownFile::Opened(file)) => file_access::adopt_file(&local, file),
        Some(KnownFile::Entry(entry)) => local.entry = Some(entry),
        None => {}
    }
    let local = Arc::new(local);
    if is_caching_denied(grant, response_options)
        && barrier::may_have_waiting_grants(&ctx.node, grant.file)
    {
        Box::pin(barrier::wait_for_earlier_grants(ctx, grant.file)).await?;
    }
    pass_barrier(ctx, grant).await?;
    if grant.directory {
        Box::pin(watch_leased_directory(ctx, grant, &local)).await?;
    }
    let metadata = match read_metadata_and_caching_state(ctx, grant, &local, response_options).await
    {
        Err(error) if error.is_gone() => return Err(RegistrationError::FileGone),
        result => result?,
    };
    let open = SessionOpen::File(Arc::clone(&local));
    if ctx.session.insert_open(local.volatile, ctx.tree.id, open).is_err() {
        return Err(match ctx.session.is_closing() {
            // The end of the session in the log has decided what happens to the open.
            true => NtStatus::USER_SESSION_DELETED.into(),
            false => NtStatus::INSUFFICIENT_RESOURCES.into(),
        });
    }
    if is_late_overwrite {
        ctx.node.break_sender.allow_breaks(&local);
    }
    if grant.reattached {
        debug!(open = %grant.open.open, generation = grant.open.generation,
            client = %ctx.session.client_guid, "a client has reconnected to its open");
    }
    Ok((local, metadata))
}

async fn sync_lost_names(ctx: &RequestContext) -> Result<(), RequestFailure> {
    Ok(lost_names::sync_if_due(&ctx.node, &*ctx.namespace().await?).await?)
}

/// True for an overwrite whose lease was being broken when the log granted it. That break must not wait for the response, because
/// the response waits for the breaks of other leases: two overwrites would wait for each other.
fn is_overwrite_during_break(grant: &OpenGrant) -> bool {
    matches!(grant.action, CreateAction::Overwritten | CreateAction::Superseded)
        && !grant.reattached
        && grant.lease.is_some_and(|lease| lease.breaking || lease.state == LeaseState::NONE)
}

/// Reads the metadata, and sets the grant to what its client may cache at the same moment. A client would otherwise keep an old
/// size under a newer lease. The attempts are few, because other clients can only reduce a lease.
async fn read_metadata_and_caching_state(
    ctx: &RequestContext,
    grant: &mut OpenGrant,
    local: &LocalOpen,
    response_options: ResponseOptions,
) -> Result<ResponseMetadata, FileAccessError> {
    refresh_caching_state(ctx, grant);
    loop {
        let earlier = (grant.lease, grant.oplock);
        let metadata = open_and_read_metadata(ctx, grant, local, response_options).await?;
        // The lease may have been broken meanwhile, and the client may have that notification already.
        refresh_caching_state(ctx, grant);
        if grant.reattached && grant.lease.is_some_and(|lease| lease.breaking) {
            // The break may have ended without this client, and this node may not have applied that yet.
            ctx.node
                .cluster
                .read_index()
                .await
                .map_err(|error| FileAccessError::Cluster(error.into()))?;
            refresh_caching_state(ctx, grant);
        }
        if earlier == (grant.lease, grant.oplock) {
            return Ok(metadata);
        }
    }
}

/// Reads the file's metadata for the response; the file may have been moved since the grant.
///
/// A new open gets its descriptor at once, so that the CREATE fails if the file cannot be opened.
/// In two cases the descriptor is opened on first use instead: for a reconnected open, which may be
/// one of very many, and for a file that was created or overwritten while descriptors ran out,
/// because the CREATE must not fail after it has changed the storage.
async fn open_and_read_metadata(
    ctx: &RequestContext,
    grant: &OpenGrant,
    local: &LocalOpen,
    response_options: ResponseOptions,
) -> Result<ResponseMetadata, FileAccessError> {
    if !grant.reattached && local.entry.is_none() {
        match file_access::enter(&ctx.node, local, &IoKind::Other).await {
            Err(FileAccessError::Storage(VfsError::TooManyOpenFiles))
                if grant.action != CreateAction::Opened => {}
            entered => drop(entered?),
        }
    }
    respond::read_metadata(ctx, local, response_options).await
}

/// The open, if the session has it already.
pub(super) fn open_in_session(ctx: &RequestContext, open: OpenRef) -> Option<Arc<LocalOpen>> {
    ctx.session.file_open(open)
}

/// True for a new open of a file that has requested a lease or an oplock, and may cache nothing.
fn is_caching_denied(grant: &OpenGrant, response_options: ResponseOptions) -> bool {
    let is_denied = match grant.lease {
        Some(lease) => lease.state == LeaseState::NONE,
        None => response_options.oplock != OplockLevel::NONE && grant.oplock == 0,
    };
    is_denied && !grant.directory && !grant.reattached
}

/// Waits for the barrier of the grant. If a node stays silent, the lease is withdrawn, and the open goes on without it.
async fn pass_barrier(ctx: &RequestContext, grant: &mut OpenGrant) -> Result<(), RequestFailure> {
    if grant.barrier.nodes.is_empty() {
        return Ok(());
    }
    if Box::pin(barrier::wait_for_lease(ctx, &grant.barrier)).await? == BarrierOutcome::NodeSilent {
        warn!(open = %grant.open.open, "granting an open without its lease: another node does not confirm it");
        return Box::pin(withdraw_lease(ctx, grant)).await;
    }
    let this_incarnation = ctx.node.cluster.incarnation();
    if grant.barrier.nodes.iter().any(|incarnation| *incarnation != this_incarnation) {
        record_grant_effective(ctx, grant.open);
    }
    Ok(())
}

/// Lets changes on the host break the lease of a directory. If that is not possible, the lease is
/// withdrawn.
async fn watch_leased_directory(
    ctx: &RequestContext,
    grant: &mut OpenGrant,
    local: &LocalOpen,
) -> Result<(), RequestFailure> {
    let Some(lease) = grant.lease.filter(|lease| lease.state.contains(LeaseState::READ)) else {
        return Ok(());
    };
    let lease = LeaseId { client_guid: ctx.session.client_guid, key: LeaseName::Key(lease.key) };
    let origin = if grant.reattached { LeaseOrigin::Resumed } else { LeaseOrigin::New };
    if !directory_leases::watch(&ctx.node, &ctx.tree, local, lease, origin).await {
        withdraw_lease(ctx, grant).await?;
    }
    Ok(())
}

/// Withdraws in the log what the grant lets its client cache.
async fn withdraw_lease(ctx: &RequestContext, grant: &mut OpenGrant) -> Result<(), RequestFailure> {
    let Some(key) = lease_name(grant) else { return Ok(()) };
    let client_guid = ctx.session.client_guid;
    let lease = LeaseId { client_guid, key };
    let instance = ctx.node.cluster.state().lease(lease).map(|(_, lease)| lease.instance);
    if let Some(instance) = instance {
        let command = Command::WithdrawLease { client_guid, key, instance, state: LeaseState::RWH };
        ctx.node.cluster.submit(command).await?;
    }
    if let Some(open) = ctx.node.cluster.state().open_by_ref(grant.open) {
        grant.durability = open.durability;
    }
    // Other opens of the lease may still have it, while it is being broken.
    refresh_caching_state(ctx, grant);
    Ok(())
}

/// The lease or oplock of a grant, if it has one.
fn lease_name(grant: &OpenGrant) -> Option<LeaseName> {
    match &grant.lease {
        Some(lease) => Some(LeaseName::Key(lease.key)),
        None => (grant.oplock != 0).then_some(LeaseName::Oplock(grant.open.open)),
    }
}

/// Makes the grant report what its client may cache now.
fn refresh_caching_state(ctx: &RequestContext, grant: &mut OpenGrant) {
    let Some(key) = lease_name(grant) else { return };
    let client_guid = ctx.session.client_guid;
    let state = ctx.node.cluster.state();
    let current = state.lease(LeaseId { client_guid, key }).map(|(_, current)| current);
    match &mut grant.lease {
        Some(lease) => {
            *lease = match current {
                Some(current) => current.to_grant(lease.key),
                None => LeaseGrant { state: LeaseState::NONE, ..*lease },
            };
        }
        None => {
            // A pending break follows the response, and must find the oplock that it breaks.
            let state = current.map(|oplock| {
                oplock
                    .pending_notification()
                    .map_or(oplock.state, |notification| notification.current)
            });
            grant.oplock = state.map_or(0, |state| level_of_state(state).0);
        }
    }
}

/// Records in the background that the grant barrier was passed: without the record, a replay waits
/// for the barrier once more.
fn record_grant_effective(ctx: &RequestContext, open: OpenRef) {
    let cluster = Arc::clone(&ctx.node.cluster);
    tokio::spawn(async move {
        if let Err(error) = cluster.submit(Command::GrantBarrierPassed { open }).await {
            tracing::debug!(%error, open = %open.open, "cannot record that a grant is effective");
        }
    });
}

pub(super) fn new_local_open(ctx: &RequestContext, grant: &OpenGrant) -> LocalOpen {
    let volatile = ctx.node.next_volatile_id();
    let search = grant.search.as_ref().map(|(pattern, last)| SearchState::resumed(pattern, last));
    LocalOpen {
        volatile,
        open_ref: grant.open,
        session: ctx.session.id,
        tree: ctx.tree.id,
        share: grant.share,
        root: ctx.tree.root.path.clone(),
        file: grant.file,
        descriptor: OpenDescriptor::new(&ctx.node.descriptors, volatile, grant.open),
        entry: None,
        stands_for: None,
        directory: grant.directory,
        access: grant.access,
        share_access: grant.share_access,
        create_options: grant.create_options,
        durability: grant.durability,
        create_guid: grant.create_guid,
        lease_key: grant.lease.as_ref().map(|lease| lease.key),
        stable_writes: ctx.tree.settings.continuously_available
            || grant.create_options.contains(CreateOptions::WRITE_THROUGH),
        channel_sequence: Mutex::new(ChannelSequenceState::new(grant.channel_sequence)),
        requests: OpenRequests::default(),
        state: Mutex::new(LocalOpenState {
            location: grant.location.clone(),
            search,
            position: grant.position,
            mode: grant.mode,
            ..LocalOpenState::default()
        }),
        listing_lock: Semaphore::new(1),
        times_lock: RwLock::new(()),
        final_sync: Default::default(),
        used: AtomicBool::new(false),
        response_queued: OnceSignal::new(),
        allows_breaks: AtomicBool::new(false),
    }
}
