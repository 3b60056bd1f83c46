//! Turns a grant of the cluster into an open that this node serves.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use holdfast_cluster::command::{Command, LeaseName, OpenRef};
use holdfast_cluster::outcome::{LeaseGrant, OpenGrant, Outcome};
use holdfast_cluster::signal::Signal;
use holdfast_cluster::sometimes;
use holdfast_cluster::state::{LeaseId, level_of_state};
use holdfast_node::active_work::WorkItem;
use holdfast_node::caching::barrier;
use holdfast_node::change_notify::directory_leases::{self, LeaseAge};
use holdfast_node::duties;
use holdfast_node::opens::descriptors;
use holdfast_node::opens::descriptors::{Descriptor, Unreached};
use holdfast_node::opens::gate::{GateError, Io};
use holdfast_node::peers::open_owner;
use holdfast_node::peers::open_owner::{BoundOpen, ReleaseAnswer};
use holdfast_node::ports::PeerRequest;
use holdfast_node::request::{Failure, RequestContext};
use holdfast_node::session::{ChannelGauges, LocalOpen, OpenState, SearchState, SessionOpen};
use holdfast_proto::NtStatus;
use holdfast_proto::types::{CreateAction, CreateOptions, LeaseState};
use holdfast_vfs::{Entry, VfsError, VfsFile};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tracing::{debug, warn};

use super::open_path::Attempt;
use super::plan::Answers;
use super::respond::{self, Told};

/// Opens the file of a grant for this session, passes the grant's barrier, and responds. If that
/// fails, the open is closed, unless its client may ask for it again.
pub(super) async fn finish(
    ctx: &RequestContext,
    grant: OpenGrant,
    answers: Answers,
) -> Result<Attempt, Failure> {
    finish_with(ctx, grant, answers, None).await
}

/// What a request has of its file already, and need not get from the storage again.
pub(super) enum KnownFile {
    /// The request has created the file, which is still open.
    Opened(Arc<dyn VfsFile>),
    /// See [`LocalOpen::entry`].
    Entry(Entry),
}

/// Does the same as [`finish`], with fewer calls to the storage.
pub(super) async fn finish_with(
    ctx: &RequestContext,
    mut grant: OpenGrant,
    answers: Answers,
    known: Option<KnownFile>,
) -> Result<Attempt, Failure> {
    let node = &ctx.node;
    // A repetition of the request may be working on the same open.
    let held = node.active_work.claim(WorkItem::Open(grant.open)).await;
    if let Some(local) = already_here(ctx, grant.open) {
        let told = respond::read(ctx, &local, answers).await?;
        return Ok(Attempt::Answered(Ok(respond::answer(&local, &grant, answers, told))));
    }
    if node.gate.is_sealed(grant.open) {
        // The open is being released, or may be. It can only be served in another generation.
        drop(held);
        let asked =
            BoundOpen { open: grant.open, owner: node.cluster.life(), session: ctx.session.id };
        return Box::pin(ask_owner(ctx, asked)).await.map(|_| Attempt::LookAgain);
    }
    let failure = match serve(ctx, &mut grant, answers, known).await {
        Ok((local, told)) => {
            return Ok(Attempt::Answered(Ok(respond::answer(&local, &grant, answers, told))));
        }
        Err(Unserved::FileGone) => {
            sometimes!("granted_file_is_not_there_any_more");
            Box::pin(duties::close_unanswered(node, grant.open)).await;
            // For a new open the name is looked up again. An old open has lost its file.
            return match grant.attached {
                true => Err(NtStatus::OBJECT_NAME_NOT_FOUND.into()),
                false => Ok(Attempt::LookAgain),
            };
        }
        Err(Unserved::Failed(failure)) => failure,
    };
    if gives_up(ctx, &grant, &failure) {
        Box::pin(duties::close_unanswered(node, grant.open)).await;
    } else {
        // The client may ask for the open again, or never.
        node.active_work.note_unanswered(ctx.session.id);
    }
    Err(failure)
}

/// True if no client would ever ask for the open again. Its client gets a failure, cannot name the
/// open, or has closed all opens of the tree connect. The end of a session settles its opens
/// itself.
fn gives_up(ctx: &RequestContext, grant: &OpenGrant, failure: &Failure) -> bool {
    let told = matches!(failure, Failure::Status { .. });
    let state = ctx.node.cluster.state();
    let findable = state.open_at(grant.open).is_some_and(|open| open.is_findable());
    let unknown = !grant.attached && (told || !findable);
    !ctx.session.is_closing() && (unknown || ctx.session.tree(ctx.tree.id).is_none())
}

