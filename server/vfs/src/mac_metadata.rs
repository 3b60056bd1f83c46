//! Converts metadata that Samba has stored for Macs into the streams in which Macs look for it.
//!
//! [`apple_double`] describes where Samba stores the metadata. A stream that exists already is not
//! changed. A file `._name` is removed after all of its content has been converted.

use std::sync::Arc;

use bytes::Bytes;

use super::apple_double::AppleDouble;
use super::{
    DirRef, Entry, FileKind, Issuer, Named, OpenAccess, Vfs, VfsError, VfsFile, VfsResult,
    VolumePath, foreign_names,
};

const ATTRIBUTE: &str = "org.netatalk.Metadata";
const BESIDE: &str = "._";
const FINDER: &str = ":AFP_AfpInfo";
const RESOURCE_FORK: &str = ":AFP_Resource";

/// Number of directory entries that are read at once.
const BATCH: usize = 256;
/// Longest header of a file `._name`, in bytes. Only this much is parsed.
const HEADER_MAX: u32 = 1 << 20;
/// Number of bytes of a resource fork that are copied at once.
const PIECE: u64 = 1 << 20;

/// Result of a search for metadata of Macs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// Number of files and folders that were examined.
    pub looked_at: u64,
    /// Number of files and folders with metadata that Macs do not find.
    pub found: u64,
    /// The first file or folder with metadata that Macs do not find.
    pub first: Option<VolumePath>,
    /// Files whose metadata could not be converted, and why.
    pub failed: Vec<(VolumePath, VfsError)>,
}

/// Examines everything in a directory and below it, but at most `most` files and folders. With
/// `change`, converts the metadata that it finds.
pub async fn go_through(
    vfs: &dyn Vfs,
    by: Issuer,
    root: DirRef,
    change: bool,
    most: u64,
) -> VfsResult<Report> {
    let work = Work { vfs, by, change };
    let mut report = Report::default();
    let mut dirs = vec![root];
    while let Some(dir) = dirs.pop() {
        let opened = vfs.open(by, &dir.place(), OpenAccess::METADATA).await?;
        let mut after: Option<String> = None;
        loop {
            let listing = opened.list(after.as_deref(), BATCH).await?;
            for entry in &listing.entries {
                if report.looked_at == most {
                    return Ok(report);
                }
                report.looked_at += 1;
                let path = dir.path.join(&entry.name);
                match work.take_over(&dir, &*opened, entry).await {
                    Ok(false) => {}
                    Ok(true) => {
                        report.found += 1;
                        report.first.get_or_insert(path);
                    }
                    Err(error) => report.failed.push((path, error)),
                }
                if entry.stat.kind == FileKind::Directory {
                    dirs.push(dir.child_dir(&entry.name, entry.stat.key));
                }
            }
            after = listing.entries.last().map(|entry| entry.name.clone());
            if listing.end || after.is_none() {
                break;
            }
        }
    }
    Ok(report)
}

struct Work<'a> {
    vfs: &'a dyn Vfs,
    by: Issuer,
    change: bool,
}

