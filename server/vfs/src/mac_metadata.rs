//! Converts metadata that Samba has stored for Macs into the streams in which Macs look for it.
//!
//! `apple_double` describes where Samba stores the metadata. A stream that exists already is not
//! changed. A file `._name` is removed after all of its content has been converted.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::apple_double::AppleDouble;
use super::{
    DirEntry, DirRef, EntryRef, FileKind, IoIssuer, OpenAccess, Vfs, VfsError, VfsFile, VfsResult,
    VolumePath,
};
use crate::name_translation;

const NETATALK_ATTRIBUTE: &str = "org.netatalk.Metadata";
const SIDECAR_PREFIX: &str = "._";
const FINDER_INFO_STREAM: &str = ":AFP_AfpInfo";
const RESOURCE_FORK_STREAM: &str = ":AFP_Resource";

/// Number of directory entries that are read at once.
const LISTING_BATCH_SIZE: usize = 256;
/// Longest header of a file `._name`, in bytes. Only this much is parsed.
const HEADER_MAX: u32 = 1 << 20;
/// Number of bytes of a resource fork that are copied at once.
const COPY_CHUNK_SIZE: u64 = 1 << 20;

/// Result of a search for metadata of Macs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MacMetadataReport {
    /// Number of files and directories that were examined.
    pub examined: u64,
    /// Number of files and directories with metadata that Macs do not find.
    pub found: u64,
    /// The first file or directory with metadata that Macs do not find.
    pub first_found: Option<VolumePath>,
    /// Files whose metadata could not be converted, and why.
    pub failed: Vec<(VolumePath, VfsError)>,
    /// Directories that were left out.
    pub excluded: Vec<VolumePath>,
}

/// What a [`scan`] examines and does.
#[derive(Clone, Copy)]
pub struct ScanOptions<'a> {
    /// Convert the metadata that is found.
    pub convert: bool,
    /// The most files and directories that are examined.
    pub entries_max: u64,
    /// True for a directory that is left out with all of its content.
    pub is_excluded: &'a (dyn Fn(&VolumePath) -> bool + Sync),
}

impl ScanOptions<'_> {
    /// Examines the whole tree, and changes nothing.
    pub const SEARCH: ScanOptions<'static> =
        ScanOptions { convert: false, entries_max: u64::MAX, is_excluded: &|_| false };
}

/// Examines a directory tree.
pub async fn scan(
    vfs: &dyn Vfs,
    issuer: IoIssuer,
    root: DirRef,
    options: ScanOptions<'_>,
) -> VfsResult<MacMetadataReport> {
    let ScanOptions { convert, entries_max, is_excluded } = options;
    let converter = MetadataConverter { vfs, issuer, convert };
    let mut report = MacMetadataReport::default();
    let mut dirs = vec![root];
    while let Some(dir) = dirs.pop() {
        let opened = vfs.open(issuer, &dir.file_ref(), OpenAccess::METADATA).await?;
        let mut after: Option<String> = None;
        loop {
            let listing = opened.list(after.as_deref(), LISTING_BATCH_SIZE).await?;
            for entry in &listing.entries {
                if report.examined == entries_max {
                    return Ok(report);
                }
                report.examined += 1;
                let path = dir.path.join(&entry.name);
                if entry.stat.kind == FileKind::Directory && is_excluded(&path) {
                    report.excluded.push(path);
                    continue;
                }
                match converter.convert_entry(&dir, &*opened, entry).await {
                    Ok(false) => {}
                    Ok(true) => {
                        report.found += 1;
                        report.first_found.get_or_insert(path);
                    }
                    Err(error) => report.failed.push((path, error)),
                }
                if entry.stat.kind == FileKind::Directory {
                    dirs.push(dir.child_dir(&entry.name, entry.stat.key));
                }
            }
            after = listing.entries.last().map(|entry| entry.name.clone());
            if listing.is_at_end || after.is_none() {
                break;
            }
        }
    }
    Ok(report)
}

struct MetadataConverter<'a> {
    vfs: &'a dyn Vfs,
    issuer: IoIssuer,
    convert: bool,
}

