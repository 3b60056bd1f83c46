//! `holdfast snapshot list`: the snapshots of the log, and those of the backup, with the space that each one holds.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use holdfast_admin::pb;
use holdfast_proto::fsctl::srv_enumerate_snapshots::token;
use holdfast_proto::types::FileTime;
use holdfast_system::size::format_bytes;
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::NodeSelector;
use holdfast_terminal::{CommandResult, json};
use holdfast_vfs::name_rules::BACKUP_DIRECTORY;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::sizes::{Meter, Method, SizeOptions, format_size};

pub const LONG_ABOUT: &str = "List the snapshots that Holdfast has made, oldest first.\n\n\
    FREES is the space that the deletion of that one snapshot returns. Data that several snapshots share returns only with the \
    last of them, and counts for none until then. btrfs knows the figure if its quotas are on; otherwise it takes --measure.\n\n\
    The snapshots from which the next backup continues come last, with the origin \"backup\": `holdfast backup release` \
    deletes them. `holdfast replaced list` shows the data that restores have replaced.";

/// The origin of the backup's snapshots, and the beginning of their names.
pub const BACKUP: &str = "backup";

#[derive(Args)]
pub struct ListSnapshotsArguments {
    #[command(flatten)]
    sizes: SizeOptions,
    #[command(flatten)]
    format: ListFormat,
    #[command(flatten)]
    node: NodeSelector,
}

#[derive(Clone)]
struct Row {
    snapshot: pb::Snapshot,
    /// The paths on the volume that hold its data. Empty while it is created or deleted.
    trees: Vec<PathBuf>,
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

pub async fn run(arguments: ListSnapshotsArguments) -> CommandResult {
    let ListSnapshotsArguments { sizes, format, node } = arguments;
    let snapshots = node.connect().await?.list_snapshots().await?.snapshots;
    let rows = snapshots.into_iter().map(|snapshot| {
        let tree = (snapshot.status == "ready").then(|| PathBuf::from(&snapshot.path));
        Row { snapshot, trees: tree.into_iter().collect(), frees: None }
    });
    let rows = sizes.fill_in(&node, &format, rows.collect(), measure).await?;
    format.print(&rows, to_json, COLUMNS, format_line);
    Ok(())
}

fn measure(meter: &Meter, method: Method, rows: &Mutex<Vec<Row>>) {
    if method == Method::Quota {
        let held: Vec<Row> =
            meter.volumes().flat_map(|volume| backup_rows(meter, volume)).collect();
        rows.lock().extend(held);
    }
    let known = rows.lock().clone();
    for (index, Row { snapshot, trees, frees }) in known.iter().enumerate() {
        if frees.is_none() && !trees.is_empty() {
            let frees =
                trees.iter().map(|tree| meter.exclusive(method, snapshot.volume, tree)).sum();
            rows.lock()[index].frees = frees;
        }
    }
}

/// A backup takes a snapshot of each subvolume, and names it by the subvolume's id and the backup's time in microseconds.
fn backup_rows(meter: &Meter, volume: u64) -> Vec<Row> {
    let time_of = |path: &Path| {
        let (id, micros) = path.file_name()?.to_str()?.split_once('-')?;
        id.parse::<u64>().ok().and(micros.parse::<i64>().ok())
    };
    let mut backups: BTreeMap<i64, Vec<PathBuf>> = BTreeMap::new();
    for path in meter.subdirectories(volume, Path::new(BACKUP_DIRECTORY)).unwrap_or_default() {
        if let Some(micros) = time_of(&path) {
            backups.entry(micros).or_default().push(path);
        }
    }
    let rows = backups.into_iter().map(|(micros, trees)| {
        let snapshot = pb::Snapshot {
            volume,
            name: format!("{BACKUP}{}", token(FileTime::from_unix(micros / 1_000_000, 0))),
            origin: BACKUP.to_owned(),
            status: "held".to_owned(),
            path: BACKUP_DIRECTORY.to_owned(),
            note: "`holdfast backup release` deletes it".to_owned(),
            ..pb::Snapshot::default()
        };
        Row { snapshot, trees, frees: None }
    });
    rows.collect()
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

fn to_json(Row { snapshot, frees, .. }: &Row) -> Value {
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
