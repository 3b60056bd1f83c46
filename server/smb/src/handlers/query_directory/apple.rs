//! What Macs get with each entry of a listing: access rights, Finder info, and the size of the
//! resource fork. Without them, the Finder sends several requests for each file.

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_node::request::RequestContext;
use holdfast_node::session::{LocalOpen, security_descriptor};
use holdfast_node::{access, locations};
use holdfast_proto::fsctl::ReparseTag;
use holdfast_proto::info::directory::{AFP_INFO_SIZE, AppleAttributes, FinderInfo};
use holdfast_proto::types::AccessMask;
use holdfast_vfs::Vfs;
use holdfast_vfs::{DirRef, FileRef, OpenAccess, PathSecurity, VfsError, VfsFile, VfsResult};
use tracing::warn;

use super::{ListedEntry, is_dot_entry};
use crate::handlers::create::rights::{self, EffectiveRights};

const FINDER_INFO_STREAM: &str = ":AFP_AfpInfo";
const RESOURCE_FORK_STREAM: &str = ":AFP_Resource";
/// Number of files that one listing examines at a time. Each needs a file descriptor.
const CONCURRENT_FILES: usize = 8;

/// Reads the attributes of the entries that are not hidden.
pub(super) async fn add_attributes(
    ctx: &RequestContext,
    vfs: &dyn Vfs,
    open: &LocalOpen,
    directory: &dyn VfsFile,
    batch: &mut [ListedEntry],
) -> VfsResult<()> {
    let location = locations::file_ref(&open.state.lock().location, open.file)?;
    let is_previous_version = open.root != ctx.tree.root.path;
    let reader = AttributeReader {
        ctx,
        vfs,
        directory: location,
        directory_security: open
            .security(security_descriptor(&ctx.tree.settings, directory).await?),
        share_access: match is_previous_version {
            true => ctx.tree.maximal_access & access::SHARE_READ,
            false => ctx.tree.maximal_access,
        },
    };
    let reads: Vec<_> =
        batch.iter_mut().filter(|it| !it.is_hidden).map(|it| reader.add_to(it)).collect();
    // All reads are awaited, also after a failure: none may outlive the permit.
    let results: Vec<_> = stream::iter(reads).buffer_unordered(CONCURRENT_FILES).collect().await;
    results.into_iter().collect()
}

/// Reads the attributes of the entries of one directory for one user.
struct AttributeReader<'a> {
    ctx: &'a RequestContext,
    vfs: &'a dyn Vfs,
    directory: FileRef,
    directory_security: Option<Bytes>,
    share_access: AccessMask,
}

impl AttributeReader<'_> {
    async fn add_to(&self, listed: &mut ListedEntry) -> VfsResult<()> {
        listed.apple = Some(match self.read(listed).await {
            Ok(attributes) => attributes,
            // The server itself may not open the file, so no client can.
            Err(VfsError::AccessDenied) => AppleAttributes::default(),
            // The file was replaced or removed meanwhile.
            Err(error) if error.is_gone() => self.unknown(),
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => {
                let path = self.directory.path.join(&listed.entry.name);
                warn!(path = path.as_str(), %error, "a file is listed without its attributes for Macs");
                self.unknown()
            }
        });
        Ok(())
    }

    /// The attributes of a file that cannot be examined. A Mac would not even try to open a name that is listed without
    /// rights, and so would not learn what is wrong with it.
    fn unknown(&self) -> AppleAttributes {
        AppleAttributes { maximal_access: self.share_access, ..AppleAttributes::default() }
    }

    async fn read(&self, listed: &ListedEntry) -> VfsResult<AppleAttributes> {
        let entry = &listed.entry;
        if is_dot_entry(&entry.name) {
            return Ok(self.with_access(listed, self.directory_security.clone()));
        }
        if entry.is_unreadable {
            return Ok(self.unknown());
        }
        if entry.stat.kind.is_link_or_special() || entry.stat.reparse_tag != ReparseTag::NONE {
            return Ok(self.with_access(listed, None));
        }
        let tree = &self.ctx.tree;
        let location = listed.link_target.clone().unwrap_or_else(|| FileRef {
            path: self.directory.path.join(&entry.name),
            key: entry.stat.key,
        });
        let file = self.vfs.open(self.ctx.node.issuer(), &location, OpenAccess::METADATA).await?;
        let mut attributes =
            self.with_access(listed, security_descriptor(&tree.settings, &*file).await?);
        // Streams are data of the file.
        if !attributes.maximal_access.contains(AccessMask::READ_DATA) {
            return Ok(attributes);
        }
        for stream in file.streams().await? {
            if stream.name.eq_ignore_ascii_case(RESOURCE_FORK_STREAM) {
                attributes.resource_fork_size = stream.len;
            } else if stream.name.eq_ignore_ascii_case(FINDER_INFO_STREAM) {
                attributes.finder_info = self.finder_info(&location).await?.unwrap_or_default();
            }
        }
        Ok(attributes)
    }

    /// The attributes of a file with this security descriptor and no streams.
    fn with_access(&self, listed: &ListedEntry, descriptor: Option<Bytes>) -> AppleAttributes {
        let security = PathSecurity {
            traversed: Vec::new(),
            parent: self.directory_security.clone(),
            leaf: descriptor,
        };
        // As in a CREATE, a descriptor that cannot be parsed grants nothing.
        let grantable = EffectiveRights::below_root(&security, self.ctx.session.token())
            .map_or(AccessMask::NONE, EffectiveRights::grantable);
        let maximal_access =
            rights::without_readonly(grantable & self.share_access, &listed.entry.stat);
        AppleAttributes { maximal_access, ..AppleAttributes::default() }
    }

    async fn finder_info(&self, file: &FileRef) -> VfsResult<Option<FinderInfo>> {
        let issuer = self.ctx.node.issuer();
        let parent = DirRef { key: file.key, path: file.path.clone(), ancestors: Vec::new() };
        let Some(entry) = self.vfs.lookup(issuer, &parent, FINDER_INFO_STREAM).await? else {
            return Ok(None);
        };
        let location = parent.child(&entry.name, entry.stat.key);
        let stream = self.vfs.open(issuer, &location, OpenAccess::READ).await?;
        Ok(FinderInfo::from_afp_info(&stream.read_at(0, AFP_INFO_SIZE).await?))
    }
}
