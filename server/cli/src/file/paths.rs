//! Finds the open files that an administrator means by a path, in whichever form it is written.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use holdfast_admin::AdminClient;
use holdfast_admin::pb;
use holdfast_proto::types::{FoldedName, VolumeId};
use holdfast_terminal::node_selector::NodeSelector;

/// Converts a path to the form of `holdfast file list`: the share, then the path in it, with `/`
/// between names. A path on this host can lead to several shares, or to none.
///
/// Accepted are `share/path`, `share\path`, `\\host\share\path`, `smb://host/share/path`, and
/// paths on this host if they lie in one of `volumes`.
pub fn to_share_paths(
    text: &str,
    shares: &[pb::Share],
    volumes: &BTreeMap<VolumeId, PathBuf>,
) -> Vec<String> {
    let found =
        volumes.iter().find_map(|(id, root)| Some((id, Path::new(text).strip_prefix(root).ok()?)));
    if let Some((volume, relative_path)) = found {
        let shares = shares.iter().filter(|share| share.volume == volume.0);
        return shares.filter_map(|share| path_through_share(share, relative_path)).collect();
    }
    let path = text.replace('\\', "/");
    let path = path.strip_prefix("smb:").unwrap_or(&path);
    let is_share = |name: &str| {
        let name = FoldedName::new(name);
        shares.iter().any(|share| FoldedName::new(&share.name) == name)
    };
    let after_host = |path: &str| path.split_once('/').map_or("", |(_, rest)| rest).to_owned();
    if let Some(path) = path.strip_prefix("//") {
        // The host does not matter, because every node serves every share.
        return vec![after_host(path).trim_matches('/').to_owned()];
    }
    let path = path.trim_matches('/');
    // A shell turns "\\host\share" into \host\share.
    let lost_backslash = text.starts_with('\\') && !is_share(share_component(path));
    match after_host(path) {
        rest if lost_backslash && is_share(share_component(&rest)) => vec![rest],
        _ => vec![path.to_owned()],
    }
}

/// The share of a path in the form of `holdfast file list`.
pub fn share_component(path: &str) -> &str {
    path.split('/').next().unwrap_or_default()
}

/// The path by which a share leads to a directory or file of its volume. None if it does not.
fn path_through_share(share: &pb::Share, relative_path: &Path) -> Option<String> {
    let root = Path::new(&share.path);
    match relative_path.strip_prefix(root) {
        Ok(rest) if rest.as_os_str().is_empty() => Some(share.name.clone()),
        Ok(rest) => Some(format!("{}/{}", share.name, rest.display())),
        Err(_) => root.starts_with(relative_path).then(|| share.name.clone()),
    }
}

/// Converts a path in any accepted form to `share/path`, once for each share that contains it.
pub async fn resolve_paths(
    client: &mut AdminClient,
    path: &str,
    node: &NodeSelector,
) -> anyhow::Result<Vec<String>> {
    if path.is_empty() {
        return Ok(vec![String::new()]);
    }
    Ok(to_share_paths(path, &client.shares().await?, &node.volumes()?))
}

/// Says that the result of [`resolve_paths`] leads into no share. None if it does, or stands for all shares.
pub async fn explain_missing_share(
    client: &mut AdminClient,
    paths: &[String],
) -> anyhow::Result<Option<String>> {
    let shares = client.shares().await?;
    let exists =
        |name| shares.iter().any(|share| FoldedName::new(&share.name) == FoldedName::new(name));
    let reason = match paths.first().map(|path| share_component(path)) {
        None => "no share leads there".to_owned(),
        Some(share) if !share.is_empty() && !exists(share) => {
            format!("there is no share \"{share}\"")
        }
        Some(_) => return Ok(None),
    };
    Ok(Some(format!("{reason}; `holdfast share list` lists them")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_understood_in_every_form() {
        let share = |name: &str, path: &str| pb::Share {
            name: name.to_owned(),
            volume: 1,
            path: path.to_owned(),
            ..pb::Share::default()
        };
        let shares = [share("all", ""), share("plans", "office/plans")];
        let volumes = BTreeMap::from([(VolumeId(1), PathBuf::from("/srv/holdfast"))]);
        let found = |text: &str| to_share_paths(text, &shares, &volumes);
        for same in [
            "plans/a/b",
            "/plans/a/b/",
            r"plans\a\b",
            r"\\files.example.org\plans\a\b",
            r"\files\plans\a\b",
            "smb://files/plans/a/b",
            "//files/plans/a/b",
        ] {
            assert_eq!(found(same), ["plans/a/b"], "{same}");
        }
        assert_eq!(found(r"\\files"), [""]);
        assert_eq!(found("/srv/holdfast/office/plans/a"), ["all/office/plans/a", "plans/a"]);
        assert_eq!(found("/srv/holdfast/office"), ["all/office", "plans"]);
        assert_eq!(found("/srv/holdfast"), ["all", "plans"]);
        assert_eq!(to_share_paths("/srv/holdfast/x", &shares[1..], &volumes), [""; 0]);
    }
}