impl Work<'_> {
    /// Converts the metadata of one entry. Returns true if there was any.
    async fn take_over(
        &self,
        dir: &DirRef,
        opened: &dyn VfsFile,
        entry: &Entry,
    ) -> VfsResult<bool> {
        if entry.stat.kind.is_only_named() {
            return Ok(false);
        }
        let of = match entry.name.strip_prefix(BESIDE) {
            Some(name) if entry.stat.kind == FileKind::File => {
                opened.find(&foreign_names::told(name)).await?
            }
            _ => None,
        };
        match of {
            Some(of) => self.take_from_beside(dir, entry, &of).await,
            None => self.take_from_attribute(dir, entry).await,
        }
    }

    async fn take_from_attribute(&self, dir: &DirRef, entry: &Entry) -> VfsResult<bool> {
        let place = dir.child(&entry.name, entry.stat.key);
        let file = self.vfs.open(self.by, &place, OpenAccess::METADATA).await?;
        let kept = match file.extended_attribute(ATTRIBUTE).await {
            Err(VfsError::NoSuchAttribute) => return Ok(false),
            kept => kept?,
        };
        let info = AppleDouble::parse(&kept).and_then(|kept| kept.afp_info());
        let owner = dir.child_dir(&entry.name, entry.stat.key);
        match info {
            Some(info) => self.make(&owner, FINDER, info).await,
            None => Ok(false),
        }
    }

    /// Converts the metadata of the file `of` that the file `beside` contains.
    async fn take_from_beside(&self, dir: &DirRef, beside: &Entry, of: &Entry) -> VfsResult<bool> {
        let place = dir.child(&beside.name, beside.stat.key);
        let file = self.vfs.open(self.by, &place, OpenAccess::READ).await?;
        let Some(kept) = AppleDouble::parse(&file.read_at(0, HEADER_MAX).await?) else {
            // An ordinary file whose name begins with `._`.
            return Ok(false);
        };
        if !self.change {
            return Ok(true);
        }
        let owner = dir.child_dir(&of.name, of.stat.key);
        if let Some(info) = kept.afp_info() {
            self.make(&owner, FINDER, info).await?;
        }
        for (name, value) in &kept.attributes {
            self.make(&owner, &format!(":{}", foreign_names::told(name)), value.clone()).await?;
        }
        if !kept.resource_fork.is_empty()
            && let Some(stream) = self.new_stream(&owner, RESOURCE_FORK).await?
        {
            let mut at = kept.resource_fork.start;
            while at < kept.resource_fork.end {
                let len = PIECE.min(kept.resource_fork.end - at) as u32;
                let piece = file.read_at(at, len).await?;
                if piece.is_empty() {
                    break;
                }
                let to = at - kept.resource_fork.start;
                at += piece.len() as u64;
                stream.write_at(to, piece, true).await?;
            }
        }
        drop(file);
        let gone = Named { dir, name: &beside.name, key: beside.stat.key };
        self.vfs.remove(self.by, gone).await?;
        Ok(true)
    }

    /// Writes `content` to a stream, unless the stream has content already. Returns true if it was
    /// written. Without `change`, nothing is written, and the result tells whether the stream is missing.
    async fn make(&self, owner: &DirRef, name: &str, content: Bytes) -> VfsResult<bool> {
        if !self.change {
            return Ok(self.vfs.lookup(self.by, owner, name).await?.is_none());
        }
        let Some(stream) = self.new_stream(owner, name).await? else { return Ok(false) };
        stream.write_at(0, content, true).await?;
        Ok(true)
    }

    /// Opens a stream for writing, and creates it if it is missing. `None` if the stream has content.
    async fn new_stream(&self, owner: &DirRef, name: &str) -> VfsResult<Option<Arc<dyn VfsFile>>> {
        let place = match self.vfs.lookup(self.by, owner, name).await? {
            Some(found) if found.stat.len > 0 => return Ok(None),
            Some(found) => owner.child(&found.name, found.stat.key),
            None => owner.child(name, self.vfs.create_stream(self.by, owner, name, None).await?),
        };
        self.vfs.open(self.by, &place, OpenAccess::READ_WRITE).await.map(Some)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::VolumeId;

    use super::*;
    use crate::apple_double;
    use crate::conformance::{BY, Bench};
    use crate::memory::MemoryVolume;

    #[tokio::test]
    async fn marks_and_resource_forks_become_streams() {
        let bench = Bench::new(Arc::new(MemoryVolume::new(VolumeId(7)))).await;
        let double = Bytes::from(apple_double::tests::file());
        let [marked, forked, beside, plain] =
            [("marked", ""), ("forked", ""), ("._forked", ""), ("._plain", "text")];
        let mut keys = Vec::new();
        for (name, content) in [marked, forked, beside, plain, ("plain", "")] {
            keys.push(bench.file(&bench.root, name, content).await);
        }
        let open = |name: &str, key| bench.root.child(name, key);
        bench
            .open(&open("._forked", keys[2]))
            .await
            .write_at(0, double.clone(), false)
            .await
            .unwrap();
        let marked = bench.open(&open("marked", keys[0])).await;
        marked.set_extended_attribute(ATTRIBUTE, double).await.unwrap();

        let go = |change| go_through(&*bench.vfs, BY, bench.root.clone(), change, u64::MAX);
        let report = go(false).await.unwrap();
        assert_eq!((report.looked_at, report.found), (5, 2));
        assert_eq!(report.first.unwrap().as_str(), "._forked");
        assert_eq!(go(true).await.unwrap().found, 2);
        let streams = async |name, key| {
            let streams = bench.open(&open(name, key)).await.streams().await.unwrap();
            streams.into_iter().map(|stream| (stream.name, stream.len)).collect::<Vec<_>>()
        };
        let own = (":".to_owned(), 0);
        let info = (FINDER.to_owned(), 60);
        assert_eq!(streams("marked", keys[0]).await, [own.clone(), info.clone()]);
        let attribute = (":org.a\u{f022}b".to_owned(), 5);
        let fork = (RESOURCE_FORK.to_owned(), 4);
        assert_eq!(streams("forked", keys[1]).await, [own, info, fork, attribute]);
        assert_eq!(bench.names(&bench.root).await, ["._plain", "forked", "marked", "plain"]);
        assert_eq!(go(true).await.unwrap().found, 0);
    }
}
