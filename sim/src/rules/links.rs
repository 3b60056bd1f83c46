//! Paths through symbolic links ([MS-SMB2] 2.2.2.2.1, `docs/names-and-links.md`). A server that follows links resolves
//! a path as POSIX does, with the share as the only part of the world.

use std::collections::BTreeMap;

use holdfast_cluster::command::{ClusterCommand, Command, ShareSettings};
use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{CtlCode, ReparsePoint, SymbolicLink};
use holdfast_proto::info::directory::{DirectoryClass, decode_listing};
use holdfast_proto::msg::create::QueryOnDiskId;
use holdfast_proto::msg::error::SymlinkError;
use holdfast_proto::msg::query_directory::QueryDirectoryFlags;
use holdfast_proto::msg::{CreateRequest, CreateResponse, Response};
use holdfast_proto::types::{AccessMask, CreateOptions, FileAttributes};
use holdfast_vfs::{LinkTarget, VolumePath};

use super::client::{RuleClient, refusal_of};
use super::{RuleResult, RuleRun, RuleViolation, expect, expect_one_of, requests};

const CASES: usize = 40;
/// The root of the shares in the volume. Its parent has a file `f`, too.
const ROOT: &str = "links/root";
/// Each directory has the file `f`, and the links `l` and `m` of the host.
const DIRECTORIES: [&str; 3] = ["", "d", "d/e"];
/// A link that a client has made, and its target.
const CLIENT_LINK: (&str, &str) = ("c", "d");
const RELATIVE_TARGETS: [&str; 16] = [
    "f", "f", "d", "e", ".", "..", "../f", "../d", "d/e", "l", "m", "../m", "l/f", "l/../f", "c/f",
    "x",
];
const LINKS_MAX: usize = 40;

/// A path from the root of the share.
type SharePath = Vec<String>;

/// Where a path leads.
#[derive(Clone, PartialEq, Eq, Debug)]
enum PathTarget {
    File(SharePath),
    Directory(SharePath),
    /// A link of the host that is not followed, because it ends the path.
    Link(SharePath),
    /// The client has to follow its own link, which this many components follow.
    ClientLink(usize),
    /// The directory exists, but not the last name.
    MissingName(SharePath),
    NotFound,
}

/// What a client does with a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum PathUse {
    Read,
    OpenReparsePoint,
    /// An open that can only delete or rename.
    OpenForDeletion,
    Create,
    /// A rename of another file to this path, without replacing.
    RenameTo,
    /// An open on a share whose server does not follow links.
    ReadWithoutFollowing,
}

#[derive(Debug)]
struct LinkTree {
    links: BTreeMap<SharePath, LinkTarget>,
}

fn split(path: &str) -> SharePath {
    path.split('/').filter(|name| !["", "."].contains(name)).map(str::to_owned).collect()
}

impl LinkTree {
    fn draw(run: &mut RuleRun) -> LinkTree {
        let absolute_targets = [
            LinkTarget::InVolume(format!("/{ROOT}")),
            LinkTarget::InVolume(format!("/{ROOT}/d/f")),
            LinkTarget::InVolume(format!("/{ROOT}/d/l")),
            LinkTarget::InVolume("/links/f".to_owned()),
            LinkTarget::OutsideVolume,
        ];
        let mut links = BTreeMap::new();
        for directory in DIRECTORIES {
            for name in ["l", "m"] {
                let relative = LinkTarget::Relative(run.pick(&RELATIVE_TARGETS).to_owned());
                let target = run.vary(relative, 25, &absolute_targets);
                links.insert(split(&format!("{directory}/{name}")), target);
            }
        }
        LinkTree { links }
    }

