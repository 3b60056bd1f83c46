//! Copies directory trees from this host to a share and back.

use std::fs;
use std::path::Path;

use crate::{ShareClient, TestResult};

/// Copies the contents of the local directory `from` into the new directory `to` on the share.
pub async fn put(client: &ShareClient, from: &Path, to: &str) -> TestResult {
    client.make_directory(to).await?;
    let mut pending = vec![(from.to_owned(), to.to_owned())];
    while let Some((local, remote)) = pending.pop() {
        for entry in fs::read_dir(&local)? {
            let entry = entry?;
            let name =
                entry.file_name().into_string().map_err(|name| format!("no text: {name:?}"))?;
            let path = format!("{remote}\\{name}");
            if entry.file_type()?.is_dir() {
                client.make_directory(&path).await?;
                pending.push((entry.path(), path));
            } else {
                client.write(&path, &fs::read(entry.path())?).await?;
            }
        }
    }
    Ok(())
}

/// Copies the contents of the directory `from` on the share into the new local directory `to`.
pub async fn get(client: &ShareClient, from: &str, to: &Path) -> TestResult {
    let mut pending = vec![(from.to_owned(), to.to_owned())];
    while let Some((remote, local)) = pending.pop() {
        fs::create_dir(&local)?;
        for (name, info) in client.list(&remote).await? {
            let path = format!("{remote}\\{name}");
            let local = local.join(&name);
            match info.directory {
                true => pending.push((path, local)),
                false => fs::write(local, client.read(&path).await?)?,
            }
        }
    }
    Ok(())
}