/// Why a granted open cannot be served.
enum Unserved {
    /// The name denotes another file, or none.
    FileGone,
    Failed(Failure),
}

impl<E: Into<Failure>> From<E> for Unserved {
    fn from(error: E) -> Unserved {
        Unserved::Failed(error.into())
    }
}

async fn serve(
    ctx: &RequestContext,
    grant: &mut OpenGrant,
    answers: Answers,
    known: Option<KnownFile>,
) -> Result<(Arc<LocalOpen>, Told), Unserved> {
    // From here on the end of the session finds the open in the log, and seals and drains it.
    if ctx.session.is_closing() {
        return Err(GateError::Closed.into());
    }
    let mut local = local_open(ctx, grant);
    match known {
        Some(KnownFile::Opened(file)) => descriptors::keep(&local, file),
        Some(KnownFile::Entry(entry)) => local.entry = Some(entry),
        None => {}
    }
    let local = Arc::new(local);
    pass_barrier(ctx, grant).await?;
    if grant.directory {
        Box::pin(watch_leased_directory(ctx, grant, &local)).await?;
    }
    let told = find_file(ctx, grant, &local, answers).await?;
    // All that may have taken longer than a break of the lease, of which the client was notified before.
    note_caching(ctx, grant);
    if grant.attached && grant.lease.as_ref().is_some_and(|lease| lease.breaking) {
        // The break may have ended without this client, and this node may not have applied that yet.
        ctx.node.cluster.read_index().await?;
        note_caching(ctx, grant);
    }
    let open = SessionOpen::File(Arc::clone(&local));
    if ctx.session.insert_open(local.volatile, ctx.tree.id, open).is_err() {
        return Err(match ctx.session.is_closing() {
            // The end of the session in the log has settled what happens to the open.
            true => NtStatus::USER_SESSION_DELETED.into(),
            false => NtStatus::INSUFFICIENT_RESOURCES.into(),
        });
    }
    if grant.attached {
        debug!(open = %grant.open.open, generation = grant.open.generation,
            client = %ctx.session.client_guid, "a client has reconnected to its open");
    }
    Ok((local, told))
}

/// Reads the file's metadata for the response; the file may have been moved since the grant. A new
/// open has to show at once whether its file can be opened. An open that is given back was opened
/// before, and may be one of very many: its descriptor is opened when it is needed. So is that of a file that was created
/// or overwritten while descriptors ran out: the client must not hear of a failure after the storage was changed.
async fn find_file(
    ctx: &RequestContext,
    grant: &OpenGrant,
    local: &LocalOpen,
    answers: Answers,
) -> Result<Told, Unserved> {
    let find = async {
        if !grant.attached && local.entry.is_none() {
            match descriptors::enter(&ctx.node, local, &Io::Other).await {
                Err(Unreached::Storage(VfsError::TooManyOpenFiles))
                    if grant.action != CreateAction::Opened => {}
                entered => drop(entered?),
            }
        }
        respond::read(ctx, local, answers).await
    };
    find.await.map_err(|unreached| match unreached.is_gone() {
        true => Unserved::FileGone,
        false => unreached.into(),
    })
}

/// The open, if the session has it already.
pub(super) fn already_here(ctx: &RequestContext, open: OpenRef) -> Option<Arc<LocalOpen>> {
    ctx.session.file_open(open)
}

/// Waits for the barrier of the grant. If that fails, the lease is withdrawn, and the open goes on
/// without it.
async fn pass_barrier(ctx: &RequestContext, grant: &mut OpenGrant) -> Result<(), Failure> {
    if grant.barrier.nodes.is_empty() {
        return Ok(());
    }
    let me = ctx.node.cluster.life();
    match Box::pin(barrier::pass(ctx, &grant.barrier)).await {
        Ok(()) => {
            if grant.barrier.nodes.iter().any(|life| *life != me) {
                note_effective(ctx, grant.open);
            }
        }
        Err(why) => {
            warn!(open = %grant.open.open, %why, "granting an open without its lease");
            Box::pin(take_back(ctx, grant)).await?;
        }
    }
    Ok(())
}

/// Lets changes on the host break the lease of a directory. If that is not possible, the lease is withdrawn.
async fn watch_leased_directory(
    ctx: &RequestContext,
    grant: &mut OpenGrant,
    local: &LocalOpen,
) -> Result<(), Failure> {
    let Some(lease) = grant.lease.filter(|lease| lease.state.contains(LeaseState::READ)) else {
        return Ok(());
    };
    let lease = LeaseId { client_guid: ctx.session.client_guid, key: LeaseName::Key(lease.key) };
    let age = if grant.attached { LeaseAge::Resumed } else { LeaseAge::New };
    if !directory_leases::watch(&ctx.node, &ctx.tree, local, lease, age).await {
        take_back(ctx, grant).await?;
    }
    Ok(())
}

