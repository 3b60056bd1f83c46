//! The modules of this package form layers: a module imports only from its own layer and from lower ones.

use std::fs;
use std::path::Path;

/// Paths of modules, from the lowest layer to the highest. A module belongs to the longest path that contains it.
const LAYERS: &[&str] = &[
    // The modules of the state machine, which this package re-exports.
    "change",
    "command",
    "coverage",
    "effect",
    "encoding",
    "log_time",
    "outcome",
    "planted",
    "require",
    "sometimes",
    "state",
    "version",
    // Utilities, ports, and the interface to the server.
    "blocking",
    "durations",
    "gap",
    "observe",
    "pauses",
    "shared_ticks",
    "signal",
    "task",
    "tls",
    "members",
    "peer",
    "peer_address",
    "ports",
    "clock",
    "handle",
    // Local storage.
    "disk",
    "kv",
    "wal",
    "wal::flusher",
    // Replication.
    "delegation::machine",
    "raft::runtime",
    "raft::task_scope",
    "raft::stalls",
    "raft::incarnations",
    "raft::version_barrier",
    "raft::type_config",
    "raft::messages",
    "raft::replication_pacing",
    "raft::command_shares",
    "raft::change_reports",
    "raft::replica",
    "raft::log_health",
    "raft::storage",
    "raft::peers",
    "raft::network",
    "raft::network::acceptor",
    "raft::node_lease::timing",
    "raft::config",
    "raft::leadership_transfer",
    // The proposer holds a fence back until the node lease has expired.
    "raft::node_lease::expiry",
    "raft::submit",
    // What submits commands.
    "raft::node_lease",
    "raft::membership",
    "raft::log_monitor",
    "raft::leader_placement",
    "delegation",
    "raft::member",
    "raft::startup",
    "raft::startup::start",
    "raft::startup::thread",
];

/// The index in [`LAYERS`] of a module, or of an item in it.
fn layer_of(path: &str) -> Option<usize> {
    let path = format!("{path}::");
    let contains = |index: &usize| path.starts_with(&format!("{}::", LAYERS[*index]));
    (0..LAYERS.len()).filter(contains).max_by_key(|index| LAYERS[*index].len())
}

/// Collects the path and the source of each module below `directory`, except for tests.
fn collect_modules(directory: &Path, prefix: &str, modules: &mut Vec<(String, String)>) {
    for entry in fs::read_dir(directory).expect("a readable directory") {
        let path = entry.expect("a readable entry").path();
        let name = path.file_stem().and_then(|name| name.to_str()).expect("a name");
        if name.ends_with("tests") {
            continue;
        }
        if path.is_dir() {
            collect_modules(&path, &format!("{prefix}{name}::"), modules);
            continue;
        }
        let module = match name {
            "mod" => prefix.trim_end_matches(':').to_owned(),
            _ => format!("{prefix}{name}"),
        };
        modules.push((module, fs::read_to_string(&path).expect("a readable source")));
    }
}

/// The paths that a module's code names through `crate::`, or imports through `super::`, from the root of the package.
fn imports(module: &str, source: &str) -> Vec<String> {
    let product = source.split("\nmod tests {").next().unwrap_or_default();
    let lines = product.lines().filter(|line| !line.trim_start().starts_with("//"));
    let parent =
        module.rsplit_once("::").map_or(String::new(), |(parent, _)| format!("{parent}::"));
    let code = lines.collect::<Vec<_>>().join("\n");
    let code = code.replace("\nuse super::", &format!("\nuse crate::{parent}"));
    let is_in_path = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
    let mut paths = Vec::new();
    for text in code.split("crate::").skip(1) {
        let (path, rest) = text.split_at(text.find(|c| !is_in_path(c)).unwrap_or(text.len()));
        match rest.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
            Some((list, _)) => {
                let names = list.split(',').filter_map(|item| item.split_whitespace().next());
                paths.extend(names.map(|name| format!("{path}{name}")));
            }
            None => paths.push(path.to_owned()),
        }
    }
    paths
}

#[test]
fn modules_import_only_lower_layers() {
    let mut modules = Vec::new();
    collect_modules(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), "", &mut modules);
    let mut violations = Vec::new();
    for (module, source) in &modules {
        // These two only declare modules and re-export their items.
        if module == "lib" || module == "raft" {
            continue;
        }
        let Some(own_layer) = layer_of(module) else {
            violations.push(format!("{module} is in no layer"));
            continue;
        };
        for path in imports(module, source) {
            if layer_of(&path).is_none_or(|layer| layer > own_layer) {
                violations.push(format!("{module} imports {path}"));
            }
        }
    }
    assert!(violations.is_empty(), "imports against the layers:\n  {}", violations.join("\n  "));
}

#[test]
fn imports_are_resolved_from_the_root_of_the_package() {
    let source = "\nuse super::{pb, link::PeerLink};\n// crate::comment\nuse crate::wal::Wal;\n";
    let expected = ["raft::network::pb", "raft::network::link::PeerLink", "wal::Wal"];
    assert_eq!(imports("raft::network::links", source), expected);
}
