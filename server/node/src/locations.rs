//! Translates between file locations in the replicated state and paths in the storage. Both begin
//! at the root of the volume.

use holdfast_cluster::command::FileLocation;
use holdfast_proto::types::FileKey;
use holdfast_vfs::{DirRef, VfsError, VolumePath};

/// The directory that contains the file.
pub fn parent_dir(location: &FileLocation) -> Result<DirRef, VfsError> {
    let path = VolumePath::parse(&location.path)?;
    let parent_path =
        path.split_last().map_or_else(VolumePath::root, |(parent_path, _)| parent_path);
    Ok(DirRef { key: location.parent, path: parent_path, ancestors: location.ancestors.to_vec() })
}

/// The path and key with which the storage opens the file.
pub fn file_ref(location: &FileLocation, key: FileKey) -> Result<holdfast_vfs::FileRef, VfsError> {
    Ok(holdfast_vfs::FileRef { path: VolumePath::parse(&location.path)?, key })
}

/// The location of `name` in `dir`, in exactly this spelling.
pub fn child(dir: &DirRef, name: &str) -> FileLocation {
    FileLocation {
        parent: dir.key,
        ancestors: dir.ancestors.as_slice().into(),
        path: dir.path.join(name).as_str().to_owned(),
    }
}

/// The location of a share's own directory.
pub fn of_share_root(root: &DirRef) -> FileLocation {
    let (parent, ancestors) = match root.ancestors.split_last() {
        Some((parent, parent_path)) => (*parent, parent_path.into()),
        None => (root.key, [].into()),
    };
    FileLocation { parent, ancestors, path: root.path.as_str().to_owned() }
}
