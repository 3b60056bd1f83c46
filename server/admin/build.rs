//! Compiles the admin service: messages and stubs, without an installed `protoc`.

use std::path::PathBuf;
use std::{env, error::Error, fs};

use prost::Message;

const DEFINITION: &str = "../../proto/proto/holdfast/admin.proto";
const INCLUDE: &str = "../../proto/proto";
/// The messages that the console's page gets as JSON.
const SHOWN_IN_CONSOLE: &[&str] = &[
    "Backup",
    "BackupCopies",
    "BackupCopy",
    "BackupGap",
    "FolderEntry",
    "FolderListing",
    "FolderSize",
    "FolderSizes",
    "JobPreview",
    "JobResult",
    "MovingVolume",
    "ReplacedFiles",
    "ReplacedList",
    "ShareSpace",
    "Snapshot",
    "SnapshotOmission",
    "SnapshotSchedule",
    "SnapshotSpace",
    "SpaceUsage",
    "User",
    "VolumeHost",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={DEFINITION}");
    let descriptors = PathBuf::from(env::var("OUT_DIR")?).join("admin.descriptors");
    fs::write(&descriptors, protox::compile([DEFINITION], [INCLUDE])?.encode_to_vec())?;
    let serialize = |builder: tonic_build::Builder, name: &&str| {
        builder.type_attribute(format!(".holdfast.admin.{name}"), "#[derive(serde::Serialize)]")
    };
    SHOWN_IN_CONSOLE
        .iter()
        .fold(tonic_build::configure(), serialize)
        .btree_map(["."])
        .skip_protoc_run()
        .file_descriptor_set_path(&descriptors)
        .compile_protos(&[DEFINITION], &[INCLUDE])?;
    Ok(())
}
