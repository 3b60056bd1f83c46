//! FileBasicInformation ([MS-FSCC] 2.4.7): times and attributes.

use holdfast_node::opens::descriptors;
use holdfast_node::opens::gate::Io;
use holdfast_node::request::{Failure, RequestContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::FileBasicInformation;
use holdfast_proto::types::{AccessMask, CompletionFilter, FileAttributes, FileTime};
use holdfast_vfs::{SetTimes, VfsFile, VfsResult};

use super::need;

pub(super) async fn set(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: FileBasicInformation,
) -> Result<(), Failure> {
    need(open, AccessMask::WRITE_ATTRIBUTES)?;
    check(open, &information)?;
    let file = descriptors::enter(&ctx.node, open, &Io::Other).await?;
    let before = open.state.lock().held_times;
    let held = before.after(information.last_write_time, information.change_time);
    let done = carry_out(&*file, &information, held.change, open.stable_writes).await;
    open.descriptor.note_changed(changes(&information));
    if done.is_ok() {
        open.state.lock().held_times = held;
    }
    file.leave().await?;
    done?;
    Ok(())
}

/// True if the information changes what the file's directory lists ([MS-FSA] 2.1.5.15.2).
pub(super) fn is_listed(information: &FileBasicInformation) -> bool {
    let times = [
        information.creation_time,
        information.last_access_time,
        information.last_write_time,
        information.change_time,
    ];
    !information.attributes.is_empty() || times.into_iter().any(|time| given(time).is_some())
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
    let no_time = times.iter().any(|time| (time.0 as i64) < -2);
    if wrong_kind || no_time { Err(NtStatus::INVALID_PARAMETER) } else { Ok(()) }
}

/// The changes that watches can be notified of. There is no filter for ChangeTime.
fn changes(information: &FileBasicInformation) -> CompletionFilter {
    let mut changes = CompletionFilter::NONE;
    for (is_set, what) in [
        (!information.attributes.is_empty(), CompletionFilter::ATTRIBUTES),
        (given(information.creation_time).is_some(), CompletionFilter::CREATION),
        (given(information.last_access_time).is_some(), CompletionFilter::LAST_ACCESS),
        (given(information.last_write_time).is_some(), CompletionFilter::LAST_WRITE),
    ] {
        if is_set {
            changes |= what;
        }
    }
    changes
}

async fn carry_out(
    file: &dyn VfsFile,
    information: &FileBasicInformation,
    keeps_change: bool,
    stable: bool,
) -> VfsResult<()> {
    let mut times = SetTimes {
        creation: given(information.creation_time),
        access: given(information.last_access_time),
        write: given(information.last_write_time),
        change: given(information.change_time),
    };
    if information.attributes.is_empty() && times == SetTimes::default() {
        return Ok(());
    }
    if times.change.is_none() && keeps_change {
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
fn given(time: FileTime) -> Option<FileTime> {
    let special = time == FileTime::UNCHANGED || time.0 > i64::MAX as u64;
    (!special).then_some(time)
}
