//! Storage steps that are still under way, although the log has decided something later that would have made them fail.
//!
//! A response that reveals the later decision waits for these steps. Otherwise its client could still find the storage as it
//! was before them.

use holdfast_cluster::outcome::{DutyKind, OpenGrant};
use holdfast_cluster::state::{
    ClusterState, DutyRecord, FileState, Intent, NameHolder, ShareMode, SubtreeItem,
};
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_proto::types::FileKey;

/// Waits for the rename, the link or the new streams that a pending deletion of `file` has overtaken.
pub(super) async fn wait_for_file(
    ctx: &RequestContext,
    file: FileKey,
) -> Result<(), RequestFailure> {
    let steps = steps_before_deletion(&ctx.node.cluster.state(), file);
    wait_for_steps(ctx, &steps).await
}

/// Waits for the renames into a directory that its new open excludes.
pub(super) async fn wait_for_directory(
    ctx: &RequestContext,
    grant: &OpenGrant,
) -> Result<(), RequestFailure> {
    let mode = ShareMode { access: grant.access, share: grant.share_access };
    let steps: Vec<NameHolder> = (ctx.node.cluster.state().duties())
        .filter(|record| record.conflicts_with_open_of(grant.file, mode))
        .map(|record| NameHolder::Duty(record.duty.id))
        .collect();
    wait_for_steps(ctx, &steps).await
}

/// Waits before a refusal that an open or a pending deletion of one of `files` may have caused.
pub(super) async fn wait_before_refusal(
    ctx: &RequestContext,
    files: impl IntoIterator<Item = FileKey>,
) -> Result<(), RequestFailure> {
    let state = ctx.node.cluster.state();
    let mut steps = Vec::new();
    for file in files {
        steps.extend(steps_before_deletion(&state, file));
        let renames = state.duties().filter(|record| is_excluded_from(&state, record, file));
        steps.extend(renames.map(|record| NameHolder::Duty(record.duty.id)));
    }
    drop(state);
    wait_for_steps(ctx, &steps).await
}

fn steps_before_deletion(state: &ClusterState, file: FileKey) -> Vec<NameHolder> {
    if !state.delete_pending(file) {
        return Vec::new();
    }
    let record = state.file(file).and_then(FileState::duty).and_then(|duty| state.duty(duty));
    let rename = record.filter(|record| precedes_deletion(state, record));
    let streams = state.streams_in_use(file).filter_map(|item| match item {
        SubtreeItem::Intent(id) if creates_stream_of_deleted_file(state, state.intent(id)?) => {
            Some(NameHolder::Intent(id))
        }
        _ => None,
    });
    streams.chain(rename.map(|record| NameHolder::Duty(record.duty.id))).collect()
}

/// True for a rename or link into `dir` that one of its present opens would prevent.
fn is_excluded_from(state: &ClusterState, record: &DutyRecord, dir: FileKey) -> bool {
    matches!(&record.duty.kind, DutyKind::Rename { to, .. } if to.parent == dir)
        && state.file(dir).into_iter().flat_map(FileState::opens).any(|open| {
            record.conflicts_with_open_of(
                dir,
                ShareMode { access: open.access, share: open.share_access },
            )
        })
}

/// True for a rename or link whose old or new name was marked for deletion after it began.
pub(super) fn precedes_deletion(state: &ClusterState, record: &DutyRecord) -> bool {
    let DutyKind::Rename { file, from, to, replace, .. } = &record.duty.kind else { return false };
    state.is_delete_pending_at(*file, from)
        || replace.is_some_and(|replaced| state.is_delete_pending_at(replaced, to))
}

/// True for the creation of a named stream whose file was marked for deletion after it began.
pub(super) fn creates_stream_of_deleted_file(state: &ClusterState, intent: &Intent) -> bool {
    let stream = &intent.location;
    intent.target.is_none()
        && stream.is_stream()
        && state.is_delete_pending_at(stream.parent, &stream.parent_location())
}

pub(super) fn is_any_in_progress(state: &ClusterState, steps: &[NameHolder]) -> bool {
    steps.iter().any(|step| match *step {
        NameHolder::Intent(intent) => state.intent(intent).is_some(),
        NameHolder::Duty(duty) => state.duty(duty).is_some(),
    })
}

async fn wait_for_steps(ctx: &RequestContext, steps: &[NameHolder]) -> Result<(), RequestFailure> {
    ctx.wait_for_state(|state| !is_any_in_progress(state, steps)).await
}
