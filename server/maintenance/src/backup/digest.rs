//! The checksum by which a file of a copy is compared with its original.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use holdfast_vfs::local::restore::ObjectMetadata;
use rustix::fs::Advice;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::tree::paths::open_beneath;

/// Blocks are large and aligned, so that the checksums of a copy do not give its content away byte by byte.
pub const BLOCK_BYTES: u64 = 4 << 20;

/// None for a file that is missing or cannot be read.
pub type FileDigest = Option<[u8; 32]>;

/// A file's metadata and length, and one block of its content.
#[derive(Serialize, Deserialize)]
pub struct Probe {
    pub path: String,
    pub block: u64,
}

impl Probe {
    pub fn digest(&self, root: &File) -> FileDigest {
        self.read(root).ok()
    }

    fn read(&self, root: &File) -> io::Result<[u8; 32]> {
        let mut file = open_beneath(root, &self.path)?;
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let mut content =
            serde_json::to_vec(&(ObjectMetadata::read(&file)?.portable(), metadata.len()))?;
        let offset = self.block.saturating_mul(BLOCK_BYTES);
        // The disk is to be tested, and not its cache.
        rustix::fs::fadvise(&file, offset, BLOCK_BYTES.try_into().ok(), Advice::DontNeed)?;
        file.seek(SeekFrom::Start(offset))?;
        file.take(BLOCK_BYTES).read_to_end(&mut content)?;
        Ok(Sha256::digest(content).into())
    }
}

pub fn digests(root: &Path, probes: &[Probe]) -> io::Result<Vec<FileDigest>> {
    let root = File::open(root)?;
    Ok(probes.iter().map(|probe| probe.digest(&root)).collect())
}
