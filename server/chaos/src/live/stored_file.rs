//! A file as the server has it. A client's cache hides lost data, and a client that opens the file
//! again hides a lost handle.

use std::fs::File;
use std::io;
use std::path::Path;

use hyper::StatusCode;
use rustix::fs::{Mode, OFlags, ResolveFlags};
use serde_json::{Value, json};

use super::response::HttpError;
use crate::fault_injector::FaultInjector;
use crate::tree_snapshot::FileDigest;

/// `path` is relative to `root`, the directory of the share.
pub async fn describe(
    cluster: &FaultInjector,
    root: &Path,
    path: &str,
) -> Result<Value, HttpError> {
    let unreadable = |error: io::Error| {
        HttpError::new(StatusCode::NOT_FOUND, format!("{path:?} cannot be read: {error}"))
    };
    let file = open_beneath(root, path).map_err(unreadable)?;
    let digest = tokio::task::spawn_blocking(move || FileDigest::compute(file)).await;
    let digest = digest.map_err(io::Error::other).flatten().map_err(unreadable)?;
    let name = format!("{}/{path}", cluster.login.share);
    let opens = cluster.admin().await.files(&name, "").await;
    let opens = opens.map_err(|error| HttpError::new(StatusCode::SERVICE_UNAVAILABLE, error))?;
    let opens = opens.iter().map(|open| {
        json!({ "id": open.id, "node": (open.node != 0).then_some(open.node), "locks": open.locks })
    });
    Ok(json!({
        "size": digest.size,
        "sha256": digest.hash.iter().map(|byte| format!("{byte:02x}")).collect::<String>(),
        "opens": opens.collect::<Vec<_>>(),
    }))
}

/// Opens a regular file. Neither `..` nor a symbolic link leads out of `root`.
fn open_beneath(root: &Path, path: &str) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let opened =
        rustix::fs::openat2(File::open(root)?, path, flags, Mode::empty(), ResolveFlags::BENEATH);
    let file = File::from(opened?);
    if file.metadata()?.is_file() {
        Ok(file)
    } else {
        Err(io::Error::other("it is no regular file"))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use tempfile::TempDir;

    use super::*;

    #[test]
    fn no_path_leads_out_of_the_share() {
        let scratch = TempDir::new().unwrap();
        let root = scratch.path().join("share");
        let secret = scratch.path().join("secret");
        fs::create_dir(&root).unwrap();
        fs::write(&secret, "").unwrap();
        fs::write(root.join("file"), "").unwrap();
        symlink(&secret, root.join("link")).unwrap();
        assert!(open_beneath(&root, "file").is_ok());
        for path in ["../secret", secret.to_str().unwrap(), "link", ".", ""] {
            assert!(open_beneath(&root, path).is_err(), "{path}");
        }
    }
}