    /// Resolves a path. A link of the host at its end is followed only with `follows_last`.
    fn resolve(&self, path: &[String], follows_last: bool) -> PathTarget {
        let mut current = SharePath::new();
        let mut remaining: Vec<String> = path.iter().rev().cloned().collect();
        // How many names at the end of the path are as the client has sent them.
        let mut client_names = path.len();
        let mut links_followed = 0;
        while let Some(name) = remaining.pop() {
            let is_from_client = remaining.len() < client_names;
            client_names = client_names.min(remaining.len());
            if name == ".." {
                match current.pop() {
                    Some(_) => continue,
                    None => return PathTarget::NotFound,
                }
            }
            let child = [&current[..], &[name]].concat();
            let target = match self.links.get(&child) {
                Some(_) if remaining.is_empty() && !follows_last => return PathTarget::Link(child),
                Some(target) => target.clone(),
                None if child != [CLIENT_LINK.0] => {
                    if DIRECTORIES.map(split).contains(&child) {
                        current = child;
                        continue;
                    }
                    return match remaining.is_empty() {
                        true if child.ends_with(&["f".to_owned()]) => PathTarget::File(child),
                        true => PathTarget::MissingName(child),
                        false => PathTarget::NotFound,
                    };
                }
                None if is_from_client => return PathTarget::ClientLink(remaining.len()),
                None => LinkTarget::Relative(CLIENT_LINK.1.to_owned()),
            };
            links_followed += 1;
            let names = match target {
                _ if links_followed > LINKS_MAX => return PathTarget::NotFound,
                LinkTarget::Relative(path) => split(&path),
                LinkTarget::InVolume(path) => {
                    let Some(path) = path[1..].strip_prefix(ROOT) else {
                        return PathTarget::NotFound;
                    };
                    current.clear();
                    split(path)
                }
                LinkTarget::OutsideVolume => return PathTarget::NotFound,
            };
            remaining.extend(names.into_iter().rev());
        }
        PathTarget::Directory(current)
    }

    /// The first link of the host on a path, and the number of names after it.
    fn first_link(&self, path: &[String]) -> Option<(&LinkTarget, usize)> {
        (1..=path.len()).find_map(|end| Some((self.links.get(&path[..end])?, path.len() - end)))
    }
}

/// Clients of the two shares with the same root.
struct LinkClients {
    following: RuleClient,
    plain: RuleClient,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    let tree = LinkTree::draw(run);
    let clients = create_tree(run, &tree).await?;
    for _ in 0..CASES {
        let others = [
            PathUse::OpenReparsePoint,
            PathUse::OpenForDeletion,
            PathUse::Create,
            PathUse::RenameTo,
            PathUse::ReadWithoutFollowing,
        ];
        let path_use = run.vary(PathUse::Read, 60, &others);
        let mut path = split(run.pick(&DIRECTORIES));
        path.push(run.vary("l", 55, &["m", "m", "m", "c"]).to_owned());
        for _ in 0..run.pick(&[0, 0, 1, 1, 2]) {
            path.push(run.pick(&["f", "f", "d", "e", "l", "m", "c", "x"]).to_owned());
        }
        if matches!(path_use, PathUse::Create | PathUse::RenameTo) && run.percent(70) {
            path.push(run.new_name());
        }
        run.begin_case(&(path_use, &path, &tree));
        match path_use {
            PathUse::ReadWithoutFollowing => check_stop(run, &clients.plain, &tree, &path).await?,
            PathUse::Create | PathUse::RenameTo => {
                check_new_name(run, &clients, &tree, &path, path_use).await?
            }
            _ => check_open(&clients, &tree, &path, path_use).await?,
        }
    }
    for directory in DIRECTORIES {
        run.begin_case(&("listing", directory, &tree));
        check_listing(&clients.following, &tree, &split(directory)).await?;
    }
    Ok(())
}

