//! Renames, links and deletions that histories do not have: those of streams and of the share's root, invalid names,
//! and what only some clients get ([MS-FSA] 2.1.5.15.3, 2.1.5.15.7, 2.1.5.15.12).

use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::info::file::{
    DispositionFlags, FileDispositionInformationEx, FileRenameInformation, FileStreamInformation,
};
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::msg::create::{AppleCapabilities, AppleQuery, AppleTopics};
use holdfast_proto::types::{AccessMask, CreateOptions, FileAttributes, FileId};

use super::client::RuleClient;
use super::{ExpectedRefusals, RuleResult, RuleRun, expect, requests};

const STREAM_CASES: usize = 8;
const NAME_CASES: usize = 12;
const DELETION_CASES: usize = 6;
const DIRECTORY_CASES: usize = 5;

pub async fn check(run: &mut RuleRun) -> RuleResult {
    let is_available = run.percent(50);
    let share = RuleRun::share_name(is_available);
    let client = run.new_client(&share).await?;
    let other = run.new_client(&share).await?;
    for _ in 0..STREAM_CASES {
        check_stream_rename(run, &client, &other).await?;
    }
    for _ in 0..NAME_CASES {
        check_new_name(run, &client).await?;
    }
    for _ in 0..DELETION_CASES {
        check_deletion(run, &client, &other).await?;
    }
    for _ in 0..DIRECTORY_CASES {
        check_directory_rename(run, &share, &other).await?;
    }
    check_tunneling(run, &client).await
}

/// The stream that has the new name of another one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StreamTarget {
    Missing,
    Itself,
    Empty,
    WithData,
    Open,
}

/// [MS-FSA] 2.1.5.15.12.1.
async fn check_stream_rename(
    run: &mut RuleRun,
    client: &RuleClient,
    other: &RuleClient,
) -> RuleResult {
    use StreamTarget::{Empty, Itself, Missing, Open, WithData};
    let target = run.pick(&[Missing, Itself, Empty, Empty, WithData, Open]);
    let replace = run.percent(70);
    run.begin_case(&(target, replace));
    let file = run.new_name();
    let source = client.open(requests::create(&format!("{file}:s"), AccessMask::FILE_ALL)).await?;
    client.perform(requests::write(source.file_id, 0, 5)).await?;
    let mut kept_open = None;
    if ![Missing, Itself].contains(&target) {
        let file_id =
            other.open(requests::create(&format!("{file}:t"), requests::READ_WRITE)).await?.file_id;
        if target == WithData {
            other.perform(requests::write(file_id, 0, 1)).await?;
        }
        match target {
            Open => kept_open = Some(file_id),
            _ => other.close(file_id).await?,
        }
    }
    let name = if target == Itself { ":S" } else { run.pick(&[":t", ":t:$DATA"]) };
    let refusal = client.refusal(requests::rename(source.file_id, name, replace)).await?;
    let expected = match target {
        Missing | Itself => None,
        _ if !replace => Some(NtStatus::OBJECT_NAME_COLLISION),
        Empty => None,
        WithData | Open => Some(NtStatus::INVALID_PARAMETER),
    };
    expect("the refusal of the rename", refusal, expected)?;
    // The open keeps its data, whatever its name is now.
    client.perform(requests::write(source.file_id, 5, 2)).await?;
    client.close(source.file_id).await?;
    if let Some(file_id) = kept_open {
        other.close(file_id).await?;
    }
    let streams = match target {
        Itself => vec![(":s:$DATA", 7)],
        _ if refusal.is_none() => vec![(":t:$DATA", 7)],
        _ => vec![(":s:$DATA", 7), (":t:$DATA", u64::from(target == WithData))],
    };
    let file_id = other.open(requests::open(&file, AccessMask::READ_ATTRIBUTES)).await?.file_id;
    let query = requests::query_info(file_id, FileInformationClass::STREAM);
    let listed: FileStreamInformation = other.query(query).await?;
    let named = listed.0.iter().filter(|stream| stream.name != "::$DATA");
    expect(
        "the streams",
        named.map(|stream| (stream.name.as_str(), stream.size)).collect(),
        streams,
    )?;
    other.close(file_id).await
}

/// What is given a new name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NameSource {
    File,
    Directory,
    Stream,
    ShareRoot,
}

