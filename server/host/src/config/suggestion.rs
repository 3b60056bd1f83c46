//! Suggestions for names that do not exist.

/// The known name that is most similar to `input`, if it is similar enough to be meant.
pub fn closest_match<'a>(input: &str, known: &[&'a str]) -> Option<&'a str> {
    known
        .iter()
        .map(|name| (strsim::levenshtein(input, name), *name))
        .filter(|(distance, name)| *distance <= 1 + name.len() / 4)
        .min()
        .map(|(_, name)| name)
}

/// Explains where something is set that people look for in the configuration file. `name` is the
/// name of a section, with those above it.
pub fn misplaced_setting_hint(name: &str) -> Option<&'static str> {
    Some(match name {
        "share" | "shares" => {
            "shares belong to the cluster, not to this file: `holdfast share add NAME` adds one"
        }
        "user" | "users" => {
            "users belong to the cluster, not to this file: `holdfast user add NAME` adds one"
        }
        "addresses.address" | "addresses.list" | "addresses.floating" => {
            "floating addresses belong to the cluster: `holdfast address add ADDRESS` adds one"
        }
        "peer" | "peers" | "cluster.peers" => "write [[cluster.peer]] for each node",
        "volumes" => "write [[volume]] for each volume",
        "global" | "homes" => {
            "this is a section of Samba's smb.conf; `holdfast config check --help` shows a configuration file"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_near_names_are_suggested() {
        assert_eq!(closest_match("foldr", &["id", "folder", "name"]), Some("folder"));
        assert_eq!(
            closest_match("node_lease", &["node_lease_ms", "heartbeat_ms"]),
            Some("node_lease_ms")
        );
        assert_eq!(closest_match("colour", &["id", "folder", "name"]), None);
    }
}