async fn create_tree(run: &mut RuleRun, tree: &LinkTree) -> RuleResult<LinkClients> {
    let client = run.new_client(&RuleRun::share_name(false)).await?;
    let directories = DIRECTORIES.map(|directory| split(&format!("{ROOT}/{directory}")).join("\\"));
    for directory in ["links".to_owned()].iter().chain(&directories) {
        client.open_briefly(requests::create_directory(directory)).await?;
        client
            .open_briefly(requests::create(&format!("{directory}\\f"), requests::READ_WRITE))
            .await?;
    }
    let name = format!("{}\\{}", directories[0], CLIENT_LINK.0);
    let desired_access = AccessMask::FILE_ALL;
    let link =
        client.open(CreateRequest { desired_access, ..requests::create_directory(&name) }).await?;
    let point = ReparsePoint::symbolic_link(&symbolic_link(CLIENT_LINK.1));
    client.perform(requests::fsctl(link.file_id, CtlCode::SET_REPARSE_POINT, &point)).await?;
    client.close(link.file_id).await?;
    for (path, target) in &tree.links {
        let (name, above) = path.split_last().expect("a link has a name");
        let directory =
            split(ROOT).iter().chain(above).fold(VolumePath::root(), |path, name| path.join(name));
        let created =
            run.world.storages[0].control.create_symlink(&directory, name, target.clone());
        expect("the creation of a link on the host", created, Ok(()))?;
    }
    for (name, follow_links) in [("following", true), ("stopping", false)] {
        let settings =
            ShareSettings { path: ROOT.to_owned(), follow_links, ..run.share_settings(name) };
        run.administer(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }))
            .await?;
    }
    Ok(LinkClients {
        following: run.new_client("following").await?,
        plain: run.new_client("stopping").await?,
    })
}

fn symbolic_link(target: &str) -> SymbolicLink {
    let name = target.replace('/', "\\");
    SymbolicLink { substitute_name: name.clone(), print_name: name, relative: true }
}

fn open_request(path: &[String], path_use: PathUse) -> CreateRequest {
    let mut request = requests::open(&path.join("\\"), AccessMask::READ_DATA);
    request.contexts.query_on_disk_id = Some(QueryOnDiskId);
    match path_use {
        PathUse::OpenReparsePoint => {
            request.desired_access = AccessMask::READ_ATTRIBUTES;
            request.create_options = CreateOptions::OPEN_REPARSE_POINT;
        }
        PathUse::OpenForDeletion => request.desired_access = AccessMask::DELETE,
        _ => {}
    }
    request
}

fn expect_not_found(refusal: Option<NtStatus>) -> RuleResult {
    let statuses = [NtStatus::OBJECT_NAME_NOT_FOUND, NtStatus::OBJECT_PATH_NOT_FOUND];
    expect_one_of("the refusal", refusal, &statuses.map(Some))
}

async fn check_open(
    clients: &LinkClients,
    tree: &LinkTree,
    path: &[String],
    path_use: PathUse,
) -> RuleResult {
    let request = open_request(path, path_use);
    let target = tree.resolve(path, path_use == PathUse::Read);
    let real_path = match &target {
        PathTarget::File(path) | PathTarget::Directory(path) | PathTarget::Link(path) => {
            path.clone()
        }
        PathTarget::ClientLink(0) if path_use == PathUse::OpenReparsePoint => split(CLIENT_LINK.0),
        PathTarget::ClientLink(unparsed) => {
            return expect_stop(&clients.following, request, CLIENT_LINK.1, *unparsed).await;
        }
        PathTarget::MissingName(_) | PathTarget::NotFound => {
            return expect_not_found(refusal_of(&clients.following.try_open(request).await?));
        }
    };
    let open = clients.following.open_briefly(request).await?;
    let real =
        clients.plain.open_briefly(open_request(&real_path, PathUse::OpenReparsePoint)).await?;
    let id = |open: &CreateResponse| open.contexts.query_on_disk_id;
    expect("the file that was opened", id(&open), id(&real))?;
    let mut attributes = real.file_attributes;
    // Windows enters a link only if it is a directory.
    if matches!(target, PathTarget::Link(_))
        && matches!(tree.resolve(path, true), PathTarget::Directory(_))
    {
        attributes |= FileAttributes::DIRECTORY;
    }
    expect("the attributes", open.file_attributes, attributes)
}