async fn open_source(
    run: &mut RuleRun,
    client: &RuleClient,
    source: NameSource,
) -> RuleResult<FileId> {
    let name = run.new_name();
    let request = match source {
        NameSource::File => requests::create(&name, AccessMask::NONE),
        NameSource::Directory => requests::create_directory(&name),
        NameSource::Stream => requests::create(&format!("{name}:s"), AccessMask::NONE),
        NameSource::ShareRoot => requests::open("", AccessMask::NONE),
    };
    let desired_access = AccessMask::DELETE | AccessMask::READ_ATTRIBUTES;
    Ok(client.open(CreateRequest { desired_access, ..request }).await?.file_id)
}

/// Forms of a new name, `{}`, and why they are refused ([MS-FSCC] 2.4.37.2, [MS-SMB2] 3.3.5.21.1).
const NEW_NAMES: [(&str, Option<NtStatus>); 7] = [
    ("{}", None),
    ("\\{}", None),
    ("", Some(NtStatus::INVALID_PARAMETER)),
    ("{}:s", Some(NtStatus::OBJECT_NAME_INVALID)),
    ("{}::$INDEX_ALLOCATION", Some(NtStatus::OBJECT_NAME_INVALID)),
    ("{}*", Some(NtStatus::OBJECT_NAME_INVALID)),
    // Holdfast does not exchange the data of a file with a stream.
    (":{}", Some(NtStatus::NOT_SUPPORTED)),
];

async fn check_new_name(run: &mut RuleRun, client: &RuleClient) -> RuleResult {
    use NameSource::{Directory, File, ShareRoot, Stream};
    let source = run.vary(File, 45, &[Directory, Stream, ShareRoot]);
    let is_link = run.percent(40);
    let (form, name_refusal) = if source == File { run.pick(&NEW_NAMES) } else { NEW_NAMES[0] };
    let name = run.new_name();
    let information = FileRenameInformation {
        root_directory: run.vary(0, 10, &[1]),
        ..requests::new_name(&form.replace("{}", &name), run.percent(50))
    };
    run.begin_case(&(source, is_link, &information));
    let mut refusals = ExpectedRefusals::new();
    refusals.0.extend(name_refusal);
    refusals.add_if(information.root_directory != 0, NtStatus::INVALID_PARAMETER);
    refusals.0.extend(match (source, is_link) {
        (Directory | ShareRoot, true) => Some(NtStatus::FILE_IS_A_DIRECTORY),
        (Stream, true) => Some(NtStatus::INVALID_PARAMETER),
        (Stream, false) => Some(NtStatus::SHARING_VIOLATION),
        (ShareRoot, false) => Some(NtStatus::ACCESS_DENIED),
        (File, _) | (Directory, false) => None,
    });
    let file_id = open_source(run, client, source).await?;
    let class = if is_link { FileInformationClass::LINK } else { FileInformationClass::RENAME };
    let refusal = client.refusal(requests::set_info(file_id, class, &information)).await?;
    refusals.check("the new name", refusal)?;
    if is_link && refusal.is_none() {
        let refusal = client.refusal(requests::set_info(file_id, class, &information)).await?;
        let collision = (!information.replace_if_exists).then_some(NtStatus::OBJECT_NAME_COLLISION);
        expect("the refusal of the same link again", refusal, collision)?;
    }
    client.close(file_id).await?;
    expect("the existence of the new name", client.exists(&name).await?, refusal.is_none())
}

/// FileDispositionInformationEx ([MS-FSCC] 2.4.12).
async fn check_deletion(run: &mut RuleRun, client: &RuleClient, other: &RuleClient) -> RuleResult {
    let ignoring = DispositionFlags::IGNORE_READONLY_ATTRIBUTE;
    let flags = run.vary(DispositionFlags::DELETE, 15, &[DispositionFlags::NONE])
        | run.vary(
            DispositionFlags::NONE,
            60,
            &[ignoring, ignoring, DispositionFlags::POSIX_SEMANTICS],
        );
    let file_attributes = run.pick(&[FileAttributes::NONE, FileAttributes::READONLY]);
    run.begin_case(&(flags, file_attributes));
    let name = run.new_name();
    let request = CreateRequest { file_attributes, ..requests::create(&name, AccessMask::DELETE) };
    let file_id = client.open(request).await?.file_id;
    let deletes = flags.contains(DispositionFlags::DELETE);
    let is_protected = !file_attributes.is_empty() && !flags.contains(ignoring);
    let mut refusals = ExpectedRefusals::new();
    refusals.add_if(flags.contains(DispositionFlags::POSIX_SEMANTICS), NtStatus::NOT_SUPPORTED);
    refusals.add_if(deletes && is_protected, NtStatus::CANNOT_DELETE);
    let information = FileDispositionInformationEx { flags };
    let request = requests::set_info(file_id, FileInformationClass::DISPOSITION_EX, &information);
    refusals.check("the deletion", client.refusal(request).await?)?;
    client.close(file_id).await?;
    expect(
        "the existence of the file",
        other.exists(&name).await?,
        !deletes || !refusals.is_empty(),
    )?;

    let root = open_source(run, client, NameSource::ShareRoot).await?;
    let request = requests::delete(root);
    expect(
        "the refusal to delete the root",
        client.refusal(request).await?,
        Some(NtStatus::CANNOT_DELETE),
    )?;
    client.close(root).await
}

