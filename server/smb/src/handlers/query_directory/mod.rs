//! QUERY_DIRECTORY ([MS-SMB2] 3.3.5.18): a listing resumes by name, so that another node can
//! continue it.

mod apple;
mod dfs_links;
mod recycle_bins;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::command::{Command, LocatedDirectory, OpenDurability};
use holdfast_node::access;
use holdfast_node::gate::IoKind;
use holdfast_node::limits;
use holdfast_node::opens::file_access::{self, FileGuard};
use holdfast_node::request::{HandlerResponse, HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::{LocalOpen, SearchState};
use holdfast_node::wildcard;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::ReparseTag;
use holdfast_proto::fsctl::dfs_get_referrals::DFS_REPARSE_TAG;
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::info::directory::{AppleAttributes, DirectoryClass, DirectoryEntry, Listing};
use holdfast_proto::msg::query_directory::{
    QueryDirectoryFlags, QueryDirectoryRequest, QueryDirectoryResponse,
};
use holdfast_proto::types::{AccessMask, Privileges};
use holdfast_vfs::Vfs;
use holdfast_vfs::short_names::short_name;
use holdfast_vfs::{
    DirEntry, FileKind, FileRef, FileStat, NameFilter, VfsFile, VfsResult, check_name,
    name_translation,
};
use tokio::time::{Instant, timeout};

use crate::handlers::create::links;
use crate::handlers::name_policy;

/// Number of entries that are read from the storage at once, and the number if the client wants
/// one.
const BATCH_SIZE: usize = 256;
const SINGLE_ENTRY_BATCH_SIZE: usize = 2;
/// Number of entries that are read beyond those that probably fit into the response. Entries that do not fit are read again
/// for the next response, but too few cost another call to the storage.
const READ_AHEAD_MARGIN: usize = 16;
/// Maximum length of a search pattern in characters: no name is longer.
const PATTERN_MAX: usize = 255;
/// A search in a large directory takes long. After this time it releases its open for a moment, so
/// that a waiting task can end the open. A CLOSE that follows a search has to wait for it.
const PERMIT_HOLD_MAX: Duration = Duration::from_secs(1);
/// Number of comparisons after which other tasks may run. A name counts as its length times the
/// length of the pattern, and `COMPARISONS_PER_NAME` more.
const COMPARISONS_PER_YIELD: usize = 16_384;
const COMPARISONS_PER_NAME: usize = 256;

/// Pause before a listing is tried again for which the node lacked memory or file descriptors.
const SHORTAGE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The rights without which a share can hide an entry. Windows also demands the right to read
/// attributes, although whoever may list the directory has it.
const VISIBILITY_ACCESS: AccessMask = AccessMask::FILE_GENERIC_READ;

/// An entry as the share shows it.
struct ListedEntry {
    entry: DirEntry,
    /// The entry is left out, and only advances the position of the listing.
    is_hidden: bool,
    /// The file that the entry describes, if its name is a symbolic link that the server follows.
    link_target: Option<FileRef>,
    apple: Option<AppleAttributes>,
}

impl ListedEntry {
    fn new(entry: DirEntry) -> ListedEntry {
        ListedEntry { entry, is_hidden: false, link_target: None, apple: None }
    }
}

/// Serves a QUERY_DIRECTORY.
pub async fn handle(
    ctx: RequestContext,
    open: Arc<LocalOpen>,
    request: QueryDirectoryRequest,
) -> HandlerResult {
    let class = check(&open, &request)?;
    // Requests on one open are served one after the other: each continues where the last one ended.
    let _turn = open.listing_lock.acquire().await;
    let (mut search, is_first) = search_position(&open, &request)?;
    let resumed_after = search.last_name.clone();
    // A request that fails leaves the position as it was.
    let listing = fill_despite_shortages(&ctx, &open, &mut search, class, &request).await?;
    let pattern = search.pattern.clone();
    let had_position = open.state.lock().search.replace(search).is_some();
    if listing.is_empty() {
        let status = if is_first { NtStatus::NO_SUCH_FILE } else { NtStatus::NO_MORE_FILES };
        return Err(status.into());
    }
    if resumed_after.is_some() || had_position && is_first {
        record_position(&ctx, &open, pattern, resumed_after.unwrap_or_default());
    }
    let response = QueryDirectoryResponse { output: listing.finish() };
    Ok(HandlerResponse::success(response))
}

fn check(open: &LocalOpen, request: &QueryDirectoryRequest) -> Result<DirectoryClass, NtStatus> {
    if !open.directory {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    if !open.access.contains(AccessMask::READ_DATA) {
        return Err(NtStatus::ACCESS_DENIED);
    }
    let class = FileInformationClass(request.file_information_class);
    let class = DirectoryClass::from_class(class).ok_or(NtStatus::INVALID_INFO_CLASS)?;
    if request.output_buffer_length > limits::MAX_IO_SIZE {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    if request.file_name.encode_utf16().count() > PATTERN_MAX {
        return Err(NtStatus::OBJECT_NAME_INVALID);
    }
    if (request.output_buffer_length as usize) < class.fixed_size() {
        return Err(NtStatus::INFO_LENGTH_MISMATCH);
    }
    Ok(class)
}

/// Returns where the listing continues, and whether this is its beginning. The first pattern stays
/// until the client starts anew with another one.
fn search_position(
    open: &LocalOpen,
    request: &QueryDirectoryRequest,
) -> Result<(SearchState, bool), NtStatus> {
    let requested_pattern = match request.file_name.as_str() {
        "" => "*",
        pattern => pattern,
    };
    let stored = open.state.lock().search.clone();
    let reopen = request.flags.contains(QueryDirectoryFlags::REOPEN);
    let restart = reopen || request.flags.contains(QueryDirectoryFlags::RESTART_SCANS);
    match stored {
        Some(search) if !restart => Ok((search, false)),
        Some(search) if !reopen && request.file_name.is_empty() => {
            Ok((SearchState { pattern: search.pattern, ..SearchState::default() }, true))
        }
        _ => Ok((
            SearchState { pattern: requested_pattern.to_owned(), ..SearchState::default() },
            true,
        )),
    }
}

/// Repeats [`fill_listing`] while memory or file descriptors are lacking. Linux would take the error for the end of the directory.
async fn fill_despite_shortages(
    ctx: &RequestContext,
    open: &LocalOpen,
    search: &mut SearchState,
    class: DirectoryClass,
    request: &QueryDirectoryRequest,
) -> Result<Listing, RequestFailure> {
    let start = search.clone();
    loop {
        match fill_listing(ctx, open, search, class, request).await {
            Err(RequestFailure::Status { status: NtStatus::INSUFFICIENT_RESOURCES, .. }) => {}
            result => return result,
        }
        if timeout(SHORTAGE_RETRY_DELAY, ctx.pending.cancelled()).await.is_ok() {
            return Err(NtStatus::CANCELLED.into());
        }
        search.clone_from(&start);
    }
}

/// Fills one response, and moves `search` behind its last entry.
async fn fill_listing(
    ctx: &RequestContext,
    open: &LocalOpen,
    search: &mut SearchState,
    class: DirectoryClass,
    request: &QueryDirectoryRequest,
) -> Result<Listing, RequestFailure> {
    let single = request.flags.contains(QueryDirectoryFlags::RETURN_SINGLE_ENTRY);
    let mut listing = Listing::new(class, request.output_buffer_length as usize);
    let mut directory = file_access::enter(&ctx.node, open, &IoKind::Other).await?;
    let mut entered_at = Instant::now();
    let mut comparisons = 0;
    // Entries that were read ahead are not kept for the next request: there may be very many opens.
    let mut ahead: VecDeque<ListedEntry> = VecDeque::new();
    let batch = match single {
        true => SINGLE_ENTRY_BATCH_SIZE,
        false => (request.output_buffer_length as usize / class.fixed_size()).clamp(1, BATCH_SIZE),
    };
    let filled = loop {
        if comparisons > COMPARISONS_PER_YIELD {
            comparisons = 0;
            tokio::task::yield_now().await;
        }
        let Some(ListedEntry { entry, is_hidden, apple, .. }) = ahead.front() else {
            if ctx.pending.is_cancelled() {
                break Err(NtStatus::CANCELLED.into());
            }
            if entered_at.elapsed() > PERMIT_HOLD_MAX {
                directory.leave().await?;
                directory = file_access::enter(&ctx.node, open, &IoKind::Other).await?;
                entered_at = Instant::now();
            }
            let wanted = listing.estimated_room().map_or(batch, |room| room + READ_AHEAD_MARGIN);
            match next_batch(ctx, open, &directory, search, class, batch.min(wanted)).await {
                Ok(entries) if entries.is_empty() => break Ok(()),
                Ok(entries) => {
                    ahead = entries.into();
                    continue;
                }
                Err(error) => break Err(error),
            }
        };
        comparisons += COMPARISONS_PER_NAME + entry.name.len() * search.pattern.len();
        if *is_hidden || !matches_pattern(&search.pattern, &entry.name) {
            search.last_name = ahead.pop_front().map(|listed| listed.entry.name);
            continue;
        }
        let fits = match apple {
            Some(attributes) => listing.push_apple(&directory_entry(entry, class), attributes),
            None => listing.push(&directory_entry(entry, class)),
        };
        if !fits {
            break if listing.is_empty() { Err(NtStatus::BUFFER_OVERFLOW.into()) } else { Ok(()) };
        }
        search.last_name = ahead.pop_front().map(|listed| listed.entry.name);
        if single {
            break Ok(());
        }
    };
    directory.leave().await?;
    search.end &= ahead.is_empty();
    filled.map(|()| listing)
}

/// The next entries with all that the response needs, about `batch_size`; none at the end.
async fn next_batch(
    ctx: &RequestContext,
    open: &LocalOpen,
    directory: &FileGuard<'_>,
    search: &mut SearchState,
    class: DirectoryClass,
    batch_size: usize,
) -> Result<Vec<ListedEntry>, RequestFailure> {
    let vfs = ctx.tree.volume.with(directory);
    let directory = &**directory;
    let stored = read_ahead(directory, search, batch_size).await?;
    let mut batch = match stored.is_empty() {
        true => Vec::new(),
        false => entries_for_client(ctx, vfs, open, directory, stored).await?,
    };
    report_subdirectories(ctx, open, &batch);
    recycle_bins::hide(ctx, open, directory, search, &mut batch).await?;
    dfs_links::merge(ctx, open, directory, search, &mut batch).await?;
    if class == DirectoryClass::IdBoth && ctx.session.lists_apple_attributes() && !batch.is_empty()
    {
        Box::pin(apple::add_attributes(ctx, vfs, open, directory, &mut batch)).await?;
    }
    Ok(batch)
}

/// Lets the node request the delegations of the directories that a walk of the tree opens next.
fn report_subdirectories(ctx: &RequestContext, open: &LocalOpen, batch: &[ListedEntry]) {
    let is_subdirectory = |listed: &&ListedEntry| {
        listed.entry.stat.kind == FileKind::Directory
            && !listed.is_hidden
            && !listed.entry.is_unreadable
            && listed.link_target.is_none()
            && !is_dot_entry(&listed.entry.name)
    };
    let subdirectories =
        batch.iter().filter(is_subdirectory).map(|it| (it.entry.stat.key, it.entry.name.clone()));
    let subdirectories = Vec::from_iter(subdirectories);
    if !subdirectories.is_empty() {
        let listed =
            LocatedDirectory { dir: open.file, location: open.state.lock().location.clone() };
        ctx.node.cluster.record_listing(&listed, &subdirectories);
    }
}

fn is_dot_entry(name: &str) -> bool {
    matches!(name, "." | "..")
}

/// Applies the share's rules for rights, names and symbolic links to entries of the storage.
async fn entries_for_client(
    ctx: &RequestContext,
    vfs: &dyn Vfs,
    open: &LocalOpen,
    directory: &dyn VfsFile,
    entries: Vec<DirEntry>,
) -> Result<Vec<ListedEntry>, RequestFailure> {
    let unreadable = hidden_flags(ctx, open, directory, &entries).await?;
    let mut shown = Vec::with_capacity(entries.len());
    for (index, entry) in entries.into_iter().enumerate() {
        let is_hidden = unreadable.as_ref().is_some_and(|flags| flags[index])
            || name_policy::is_forbidden(&ctx.tree, &entry.name);
        let is_followed = ctx.tree.settings.follow_links && entry.stat.kind == FileKind::Symlink;
        let mut listed = match is_followed {
            true => follow_link(ctx, vfs, open, entry).await?,
            false => ListedEntry::new(entry),
        };
        let entry = &mut listed.entry;
        entry.stat = name_policy::stat_of_entry(&ctx.tree, &entry.name, entry.stat);
        shown.push(ListedEntry { is_hidden, ..listed });
    }
    Ok(shown)
}

/// Returns for each entry whether the share hides it from the user, who may not read it. None if
/// the share hides nothing. Users who may back up everything see everything.
async fn hidden_flags(
    ctx: &RequestContext,
    open: &LocalOpen,
    directory: &dyn VfsFile,
    entries: &[DirEntry],
) -> Result<Option<Vec<bool>>, RequestFailure> {
    let token = ctx.session.token();
    let hides_unreadable =
        ctx.tree.settings.hide_unreadable || name_policy::is_in_recycle_bin(open);
    if !hides_unreadable || token.has_privilege(Privileges::BACKUP) {
        return Ok(None);
    }
    let names = entries.iter().map(|entry| entry.name.clone()).collect();
    let stored = entry_descriptors(directory, names).await?;
    let is_hidden = |(entry, stored): (&DirEntry, VfsResult<Option<Bytes>>)| {
        let descriptor = stored
            .ok()
            .filter(|_| !entry.is_unreadable)
            .and_then(|stored| access::stored_or_default_descriptor(stored.as_ref()).ok());
        let may_read = descriptor
            .is_some_and(|it| access::granted_access(&it, token).contains(VISIBILITY_ACCESS));
        !is_dot_entry(&entry.name) && !may_read
    };
    Ok(Some(entries.iter().zip(stored).map(is_hidden).collect()))
}

/// The security descriptors of entries. An error that is not the entry's own fails the whole call, because it must not decide
/// whether the entry is shown.
async fn entry_descriptors(
    directory: &dyn VfsFile,
    names: Vec<String>,
) -> VfsResult<Vec<VfsResult<Option<Bytes>>>> {
    let stored = directory.entry_security_descriptors(names).await?;
    match stored.iter().filter_map(|read| read.as_ref().err()).find(|error| error.is_transient()) {
        Some(error) => Err(error.clone()),
        None => Ok(stored),
    }
}

/// Replaces a link by what it leads to. A link that leads out of the share, nowhere, or to something unreadable is listed
/// itself, so that it can be deleted.
///
/// A link to a directory is listed itself too, or a program that deletes a tree would empty the link's target.
async fn follow_link(
    ctx: &RequestContext,
    vfs: &dyn Vfs,
    open: &LocalOpen,
    entry: DirEntry,
) -> VfsResult<ListedEntry> {
    let dir = open.state.lock().location.path.clone();
    match links::target_entry(ctx, vfs, &dir, &entry).await {
        Ok((target, _)) if target.stat.kind == FileKind::Directory => {
            let stat = links::as_directory_link(ctx, entry.stat);
            Ok(ListedEntry::new(DirEntry { stat, ..entry }))
        }
        Ok((target, location)) => {
            Ok(ListedEntry { link_target: Some(location), ..ListedEntry::new(target) })
        }
        Err(error) if error.is_transient() => Err(error),
        Err(_) => Ok(ListedEntry::new(entry)),
    }
}

/// Reads the next entries, about `batch_size`; none at the end. `.` and `..` come first, and both
/// describe this directory.
async fn read_ahead(
    directory: &dyn VfsFile,
    search: &mut SearchState,
    batch_size: usize,
) -> Result<Vec<DirEntry>, RequestFailure> {
    if search.end {
        return Ok(Vec::new());
    }
    if check_name(&search.pattern).is_ok() {
        // A pattern without wildcards means one name. Clients query many files in this way, so it
        // has to be fast in a large directory, too.
        search.end = true;
        return match search.last_name {
            Some(_) => Ok(Vec::new()),
            None => Ok(Vec::from_iter(directory.find(&search.pattern).await?)),
        };
    }
    let dots = match search.last_name.as_deref() {
        None => &[".", ".."][..],
        Some(".") => &[".."][..],
        Some(_) => &[][..],
    };
    if !dots.is_empty() {
        let stat = directory.stat().await?;
        let ea_size = match directory.ea_size().await {
            // The directory's own attributes must not hide its entries.
            Err(error) if !error.is_transient() => 0,
            size => size?,
        };
        let dot = |name: &&str| DirEntry { ea_size, ..DirEntry::new((*name).to_owned(), stat) };
        return Ok(dots.iter().map(dot).collect());
    }
    let after = search.last_name.as_deref().filter(|name| !is_dot_entry(name));
    let batch = directory
        .list_filtered(after, batch_size, &NameFilter::from_pattern(&search.pattern))
        .await?;
    search.end = batch.is_at_end;
    Ok(batch.entries)
}

/// [MS-FSA] 2.1.5.6.3: a pattern can match the long or the short name. The short name only counts
/// for a pattern with a tilde. Its other characters are generated, and a user who deletes `*x*`
/// does not mean them.
fn matches_pattern(pattern: &str, name: &str) -> bool {
    wildcard::matches(pattern, &name_translation::to_client_name(name))
        || (pattern.contains('~')
            && short_name(name).is_some_and(|short| wildcard::matches(pattern, &short)))
}

fn directory_entry(entry: &DirEntry, class: DirectoryClass) -> DirectoryEntry {
    let stat: &FileStat = &entry.stat;
    let tag = stat.reparse_tag;
    let has_short_name = class.has_short_name() && tag != DFS_REPARSE_TAG;
    let short = if has_short_name { short_name(&entry.name) } else { None };
    DirectoryEntry {
        name: name_translation::to_client_name(&entry.name).into_owned(),
        short_name: short.unwrap_or_default(),
        creation_time: stat.times.creation,
        last_access_time: stat.times.access,
        last_write_time: stat.times.write,
        change_time: stat.times.change,
        end_of_file: stat.len,
        allocation_size: stat.allocated,
        attributes: stat.attributes,
        // [MS-FSCC] 2.4.8: for a reparse point this field contains its tag, unless the class has a field for that.
        ea_size: if tag == ReparseTag::NONE || class.has_reparse_tag() {
            entry.ea_size
        } else {
            tag.0
        },
        reparse_tag: tag.0,
        file_id: u128::from(stat.index_number()),
        ..DirectoryEntry::default()
    }
}

/// Records the position of a listing, which moves with a persistent open. This is where a response
/// began, because the response may never arrive. So a client that moves may get its last entries
/// again, but misses none.
///
/// `last_name` is the last name before that response. At the beginning it is empty, which is only
/// recorded if another position may have been.
fn record_position(ctx: &RequestContext, open: &LocalOpen, pattern: String, last_name: String) {
    if !matches!(open.durability, OpenDurability::Persistent { .. }) {
        return;
    }
    let command = Command::RecordSearchPosition { open: open.open_ref, pattern, last_name };
    let cluster = Arc::clone(&ctx.node.cluster);
    tokio::spawn(async move {
        if let Err(error) = cluster.submit(command).await {
            tracing::debug!(%error, "cannot record the position of a directory listing");
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All texts of `alphabet` with one to `length` characters.
    fn texts(alphabet: &str, length: usize) -> Vec<String> {
        let mut all = Vec::new();
        let mut longest = vec![String::new()];
        for _ in 0..length {
            let extended = |text: String| alphabet.chars().map(move |c| format!("{text}{c}"));
            longest = longest.into_iter().flat_map(extended).collect();
            all.extend(longest.iter().cloned());
        }
        all
    }

    #[test]
    fn the_filter_of_a_pattern_accepts_every_name_that_the_pattern_matches() {
        let mut names = texts("aB.", 4);
        names.extend(["Annual report.b", "a:b", "äb"].map(str::to_owned));
        let mut patterns = texts("Ab.*?<>\"", 4);
        patterns.extend(["*~*.B", "?\u{F022}*", "*\u{F029}", "Ä*"].map(str::to_owned));
        for pattern in &patterns {
            let filter = NameFilter::from_pattern(pattern);
            for name in names.iter().filter(|name| !filter.accepts(name)) {
                assert!(!matches_pattern(pattern, name), "{pattern:?} matches {name:?}");
            }
        }
    }
}
