//! FileBasicInformation ([MS-FSCC] 2.4.7): times and attributes.

use holdfast_node::gate::IoKind;
use holdfast_node::opens::file_access;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::FileBasicInformation;
use holdfast_proto::types::{AccessMask, CompletionFilter, FileAttributes, FileTime};
use holdfast_vfs::{SetTimes, VfsFile, VfsResult};

use super::require_access;
use crate::handlers::{held_times, name_policy};

pub(super) async fn set(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: FileBasicInformation,
) -> Result<(), RequestFailure> {
    require_access(open, AccessMask::WRITE_ATTRIBUTES)?;
    check(open, &information)?;
    let file = file_access::enter(&ctx.node, open, &IoKind::Other).await?;
    let exclusive = open.times_lock.write().await;
    let before = open.state.lock().frozen_times;
    let held = before.after(
        information.last_access_time,
        information.last_write_time,
        information.change_time,
    );
    let result = async {
        held_times::wait_for_node_lease(&file).await?;
        let information = without_derived_hidden(ctx, open, &*file, information).await?;
        apply(&*file, &information, held.change, open.stable_writes).await
    }
    .await;
    open.descriptor.record_changes(changes(&information));
    if result.is_ok() {
        open.state.lock().frozen_times = held;
    }
    drop(exclusive);
    file.leave().await?;
    result?;
    Ok(())
}

/// True if the information changes what the file's directory lists ([MS-FSA] 2.1.5.15.2).
pub(super) fn affects_listing(information: &FileBasicInformation) -> bool {
    let times = [
        information.creation_time,
        information.last_access_time,
        information.last_write_time,
        information.change_time,
    ];
    !information.attributes.is_empty()
        || times.into_iter().any(|time| explicit_time(time).is_some())
}

fn check(open: &LocalOpen, information: &FileBasicInformation) -> Result<(), NtStatus> {
    let attributes = information.attributes;
    let wrong_kind = attributes.contains(FileAttributes::DIRECTORY) && !open.directory
        || attributes.contains(FileAttributes::TEMPORARY) && open.directory;
    let times = [
        information.creation_time,
        information.last_access_time,
        information.last_write_time,
        information.change_time,
    ];
    // [MS-FSA] 2.1.5.15.2: -1 and -2 are the only negative times with a meaning.
    let has_invalid_time = times.iter().any(|time| (time.0 as i64) < -2);
    if wrong_kind || has_invalid_time { Err(NtStatus::INVALID_PARAMETER) } else { Ok(()) }
}

/// The changes that watches can be notified of. There is no filter for ChangeTime.
fn changes(information: &FileBasicInformation) -> CompletionFilter {
    let mut changes = CompletionFilter::NONE;
    for (is_set, what) in [
        (!information.attributes.is_empty(), CompletionFilter::ATTRIBUTES),
        (explicit_time(information.creation_time).is_some(), CompletionFilter::CREATION),
        (explicit_time(information.last_access_time).is_some(), CompletionFilter::LAST_ACCESS),
        (explicit_time(information.last_write_time).is_some(), CompletionFilter::LAST_WRITE),
    ] {
        if is_set {
            changes |= what;
        }
    }
    changes
}

/// Removes HIDDEN from the attributes if the file only has it by its name.
async fn without_derived_hidden(
    ctx: &RequestContext,
    open: &LocalOpen,
    file: &dyn VfsFile,
    information: FileBasicInformation,
) -> VfsResult<FileBasicInformation> {
    if !information.attributes.contains(FileAttributes::HIDDEN)
        || !name_policy::is_open_by_hidden_name(&ctx.tree, open)
    {
        return Ok(information);
    }
    let stored = file.stat().await?.attributes;
    // Without any attribute the request would change nothing, instead of clearing the others.
    let attributes = name_policy::without_derived_hidden(information.attributes, stored)
        | FileAttributes::NORMAL;
    Ok(FileBasicInformation { attributes, ..information })
}

async fn apply(
    file: &dyn VfsFile,
    information: &FileBasicInformation,
    preserves_change_time: bool,
    stable: bool,
) -> VfsResult<()> {
    let mut times = SetTimes {
        creation: explicit_time(information.creation_time),
        access: explicit_time(information.last_access_time),
        write: explicit_time(information.last_write_time),
        change: explicit_time(information.change_time),
    };
    if information.attributes.is_empty() && times == SetTimes::default() {
        return Ok(());
    }
    if times.change.is_none() && preserves_change_time {
        times.change = Some(file.stat().await?.times.change);
    }
    if !information.attributes.is_empty() {
        file.set_attributes(information.attributes).await?;
    }
    if times != SetTimes::default() {
        file.set_times(times).await?;
    }
    if stable {
        file.sync().await?;
    }
    Ok(())
}

/// The value to set. 0 leaves a time alone; -1 and -2 switch later automatic updates off and on.
fn explicit_time(time: FileTime) -> Option<FileTime> {
    let special = time == FileTime::UNCHANGED || time.0 > i64::MAX as u64;
    (!special).then_some(time)
}
