//! Creation of files and directories.
//!
//! A create that another node may have to repeat is *staged*. The object is completed in a hidden directory of the
//! volume, and carries a marker that identifies the intent. It gets its name by a step that never replaces another
//! object. From the marker, a node that finds the name can determine which intent created the object. Creates that no
//! node has to repeat use [`Vfs::create_exclusive`](super::Vfs).

use core::fmt;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::types::{FileAttributes, FileKey, FileTime};

use super::{FileKind, VfsFile, VolumePath};

/// Identifies the intent that created a file. The marker is stored with the file until the grant is in the log. It is
/// bound to the file's id, so that it is invalid on copies of the file. Clients never see it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IntentMarker(pub u128);

impl fmt::Debug for IntentMarker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "mark:{:032x}", self.0)
    }
}

/// The Unix ids to which a new object belongs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnixOwner {
    pub user: u32,
    /// A set-group-id directory overrides it. `None`: the group of the server's account.
    pub group: Option<u32>,
}

/// Parameters for creating a file or directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateParams {
    /// File or directory; anything else is refused.
    pub kind: FileKind,
    /// Attributes. DIRECTORY and NORMAL follow from `kind` and need not be given.
    pub attributes: FileAttributes,
    /// CreationTime. `None` stands for the current time.
    pub creation: Option<FileTime>,
    /// Space to allocate for a file's data, in bytes.
    pub allocation: u64,
    /// Self-relative security descriptor. `None`: none is stored with the file.
    pub security: Option<Bytes>,
    /// Unix mode, limited by a default ACL of the directory. `None`: the mode from that ACL, or owner-only access
    /// without one. Irrelevant to clients if `security` is given.
    pub mode: Option<u32>,
    /// `None`, or if the server may not give files away: the server's account.
    pub owner: Option<UnixOwner>,
    /// Extended attributes: names and values.
    pub extended_attributes: Vec<(String, Bytes)>,
    /// True if the object must be stable no later than its name, which becomes stable with
    /// [`Vfs::sync_dir`](super::Vfs::sync_dir).
    pub stable: bool,
    /// True if no other node uses the object's directory. This is only a performance hint.
    pub in_own_directory: bool,
    /// The intent of an object that cannot be staged. A crash may leave the object without this marker.
    pub marker: Option<IntentMarker>,
    /// True for a directory that is to get a quota. On btrfs, [`Vfs::create_exclusive`](super::Vfs) creates a subvolume.
    pub for_quota: bool,
}

impl CreateParams {
    /// A file or directory that is created now, without a security descriptor and without allocated space.
    pub fn new(kind: FileKind, attributes: FileAttributes) -> CreateParams {
        CreateParams {
            kind,
            attributes,
            creation: None,
            allocation: 0,
            security: None,
            mode: None,
            owner: None,
            extended_attributes: Vec::new(),
            stable: false,
            in_own_directory: false,
            marker: None,
            for_quota: false,
        }
    }
}

/// An object that was just created.
#[derive(Clone, Debug)]
pub struct CreatedFile {
    /// The object's key.
    pub key: FileKey,
    /// The object, open for reading and writing, if creating it left a descriptor.
    pub opened: Option<Arc<dyn VfsFile>>,
    /// The call has also made the name stable, so the caller need not sync the directory.
    pub is_name_stable: bool,
}

impl CreatedFile {
    /// An object that is not open.
    pub fn closed(key: FileKey) -> CreatedFile {
        CreatedFile { key, opened: None, is_name_stable: false }
    }
}

/// A complete object without a name that clients could see. Dropping this value leaves the object
/// in the staging directory; [`Vfs::discard_staged`](super::Vfs::discard_staged) removes it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use = "a staged object has to be put in place or discarded"]
pub struct StagedObject {
    /// The intent.
    pub marker: IntentMarker,
    /// The object's key, which does not change when it is published.
    pub key: FileKey,
    /// File or directory.
    pub kind: FileKind,
    /// [`CreateParams::mode`], which takes effect when the directory is known.
    pub mode: Option<u32>,
    /// [`CreateParams::owner`], which takes effect together with the mode.
    pub owner: Option<UnixOwner>,
    /// See [`CreateParams::stable`].
    pub stable: bool,
    /// The btrfs subvolume whose staging directory has the object, or the root of the volume.
    pub subvolume: VolumePath,
}

/// An object that carries an intent marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MarkedObject {
    /// The intent that created the object.
    pub marker: IntentMarker,
    /// The object.
    pub key: FileKey,
    /// File or directory.
    pub kind: FileKind,
}
