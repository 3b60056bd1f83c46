//! `holdfast snapshot list`: the snapshots of the log, and those of the backup, with the space that each one holds.

use holdfast_admin::pb;
use holdfast_maintenance::jobs::BACKUP_SNAPSHOT_PREFIX;
use holdfast_system::size::format_bytes;
use holdfast_terminal::listing::TableColumns;
use holdfast_terminal::{CommandResult, json};
use holdfast_vfs::name_rules::BACKUP_DIRECTORY;
use serde_json::{Value, json};

use crate::sizes::{SizedListArguments, Subject, format_size};

pub const LONG_ABOUT: &str = "List the snapshots that Holdfast has made, oldest first.\n\n\
    FREES is the space that the deletion of that one snapshot returns. Data that several snapshots share returns only with the \
    last of them, and counts for none until then. btrfs knows the figure if its quotas are on; otherwise it takes --measure.\n\n\
    The snapshots from which the next backup continues come last, with the origin \"backup\": `holdfast backup release` \
    deletes them. `holdfast replaced list` shows the data that restores have replaced.";

struct Row {
    snapshot: pb::Snapshot,
    frees: Option<u64>,
}

const COLUMNS: TableColumns<'static, Row> = &[
    ("NAME", |row| row.snapshot.name.clone()),
    ("VOLUME", |row| row.snapshot.volume.to_string()),
    ("STATUS", |row| row.snapshot.status.clone()),
    ("ORIGIN", |row| row.snapshot.origin.clone()),
    ("FREES", |row| format_size(row.frees)),
    ("NOTE", |row| remarks(&row.snapshot).join(", ")),
];

pub async fn run(arguments: SizedListArguments) -> CommandResult {
    let snapshots = arguments.node.connect().await?.list_snapshots().await?.snapshots;
    let sizes = arguments.sizes(Subject::Snapshots).await?;
    let mut rows = Vec::new();
    for snapshot in snapshots {
        let mut measured =
            sizes.get(&snapshot.volume).into_iter().flat_map(|usage| &usage.snapshots);
        let frees =
            measured.find(|space| space.name == snapshot.name).and_then(|space| space.frees_bytes);
        rows.push(Row { snapshot, frees });
    }
    for (volume, usage) in sizes {
        let held = usage.snapshots.into_iter().filter(|space| space.is_of_backup);
        rows.extend(held.map(|space| backup_row(volume, space)));
    }
    arguments.format.print(&rows, to_json, COLUMNS, format_line);
    Ok(())
}

fn backup_row(volume: u64, space: pb::SnapshotSpace) -> Row {
    let snapshot = pb::Snapshot {
        volume,
        name: space.name,
        origin: BACKUP_SNAPSHOT_PREFIX.to_owned(),
        status: "held".to_owned(),
        path: BACKUP_DIRECTORY.to_owned(),
        note: "`holdfast backup release` deletes it".to_owned(),
        ..pb::Snapshot::default()
    };
    Row { snapshot, frees: space.frees_bytes }
}

fn remarks(snapshot: &pb::Snapshot) -> Vec<String> {
    let kept = snapshot.kept.then(|| "kept".to_owned());
    let lacks = snapshot.omissions.first().map(|first| match snapshot.omission_count {
        0 | 1 => format!("INCOMPLETE at /{}", first.path),
        count => format!("INCOMPLETE at /{} and {} more", first.path, count - 1),
    });
    let note = json::nonempty(&snapshot.note).map(str::to_owned);
    [lacks, kept, note].into_iter().flatten().collect()
}

fn format_line(row: &Row) -> String {
    let pb::Snapshot { name, volume, status, origin, .. } = &row.snapshot;
    let mut fields = vec![format!("{name}  {volume}  {status}  {origin}")];
    fields.extend(row.frees.map(|bytes| format!("frees {}", format_bytes(bytes))));
    fields.extend(remarks(&row.snapshot));
    fields.join("  ")
}

fn to_json(Row { snapshot, frees }: &Row) -> Value {
    let missing = |omission: &pb::SnapshotOmission| json!({ "path": omission.path, "reason": omission.reason });
    json!({
        "name": snapshot.name,
        "volume": snapshot.volume,
        "status": snapshot.status,
        "origin": snapshot.origin,
        "path": snapshot.path,
        "frees_bytes": frees,
        "note": json::nonempty(&snapshot.note),
        "kept": snapshot.kept,
        "missing": json::array(&snapshot.omissions, missing),
        "missing_count": snapshot.omission_count,
    })
}
