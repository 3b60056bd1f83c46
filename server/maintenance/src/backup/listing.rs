//! `holdfast backup list` and `missing`.

use anyhow::bail;
use clap::Args;
use holdfast_admin::pb;
use holdfast_system::size::format_bytes;
use holdfast_terminal::CommandResult;
use holdfast_terminal::listing::{ListFormat, TableColumns};
use serde_json::json;

use super::context::BackupVolume;
use super::gap::Gap;
use super::source::RecoveryArguments;
use crate::jobs::JobRunner;

const COPY_COLUMNS: TableColumns<'static, pb::BackupCopy> = &[
    ("NAME", |copy| copy.name.clone()),
    ("SIZE", |copy| copy.size_bytes.map(format_bytes).unwrap_or_default()),
    ("ADDED", |copy| copy.added_bytes.map(format_bytes).unwrap_or_default()),
    ("STATE", |copy| match copy.missing {
        _ if copy.is_damaged => "damaged".to_owned(),
        0 => "complete".to_owned(),
        count => format!("lacks {count}"),
    }),
];
const GAP_COLUMNS: TableColumns<'static, Gap> = &[
    ("PATH", |gap| gap.path.clone()),
    ("PROBLEM", |gap| gap.describe().problem),
    ("REMEDY", |gap| gap.remedy().to_owned()),
];

#[derive(Args)]
pub struct ListCopiesArguments {
    /// The target, as for `holdfast backup set` [default: that of the volume's schedule]
    target: Option<String>,
    /// At a site of btrfs send: the directory with the copies
    directory: Option<String>,
    #[command(flatten)]
    recovery: RecoveryArguments,
    #[command(flatten)]
    format: ListFormat,
    #[command(flatten)]
    volume: BackupVolume,
}

pub fn list(arguments: &ListCopiesArguments) -> CommandResult {
    let ListCopiesArguments { target, directory, recovery, format, volume } = arguments;
    let copies = match target {
        Some(target) => {
            let copies =
                recovery.open(target, directory.as_deref(), &volume.host.state)?.copies()?;
            copies.into_iter().map(pb::BackupCopy::from).collect()
        }
        None => JobRunner::for_host(volume.host.load()?).list_backups(volume.volume)?,
    };
    if copies.is_empty() && !format.is_json() {
        bail!("the target has no complete copy");
    }
    let to_json = |copy: &pb::BackupCopy| {
        let pb::BackupCopy { name, id, size_bytes, added_bytes, missing, is_damaged } = copy;
        json!({
            "name": name,
            "id": id,
            "size_bytes": size_bytes,
            "added_bytes": added_bytes,
            "missing": missing,
            "is_damaged": is_damaged,
        })
    };
    format.print(&copies, to_json, COPY_COLUMNS, |copy| copy.name.clone());
    Ok(())
}

pub fn missing(volume: &BackupVolume, format: &ListFormat) -> CommandResult {
    let context = volume.open()?;
    let record = context.latest_record();
    if record.copied_micros == 0 {
        bail!("volume {} has no copy yet", context.volume.id);
    }
    let gaps = match context.recorded_gaps() {
        _ if record.gap_count == 0 => Vec::new(),
        (taken_micros, gaps) if taken_micros == record.copied_micros => gaps,
        _ => {
            bail!("another host has made the newest copy. Make one here with `holdfast backup run`")
        }
    };
    let to_json =
        |gap: &Gap| json!({ "path": gap.path, "cause": gap.cause, "remedy": gap.remedy() });
    format.print_columns(&gaps, to_json, GAP_COLUMNS);
    if record.gap_count > gaps.len() as u64 {
        eprintln!("These are the first {} of {}.", gaps.len(), record.gap_count);
    }
    Ok(())
}