async fn check_new_name(
    run: &mut RuleRun,
    clients: &LinkClients,
    tree: &LinkTree,
    path: &[String],
    path_use: PathUse,
) -> RuleResult {
    let client = &clients.following;
    let target = tree.resolve(path, false);
    // Links lead to the other missing names, and the client's link has rules of its own.
    let is_new = path.last().is_some_and(|name| name.starts_with('n'));
    if matches!(target, PathTarget::ClientLink(_))
        || matches!(target, PathTarget::MissingName(_)) && !is_new
    {
        return Ok(());
    }
    let name = path.join("\\");
    let refusal = if path_use == PathUse::Create {
        refusal_of(&client.try_briefly(requests::create(&name, requests::READ_WRITE)).await?)
    } else {
        rename_new_file(run, client, &name).await?
    };
    match target {
        PathTarget::MissingName(real_path) => {
            expect("the refusal", refusal, None)?;
            expect(
                "the existence of the real path",
                clients.plain.exists(&real_path.join("\\")).await?,
                true,
            )
        }
        PathTarget::NotFound => expect_not_found(refusal),
        _ => expect("the refusal", refusal, Some(NtStatus::OBJECT_NAME_COLLISION)),
    }
}

/// The refusal of a rename that does not replace.
async fn rename_new_file(
    run: &mut RuleRun,
    client: &RuleClient,
    name: &str,
) -> RuleResult<Option<NtStatus>> {
    let source = client.open(requests::create(&run.new_name(), AccessMask::DELETE)).await?;
    let refusal = client.refusal(requests::rename(source.file_id, name, false)).await?;
    client.close(source.file_id).await?;
    Ok(refusal)
}

/// A server that does not follow links stops at the first one. It does not disclose absolute targets.
async fn check_stop(
    run: &mut RuleRun,
    client: &RuleClient,
    tree: &LinkTree,
    path: &[String],
) -> RuleResult {
    if tree.first_link(path).is_some() {
        let name = format!("{}\\{}", path.join("\\"), run.new_name());
        let refusal = rename_new_file(run, client, &name).await?;
        expect("that a rename through a link is refused", refusal.is_some(), true)?;
    }
    let request = open_request(path, PathUse::Read);
    match tree.first_link(path) {
        Some((LinkTarget::Relative(target), unparsed)) => {
            expect_stop(client, request, target, unparsed).await
        }
        Some(_) => {
            expect("the refusal", client.refusal(request).await?, Some(NtStatus::ACCESS_DENIED))
        }
        None if path[0] == CLIENT_LINK.0 => {
            expect_stop(client, request, CLIENT_LINK.1, path.len() - 1).await
        }
        None => expect_not_found(client.refusal(request).await?),
    }
}

/// Expects the error for a link to `target` that `unparsed` names of one letter follow.
async fn expect_stop(
    client: &RuleClient,
    request: CreateRequest,
    target: &str,
    unparsed: usize,
) -> RuleResult {
    let (status, response) = client.request(request).await?;
    expect("the status", status, NtStatus::STOPPED_ON_SYMLINK)?;
    let Response::Error(error) = response else {
        return Err(RuleViolation(format!("a refusal has the response {response:?}")));
    };
    let unparsed_path_length = 4 * unparsed as u16;
    let expected = SymlinkError { unparsed_path_length, link: symbolic_link(target) };
    expect("the error", SymlinkError::decode(error.error_data()), Ok(expected))
}

/// A listing shows the file to which a link leads, and otherwise the link itself.
async fn check_listing(client: &RuleClient, tree: &LinkTree, directory: &[String]) -> RuleResult {
    let open = client.open(open_request(directory, PathUse::Read)).await?;
    let output = client.output_of(requests::list(open.file_id, QueryDirectoryFlags::NONE)).await?;
    client.close(open.file_id).await?;
    let entries = decode_listing(DirectoryClass::Plain, &output)
        .map_err(|error| RuleViolation(format!("a listing is invalid: {error}")))?;
    for name in ["l", "m"] {
        let expected = match tree.resolve(&[directory, &[name.to_owned()]].concat(), true) {
            PathTarget::File(_) => FileAttributes::NONE,
            PathTarget::Directory(_) => FileAttributes::DIRECTORY | FileAttributes::REPARSE_POINT,
            _ => FileAttributes::REPARSE_POINT,
        };
        let entry = entries.iter().find(|entry| entry.name == name);
        let kinds = FileAttributes::DIRECTORY | FileAttributes::REPARSE_POINT;
        expect("the kind of a link", entry.map(|entry| entry.attributes & kinds), Some(expected))?;
    }
    Ok(())
}