/// A directory with open files cannot be renamed, except by an Apple client that has opened all of them.
async fn check_directory_rename(run: &mut RuleRun, share: &str, other: &RuleClient) -> RuleResult {
    let is_apple = run.percent(80);
    let has_foreign_open = run.percent(25);
    let inner_name = run.pick(&["f", "d\\f", "d\\f:s"]);
    run.begin_case(&(is_apple, has_foreign_open, inner_name));
    let client = run.new_client(share).await?;
    let old = run.new_name();
    let new = run.new_name();
    let mut request =
        CreateRequest { desired_access: AccessMask::DELETE, ..requests::create_directory(&old) };
    request.contexts.apple = is_apple.then_some(AppleQuery {
        topics: AppleTopics::SERVER_CAPABILITIES,
        capabilities: AppleCapabilities::NONE,
    });
    client.open_briefly(request).await?;
    client.open_briefly(requests::create_directory(&format!("{old}\\d"))).await?;
    let mut request = requests::create(&format!("{old}\\{inner_name}"), AccessMask::FILE_ALL);
    let deletes = run.percent(40);
    if deletes {
        request.create_options = CreateOptions::DELETE_ON_CLOSE;
    }
    let inner = client.open(request).await?.file_id;
    let mut foreign = None;
    if has_foreign_open {
        foreign =
            Some(other.open(requests::create(&format!("{old}\\g"), requests::READ_WRITE)).await?);
    }
    let directory = client.open(requests::open(&old, AccessMask::DELETE)).await?.file_id;
    let is_moved = is_apple && !has_foreign_open;
    let refusal = client.refusal(requests::rename(directory, &new, false)).await?;
    expect("the refusal of the rename", refusal, (!is_moved).then_some(NtStatus::ACCESS_DENIED))?;
    client.close(directory).await?;
    if let Some(open) = foreign {
        other.close(open.file_id).await?;
    }
    // The open has moved with its directory: it still keeps that in place, and deletes its own name.
    let current = if is_moved { new } else { old };
    let path = format!("{current}\\{inner_name}");
    expect("the name of the open", client.query_all(inner).await?.name.name, format!("\\{path}"))?;
    let directory = other.open(requests::open(&current, AccessMask::DELETE)).await?.file_id;
    let refusal = other.refusal(requests::rename(directory, &run.new_name(), false)).await?;
    expect("the refusal of another client's rename", refusal, Some(NtStatus::ACCESS_DENIED))?;
    other.close(directory).await?;
    client.close(inner).await?;
    expect("the existence of the file", other.exists(&path).await?, !deletes)
}

/// [MS-FSA] 2.1.5.15.12: a file that is renamed to a name which has just been removed also gets its creation time.
async fn check_tunneling(run: &mut RuleRun, client: &RuleClient) -> RuleResult {
    run.begin_case(&"tunneling");
    let name = run.new_name();
    let create_options = CreateOptions::DELETE_ON_CLOSE;
    let first = CreateRequest { create_options, ..requests::create(&name, AccessMask::DELETE) };
    let creation_time = client.open_briefly(first).await?.creation_time;
    let second =
        client.open(requests::create(&run.new_name(), AccessMask::FILE_ALL)).await?.file_id;
    client.perform(requests::rename(second, &name, false)).await?;
    expect(
        "the creation time",
        client.query_all(second).await?.basic.creation_time,
        creation_time,
    )?;
    client.close(second).await
}
