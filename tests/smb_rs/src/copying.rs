//! Copies directory trees from this host to a share and back.

use std::fs;
use std::path::Path;

use crate::{Done, Place};

/// Copies the contents of the local directory `from` into the new directory `to` on the share.
pub async fn put(place: &Place, from: &Path, to: &str) -> Done {
    place.make_directory(to).await?;
    let mut left = vec![(from.to_owned(), to.to_owned())];
    while let Some((here, there)) = left.pop() {
        for entry in fs::read_dir(&here)? {
            let entry = entry?;
            let name =
                entry.file_name().into_string().map_err(|name| format!("no text: {name:?}"))?;
            let path = format!("{there}\\{name}");
            if entry.file_type()?.is_dir() {
                place.make_directory(&path).await?;
                left.push((entry.path(), path));
            } else {
                place.write(&path, &fs::read(entry.path())?).await?;
            }
        }
    }
    Ok(())
}

/// Copies the contents of the directory `from` on the share into the new local directory `to`.
pub async fn get(place: &Place, from: &str, to: &Path) -> Done {
    let mut left = vec![(from.to_owned(), to.to_owned())];
    while let Some((there, here)) = left.pop() {
        fs::create_dir(&here)?;
        for (name, found) in place.list(&there).await? {
let path = format!("{there}\\{name}");
let here = here.join(&name);
            match found.directory {
                true => left.push((path, here)),
                false => fs::write(here, place.read(&path).await?)?,
            }
        }
    }
    Ok(())
}
