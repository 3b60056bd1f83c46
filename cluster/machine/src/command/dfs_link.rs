//! Links from a share to other shares ([MS-DFSC]).

use holdfast_proto::types::FoldedName;

const TARGETS_MAX: usize = 8;
const PATH_BYTES_MAX: usize = 255;

/// A path in a share for which clients are referred to other shares.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct DfsLink {
    /// A path from the root of the share, with `/` between its components.
    pub name: String,
    /// Each is `\\server\share`, optionally with a path. Clients try them in order.
    pub targets: Vec<String>,
}

impl DfsLink {
    /// Why a share that has the links `others` cannot have this one.
    pub(super) fn problem(&self, others: &[DfsLink]) -> Option<&'static str> {
        let is_target = |target: &String| {
            target
                .strip_prefix(r"\\")
                .is_some_and(|path| path.contains('\\') && is_path(path, '\\'))
        };
        if !is_path(&self.name, '/') {
            Some("its name is a path in the share of up to 255 bytes, such as archive/2024")
        } else if !(1..=TARGETS_MAX).contains(&self.targets.len())
            || !self.targets.iter().all(is_target)
        {
            Some(r"name 1 to 8 targets of up to 255 bytes, such as \\server\share\directory")
        } else if others.iter().any(|other| self.overlaps(other)) {
            Some("another link has this name, or lies above or beneath it")
        } else {
            None
        }
    }

    fn overlaps(&self, other: &DfsLink) -> bool {
        let mut pairs = self.name.split('/').zip(other.name.split('/'));
        pairs.all(|(own, other)| FoldedName::new(own) == FoldedName::new(other))
    }
}

fn is_path(text: &str, separator: char) -> bool {
    let is_forbidden = |c: char| c.is_control() || r#"\/:*?"<>|"#.contains(c);
    let is_name = |name: &str| !["", ".", ".."].contains(&name) && !name.contains(is_forbidden);
    text.len() <= PATH_BYTES_MAX && text.split(separator).all(is_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_and_nested_links_are_refused() {
        let link =
            |name: &str, target: &str| DfsLink { name: name.into(), targets: vec![target.into()] };
        let others = [link("a/b", r"\\s\t")];
        assert_eq!(link("a/bc", r"\\s\t\u").problem(&others), None);
        for name in ["", "/x", "x/..", r"x\y", "A", "a/B", "a/b/c"] {
            assert!(link(name, r"\\s\t").problem(&others).is_some(), "{name}");
        }
        for target in ["", r"\\s", r"\s\t", r"\\s\t\", "//s/t"] {
            assert!(link("x", target).problem(&others).is_some(), "{target}");
        }
    }
}
