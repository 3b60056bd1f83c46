//! What may import what: the order of the product's crates, and no circles among the files of its outer half.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::{PRODUCT_CRATES, all_sources, code, report, root};

/// The crates around the server. Their files have no fixed layers, but must have some order.
const WITHOUT_CIRCLES: &[&str] = &[
    "server/src/",
    "server/cli/src/",
    "server/maintenance/src/",
    "server/setup/src/",
    "server/terminal/src/",
];

/// Lines that the program's own crate may have. It only lists the commands and assembles a node.
const PROGRAM_LINES_MAX: usize = 5_000;

/// For each module of a crate, such as `backup::sender`, the modules that it imports or contains.
type ImportGraph = BTreeMap<String, BTreeSet<String>>;

fn parent_of(module: &str) -> &str {
    module.rsplit_once("::").map_or("", |(parent, _)| parent)
}

/// The paths after `prefix` in a text, with those in `prefix{a, b}` one by one.
fn paths_after<'t>(text: &'t str, prefix: &'t str) -> impl Iterator<Item = String> + 't {
    text.split(prefix).skip(1).flat_map(|rest| {
        let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
        let (path, rest) = rest.split_at(end.unwrap_or(rest.len()));
        let list = rest
            .strip_prefix('{')
            .and_then(|rest| rest.split_once('}'))
            .filter(|_| path.is_empty() || path.ends_with("::"));
        let items = list.map_or("", |(items, _)| items.trim().trim_end_matches(','));
        items.split(',').map(move |item| format!("{path}{}", item.trim()))
    })
}

/// `sources` has the text of each module. The root of the crate is the empty path.
fn import_graph(sources: &BTreeMap<String, String>) -> ImportGraph {
    let module_of = |path: String| {
        let mut module = path.trim_start_matches("::");
        while !module.is_empty() && !sources.contains_key(module) {
            module = parent_of(module);
        }
        module.to_owned()
    };
    let imports_of = |(module, text): (&String, &String)| {
        let product = text.split("mod tests {").next().unwrap_or_default();
        let product: String = code(product).map(|(_, line)| format!("{line}\n")).collect();
        let siblings =
            paths_after(&product, "super::").map(|path| format!("{}::{path}", parent_of(module)));
        let children = sources.keys().filter(|other| parent_of(other) == module).cloned();
        let imported =
            paths_after(&product, "crate::").chain(siblings).map(module_of).chain(children);
        (module.clone(), imported.filter(|other| other != module).collect())
    };
    sources.iter().map(imports_of).collect()
}

/// The modules that import themselves by way of others.
fn modules_in_circles(graph: &ImportGraph) -> Vec<&String> {
    let is_in_circle = |start: &&String| {
        let mut reached = BTreeSet::new();
        let mut pending = vec![*start];
        while let Some(module) = pending.pop() {
            pending.extend(graph[module].iter().filter(|import| reached.insert(*import)));
        }
        reached.contains(*start)
    };
    graph.keys().filter(is_in_circle).collect()
}

#[test]
fn a_circle_through_a_parent_is_found() {
    let circles = |child: &str| {
        let files =
            [("", ""), ("a", "use crate::{b, c::D};"), ("b", ""), ("b::child", child), ("c", "")];
        let graph =
            import_graph(&files.map(|(name, text)| (name.to_owned(), text.to_owned())).into());
        modules_in_circles(&graph).into_iter().cloned().collect::<Vec<_>>()
    };
    assert_eq!(circles("use crate::c::D;"), [""; 0]);
    assert_eq!(circles("use super::Shared;"), ["b", "b::child"]);
    assert_eq!(circles("fn f() { crate::a::g() }"), ["a", "b", "b::child"]);
}

#[test]
fn files_around_the_server_import_in_no_circle() {
    let sources = all_sources();
    let mut broken = Vec::new();
    for directory in WITHOUT_CIRCLES {
        let modules = sources.iter().filter_map(|(name, text)| {
            let file = name.strip_prefix(directory)?.strip_suffix(".rs")?;
            let module = if file == "lib" { "" } else { file.trim_end_matches("/mod") };
            let is_test = module.contains("tests") || module == "reference";
            (!is_test).then(|| (module.replace('/', "::"), text.clone()))
        });
        let graph = import_graph(&modules.collect());
        broken.extend(
            modules_in_circles(&graph).iter().map(|module| format!("{directory}: {module}")),
        );
    }
    report("modules in a circle of imports", &broken);
}

#[test]
fn the_program_only_assembles() {
    let own = all_sources().into_iter().filter(|(name, _)| name.starts_with("server/src/"));
    let lines: usize = own.map(|(_, text)| text.lines().count()).sum();
    assert!(
        lines <= PROGRAM_LINES_MAX,
        "server/src has {lines} lines: see ARCHITECTURE.md for another place"
    );
}

#[test]
fn the_product_depends_only_on_its_lower_crates() -> anyhow::Result<()> {
    let read = |directory: &str| -> anyhow::Result<toml::Table> {
        Ok(fs::read_to_string(root().join(directory).join("Cargo.toml"))?.parse()?)
    };
    let workspace = read("")?;
    let rank =
        |package: &str| PRODUCT_CRATES.iter().position(|name| *name == package.replace('-', "_"));
    let is_of_simulator = |package: &str| {
        let path = workspace["workspace"]["dependencies"]
            .get(package)
            .and_then(|entry| entry.get("path")?.as_str());
        path.is_some_and(|path| path.starts_with("sim"))
    };
    let mut broken = Vec::new();
    for member in workspace["workspace"]["default-members"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(toml::Value::as_str)
    {
        let manifest = read(member)?;
        let own_rank = manifest["package"]["name"].as_str().and_then(rank);
        if own_rank.is_none() && !member.starts_with("proto") {
            broken.push(format!("{member} is not in PRODUCT_CRATES"));
        }
        let packages = |section: &str| {
            manifest
                .get(section)
                .and_then(toml::Value::as_table)
                .into_iter()
                .flat_map(toml::Table::keys)
        };
        let higher = packages("dependencies").filter(|package| {
            rank(package).is_some_and(|rank| own_rank.is_none_or(|own| rank < own))
        });
        let simulated = packages("dependencies")
            .chain(packages("dev-dependencies"))
            .filter(|package| is_of_simulator(package));
        broken.extend(
            higher.chain(simulated).map(|package| format!("{member} depends on {package}")),
        );
    }
    report("the order of the crates", &broken);
    Ok(())
}
