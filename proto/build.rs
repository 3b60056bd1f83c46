//! Compiles every protobuf definition below `proto/holdfast`, without `protoc`. Services are left
//! to the crates that serve them.

use std::error::Error;
use std::path::PathBuf;

/// Messages whose bytes are large, and are shared with their buffer instead of being copied.
const SHARED_BYTES: [&str; 5] = [
    ".holdfast.raft_log",
    ".holdfast.handover.Connection",
    ".holdfast.handover.Piece",
    ".holdfast.handover.SuspendedRequest",
    ".holdfast.handover.TcpState",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let mut files: Vec<PathBuf> = std::fs::read_dir("proto/holdfast")?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<_, _>>()?;
    files.retain(|path| path.extension().is_some_and(|ext| ext == "proto"));
    files.sort();
    let descriptors = protox::compile(&files, ["proto"])?;
    let mut config = prost_build::Config::new();
    // Handovers carry keys, which must not reach a log.
    config.skip_debug([".holdfast.handover"]);
    // Maps have the same order in every run.
    config.bytes(SHARED_BYTES).btree_map(["."]).compile_fds(descriptors)?;
    Ok(())
}