/// Withdraws in the log what the grant lets its client cache.
async fn take_back(ctx: &RequestContext, grant: &mut OpenGrant) -> Result<(), Failure> {
    let Some(key) = lease_name(grant) else { return Ok(()) };
    let client_guid = ctx.session.client_guid;
    let command = Command::WithdrawLease { client_guid, key, state: LeaseState::RWH };
    ctx.node.cluster.submit(command).await?;
    // Other opens of the lease may still have it, while it is being broken.
    note_caching(ctx, grant);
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
fn note_caching(ctx: &RequestContext, grant: &mut OpenGrant) {
    let Some(key) = lease_name(grant) else { return };
    let client_guid = ctx.session.client_guid;
    let state = ctx.node.cluster.state();
    let held = state.lease(LeaseId { client_guid, key }).map(|(_, held)| held);
    match &mut grant.lease {
        Some(lease) => {
            *lease = match held {
                Some(held) => held.grant(lease.key),
                None => LeaseGrant { state: LeaseState::NONE, ..*lease },
            };
        }
        None => grant.oplock = held.map_or(0, |held| level_of_state(held.state).0),
    }
}

/// Recorded in the background: without the record, a replay waits for the barrier once more.
fn note_effective(ctx: &RequestContext, open: OpenRef) {
    let cluster = Arc::clone(&ctx.node.cluster);
    tokio::spawn(async move {
        if let Err(error) = cluster.submit(Command::GrantEffective { open }).await {
            tracing::debug!(%error, open = %open.open, "cannot record that a grant is effective");
        }
    });
}

fn local_open(ctx: &RequestContext, grant: &OpenGrant) -> LocalOpen {
    let volatile = ctx.node.next_volatile();
    let search = grant.search.as_ref().map(|(pattern, last)| SearchState::resumed(pattern, last));
    LocalOpen {
        volatile,
        open: grant.open,
        session: ctx.session.id,
        tree: ctx.tree.id,
        share: grant.share,
        root: ctx.tree.root.path.clone(),
        file: grant.file,
        descriptor: Descriptor::new(&ctx.node.descriptors, volatile, grant.open),
        entry: None,
        directory: grant.directory,
        access: grant.access,
        create_options: grant.create_options,
        durability: grant.durability,
        create_guid: grant.create_guid,
        lease_key: grant.lease.as_ref().map(|lease| lease.key),
        stable_writes: ctx.tree.settings.continuously_available
            || grant.create_options.contains(CreateOptions::WRITE_THROUGH),
        gauges: Mutex::new(ChannelGauges::new(grant.channel_sequence)),
        state: Mutex::new(OpenState {
            place: grant.place.clone(),
            search,
            position: grant.position,
            mode: grant.mode,
            ..OpenState::default()
        }),
        listing: Semaphore::new(1),
        timing: Semaphore::new(1),
        last_sync: Default::default(),
        used: AtomicBool::new(false),
        answered: Signal::new(),
    }
}

/// Asks the owner of an open to release it. An owner that does not answer is reported, and its
/// fence is waited for.
pub(super) async fn ask_owner(
    ctx: &RequestContext,
    asked: BoundOpen,
) -> Result<ReleaseAnswer, Failure> {
    ask(ctx, asked, PeerRequest::Release { open: asked.open, session: asked.session }).await
}

/// Asks the owner of an open until it has answered, or is known to have ended, or the client
/// cancels the request.
pub(super) async fn ask(
    ctx: &RequestContext,
    asked: BoundOpen,
    request: PeerRequest,
) -> Result<ReleaseAnswer, Failure> {
    let waits = || ctx.pending.will_wait();
    tokio::select! {
        biased;
        answer = open_owner::request_release(&ctx.node, asked, request, waits) => answer.ok_or(Failure::NotReady),
        () = ctx.cancelled() => Err(NtStatus::CANCELLED.into()),
    }
}

/// Reports an outcome that the command cannot have, which is a bug of the server.
pub(super) fn unexpected(what: &str, outcome: &Outcome) -> Failure {
    tracing::error!(what, ?outcome, "the cluster returned an impossible outcome: this is a bug");
    NtStatus::INTERNAL_ERROR.into()
}