impl MetadataConverter<'_> {
    /// Converts the metadata of one entry. Returns true if there was any.
    async fn convert_entry(
        &self,
        dir: &DirRef,
        opened: &dyn VfsFile,
        entry: &DirEntry,
    ) -> VfsResult<bool> {
        if entry.stat.kind.is_link_or_special() {
            return Ok(false);
        }
        let main_file = match entry.name.strip_prefix(SIDECAR_PREFIX) {
            Some(name) if entry.stat.kind == FileKind::File => {
                opened.find(&name_translation::to_client_name(name)).await?
            }
            _ => None,
        };
        match main_file {
            Some(main_file) => self.convert_sidecar(dir, entry, &main_file).await,
            None => self.convert_attribute(dir, entry).await,
        }
    }

    async fn convert_attribute(&self, dir: &DirRef, entry: &DirEntry) -> VfsResult<bool> {
        let location = dir.child(&entry.name, entry.stat.key);
        let file = self.vfs.open(self.issuer, &location, OpenAccess::METADATA).await?;
        let stored = match file.extended_attribute(NETATALK_ATTRIBUTE).await {
            Err(VfsError::NoSuchAttribute) => return Ok(false),
            stored => stored?,
        };
        let info = AppleDouble::parse(&stored).and_then(|stored| stored.afp_info());
        let owner = dir.child_dir(&entry.name, entry.stat.key);
        match info {
            Some(info) => self.write_stream_if_empty(&owner, FINDER_INFO_STREAM, info).await,
            None => Ok(false),
        }
    }

    /// Converts the metadata of the file `main_file` that the file `sidecar` contains.
    async fn convert_sidecar(
        &self,
        dir: &DirRef,
        sidecar: &DirEntry,
        main_file: &DirEntry,
    ) -> VfsResult<bool> {
        let location = dir.child(&sidecar.name, sidecar.stat.key);
        let file = self.vfs.open(self.issuer, &location, OpenAccess::READ).await?;
        let Some(metadata) = AppleDouble::parse(&file.read_at(0, HEADER_MAX).await?) else {
            // An ordinary file whose name begins with `._`.
            return Ok(false);
        };
        if !self.convert {
            return Ok(true);
        }
        let owner = dir.child_dir(&main_file.name, main_file.stat.key);
        if let Some(info) = metadata.afp_info() {
            self.write_stream_if_empty(&owner, FINDER_INFO_STREAM, info).await?;
        }
        for (name, value) in &metadata.attributes {
            self.write_stream_if_empty(
                &owner,
                &format!(":{}", name_translation::to_client_name(name)),
                value.clone(),
            )
            .await?;
        }
        if !metadata.resource_fork.is_empty() {
            self.copy_resource_fork(&*file, metadata.resource_fork, &owner).await?;
        }
        drop(file);
        let sidecar_entry = EntryRef { dir, name: &sidecar.name, key: sidecar.stat.key };
        self.vfs.remove(self.issuer, sidecar_entry).await?;
        Ok(true)
    }

    /// Copies the bytes `fork` of a sidecar file to the resource fork of `owner`. A stream that holds the beginning of
    /// these bytes is left from an interrupted run, and is completed. Any other content was written by a client, and stays.
    async fn copy_resource_fork(
        &self,
        sidecar: &dyn VfsFile,
        fork: Range<u64>,
        owner: &DirRef,
    ) -> VfsResult<()> {
        let stream = self.open_or_create_stream(owner, RESOURCE_FORK_STREAM).await?;
        let mut offset = fork.start;
        while offset < fork.end {
            let len = COPY_CHUNK_SIZE.min(fork.end - offset) as u32;
            let chunk = sidecar.read_at(offset, len).await?;
            let stream_offset = offset - fork.start;
            let existing = stream.read_at(stream_offset, len).await?;
            if chunk.is_empty() || !chunk.starts_with(&existing) {
                break;
            }
            offset += chunk.len() as u64;
            if existing.len() < chunk.len() {
                stream.write_at(stream_offset, chunk, true).await?;
            }
        }
        Ok(())
    }

    /// Writes `content` to a stream, unless the stream has content already. Returns true if it was written. Without
    /// `convert`, nothing is written, and the result is whether the stream is missing.
    async fn write_stream_if_empty(
        &self,
        owner: &DirRef,
        name: &str,
        content: Bytes,
    ) -> VfsResult<bool> {
        let existing = self.vfs.lookup(self.issuer, owner, name).await?;
        if !self.convert {
            return Ok(existing.is_none());
        }
        if existing.is_some_and(|entry| entry.stat.len > 0) {
            return Ok(false);
        }
        self.open_or_create_stream(owner, name).await?.write_at(0, content, true).await?;
        Ok(true)
    }

    /// Opens a stream for writing, and creates it if it is missing.
    async fn open_or_create_stream(
        &self,
        owner: &DirRef,
        name: &str,
    ) -> VfsResult<Arc<dyn VfsFile>> {
        let location = match self.vfs.lookup(self.issuer, owner, name).await? {
            Some(found) => owner.child(&found.name, found.stat.key),
            None => {
                owner.child(name, self.vfs.create_stream(self.issuer, owner, name, None).await?)
            }
        };
        self.vfs.open(self.issuer, &location, OpenAccess::READ_WRITE).await
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::VolumeId;

    use super::*;
    use crate::apple_double;
    use crate::conformance::{ISSUER, TestVolume};
    use crate::memory::MemoryVolume;

    #[tokio::test]
    async fn marks_and_resource_forks_become_streams() {
        let fixture = TestVolume::new(Arc::new(MemoryVolume::new(VolumeId(7)))).await;
        let double = Bytes::from(apple_double::tests::file());
        let [marked, forked, sidecar, plain] =
            [("marked", ""), ("forked", ""), ("._forked", ""), ("._plain", "text")];
        let mut keys = Vec::new();
        for (name, content) in [marked, forked, sidecar, plain, ("plain", "")] {
            keys.push(fixture.create_file(&fixture.root, name, content).await);
        }
        let open = |name: &str, key| fixture.root.child(name, key);
        fixture
            .open(&open("._forked", keys[2]))
            .await
            .write_at(0, double.clone(), false)
            .await
            .unwrap();
        let marked = fixture.open(&open("marked", keys[0])).await;
        marked.set_extended_attribute(NETATALK_ATTRIBUTE, double).await.unwrap();

        let run_scan = |convert| {
            scan(
                &*fixture.vfs,
                ISSUER,
                fixture.root.clone(),
                ScanOptions { convert, ..ScanOptions::SEARCH },
            )
        };
        let report = run_scan(false).await.unwrap();
        assert_eq!((report.examined, report.found), (5, 2));
        assert_eq!(report.first_found.unwrap().as_str(), "._forked");
        assert_eq!(run_scan(true).await.unwrap().found, 2);
        let streams = async |name, key| {
            let streams = fixture.open(&open(name, key)).await.streams().await.unwrap();
            streams.into_iter().map(|stream| (stream.name, stream.len)).collect::<Vec<_>>()
        };
        let own = (":".to_owned(), 0);
        let info = (FINDER_INFO_STREAM.to_owned(), 60);
        assert_eq!(streams("marked", keys[0]).await, [own.clone(), info.clone()]);
        let attribute = (":org.a\u{f022}b".to_owned(), 5);
        let fork = (RESOURCE_FORK_STREAM.to_owned(), 4);
        assert_eq!(streams("forked", keys[1]).await, [own, info, fork, attribute]);
        assert_eq!(fixture.names(&fixture.root).await, ["._plain", "forked", "marked", "plain"]);
        assert_eq!(run_scan(true).await.unwrap().found, 0);
    }

    #[tokio::test]
    async fn an_interrupted_copy_of_a_resource_fork_is_completed() {
        for (before, expected) in [("fo", "fork"), ("own", "own")] {
            let fixture = TestVolume::new(Arc::new(MemoryVolume::new(VolumeId(7)))).await;
            let root = &fixture.root;
            let owner = root.child_dir("f", fixture.create_file(root, "f", "").await);
            let sidecar = root.child("._f", fixture.create_file(root, "._f", "").await);
            let double = Bytes::from(apple_double::tests::file());
            fixture.open(&sidecar).await.write_at(0, double, false).await.unwrap();
            let key = fixture.vfs.create_stream(ISSUER, &owner, RESOURCE_FORK_STREAM, None).await;
            let stream = fixture.open(&owner.child(RESOURCE_FORK_STREAM, key.unwrap())).await;
            stream.write_at(0, Bytes::from(before), false).await.unwrap();

            let options = ScanOptions { convert: true, ..ScanOptions::SEARCH };
            scan(&*fixture.vfs, ISSUER, root.clone(), options).await.unwrap();
            assert_eq!(stream.read_at(0, 100).await.unwrap(), expected);
        }
    }
}
