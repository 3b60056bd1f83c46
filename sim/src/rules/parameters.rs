//! The parameters and the name of a CREATE, and what its response says ([MS-SMB2] 2.2.13, 3.3.5.9; [MS-FSA] 2.1.5.1).

use bytes::Bytes;
use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::info::Information;
use holdfast_proto::info::file::{EaEntry, FileFullEaInformation};
use holdfast_proto::msg::close::CloseFlags;
use holdfast_proto::msg::create::{
    AllocationSize, AppleCapabilities, AppleQuery, AppleTopics, ContextTag, DurableHandleRequest,
    ExtAttributes, ImpersonationLevel, QueryMaximalAccess, QueryOnDiskId, UnknownCreateContext,
};
use holdfast_proto::msg::{CloseRequest, CreateRequest, CreateResponse, Response};
use holdfast_proto::types::{
    AccessMask, CreateAction, CreateDisposition, CreateOptions, FileAttributes, ShareAccess,
};

use super::client::{RuleClient, refusal_of};
use super::{ExpectedRefusals, RuleResult, RuleRun, RuleViolation, expect, requests};

const CASES: usize = 60;
/// The attributes that a new or overwritten file keeps.
const KEPT_ATTRIBUTES: FileAttributes = FileAttributes::READONLY
    .union(FileAttributes::HIDDEN)
    .union(FileAttributes::SYSTEM)
    .union(FileAttributes::TEMPORARY);
/// Bits that [MS-FSCC] 2.6 does not define.
const UNDEFINED_ATTRIBUTES: FileAttributes = FileAttributes(0x8000_0048);
/// Bits that [MS-FSA] 2.1.5.1 refuses in DesiredAccess.
const UNDEFINED_ACCESS: AccessMask = AccessMask(0x0CE0_FE00);
const UNDEFINED_OPTIONS: CreateOptions = CreateOptions(0xFF00_0000);
/// Options that are not among ValidDirectoryCreateOptions.
const FILE_OPTIONS: CreateOptions = CreateOptions::SEQUENTIAL_ONLY
    .union(CreateOptions::NO_INTERMEDIATE_BUFFERING)
    .union(CreateOptions::NO_EA_KNOWLEDGE)
    .union(CreateOptions::RANDOM_ACCESS)
    .union(CreateOptions::NON_DIRECTORY_FILE);
const WRITE_ACCESS: AccessMask = AccessMask::WRITE_DATA.union(AccessMask::APPEND_DATA);

/// What may follow the last name of a path, and what that means.
const ENDINGS: [(&str, NameEnding); 12] = [
    ("\\", NameEnding::Backslash),
    ("::$DATA", NameEnding::Data),
    ("::$data", NameEnding::Data),
    ("::$INDEX_ALLOCATION", NameEnding::Index),
    (":$I30:$INDEX_ALLOCATION", NameEnding::Index),
    (":s", NameEnding::Stream),
    (":s:$DATA", NameEnding::Stream),
    (":s:$INDEX_ALLOCATION", NameEnding::Refused(NtStatus::INVALID_PARAMETER)),
    (":s:$OTHER", NameEnding::Refused(NtStatus::OBJECT_NAME_INVALID)),
    (":s/t", NameEnding::Refused(NtStatus::OBJECT_NAME_INVALID)),
    (":", NameEnding::Refused(NtStatus::OBJECT_NAME_INVALID)),
    ("*", NameEnding::Refused(NtStatus::OBJECT_NAME_INVALID)),
];
/// Spellings of the directory of the cases, `{}`, and why they are refused.
const PARENTS: [(&str, Option<NtStatus>); 9] = [
    ("{}::$INDEX_ALLOCATION", None),
    ("{}:$i30:$index_allocation", None),
    ("{}:s", Some(NtStatus::OBJECT_NAME_INVALID)),
    ("\\{}", Some(NtStatus::INVALID_PARAMETER)),
    ("{}\\.", Some(NtStatus::INVALID_PARAMETER)),
    ("{}\\..\\{}", Some(NtStatus::INVALID_PARAMETER)),
    ("{}\\..\\..", Some(NtStatus::OBJECT_PATH_SYNTAX_BAD)),
    ("{}\\", Some(NtStatus::OBJECT_NAME_INVALID)),
    ("{}\\missing", Some(NtStatus::OBJECT_PATH_NOT_FOUND)),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NameEnding {
    Plain,
    Backslash,
    Data,
    Index,
    /// A named stream that does not exist yet.
    Stream,
    Refused(NtStatus),
}

/// What the name refers to before the CREATE.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ExistingObject {
    None,
    File(FileAttributes),
    Directory,
    ShareRoot,
}

#[derive(Debug)]
struct CreateCase {
    existing: ExistingObject,
    /// The plain path of the object.
    path: String,
    ending: NameEnding,
    path_refusal: Option<NtStatus>,
    request: CreateRequest,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    let is_available = run.percent(50);
    let share = RuleRun::share_name(is_available);
    let client = run.new_client(&share).await?;
    let observer = run.new_client(&share).await?;
    let directory = run.new_name();
    observer.open_briefly(requests::create_directory(&directory)).await?;
    for _ in 0..CASES {
        let mut case = CreateCase::draw(run, &directory);
        if is_available && case.request.create_disposition == CreateDisposition::OPEN {
            // Once a case has negotiated AAPL, this would be a Mac's reconnect.
            case.request.contexts.durable_request_v2 = None;
        }
        run.begin_case(&case);
        case.create_existing(&observer).await?;
        let opened = client.try_open(case.request.clone()).await?;
        case.refusals().check("the CREATE", refusal_of(&opened))?;
        if let Ok(open) = &opened {
            case.check_response(open)?;
            case.check_open(&client, open).await?;
        }
        let is_deleted =
            case.has_option(CreateOptions::DELETE_ON_CLOSE) && case.ending != NameEnding::Stream;
        let exists =
            if opened.is_ok() { !is_deleted } else { case.existing != ExistingObject::None };
        if case.path_refusal.is_none() {
            expect("the existence of the name", observer.exists(&case.path).await?, exists)?;
        }
    }
    Ok(())
}

impl CreateCase {
    fn draw(run: &mut RuleRun, directory: &str) -> CreateCase {
        let attributes = [FileAttributes::READONLY, FileAttributes::HIDDEN, FileAttributes::SYSTEM];
        let file = ExistingObject::File(run.vary(FileAttributes::NONE, 50, &attributes));
        let existing = run.pick(&[ExistingObject::None, file, ExistingObject::Directory]);
        let existing = run.vary(existing, 4, &[ExistingObject::ShareRoot]);
        let mut request = draw_request(run);
        draw_contexts(run, &mut request);
        if existing == ExistingObject::ShareRoot {
            let path = String::new();
            return CreateCase {
                existing,
                path,
                ending: NameEnding::Plain,
                path_refusal: None,
                request,
            };
        }
        let (parent, mut path_refusal) = run.vary(("{}", None), 12, &PARENTS);
        let (suffix, ending) = run.vary(("", NameEnding::Plain), 35, &ENDINGS);
        let mut name = run.new_name();
        if existing == ExistingObject::None && ending == NameEnding::Plain && path_refusal.is_none()
        {
            // [MS-FSCC] 2.1.5 allows 255 characters, and the storage 255 bytes.
            let long_names = [
                (255, 'x', None),
                (256, 'x', Some(NtStatus::OBJECT_NAME_INVALID)),
                (255, 'é', Some(NtStatus::NAME_TOO_LONG)),
            ];
            let (length, filler, refusal) = run.vary((name.len(), 'x', None), 15, &long_names);
            name.extend(std::iter::repeat_n(filler, length - name.len()));
            path_refusal = refusal;
        }
        request.name = format!("{}\\{name}{suffix}", parent.replace("{}", directory));
        CreateCase { existing, path: format!("{directory}\\{name}"), ending, path_refusal, request }
    }

    async fn create_existing(&self, client: &RuleClient) -> RuleResult {
        let request = match self.existing {
            ExistingObject::None | ExistingObject::ShareRoot => return Ok(()),
            ExistingObject::Directory => requests::create_directory(&self.path),
            ExistingObject::File(file_attributes) => CreateRequest {
                file_attributes,
                ..requests::create(&self.path, AccessMask::READ_ATTRIBUTES)
            },
        };
        client.open_briefly(request).await.map(drop)
    }

    fn has_option(&self, options: CreateOptions) -> bool {
        self.request.create_options.intersects(options)
    }

    /// DesiredAccess with specific rights. [MS-SMB2] 3.3.5.9: an unbuffered open cannot append.
    fn desired_access(&self) -> AccessMask {
        let desired = self.request.desired_access;
        match self.has_option(CreateOptions::NO_INTERMEDIATE_BUFFERING) {
            true => desired.without(AccessMask::APPEND_DATA).map_generic(),
            false => desired.map_generic(),
        }
    }

    fn wants_directory(&self) -> bool {
        self.has_option(CreateOptions::DIRECTORY_FILE) || self.ending == NameEnding::Index
    }

    /// [MS-FSA] 2.1.5.1, phase 7.
    fn opens_directory(&self) -> bool {
        self.wants_directory()
            || self.is_existing_directory()
                && !self.has_option(CreateOptions::NON_DIRECTORY_FILE)
                && matches!(self.ending, NameEnding::Plain | NameEnding::Backslash)
    }

    fn is_existing_directory(&self) -> bool {
        matches!(self.existing, ExistingObject::Directory | ExistingObject::ShareRoot)
    }

    fn is_new(&self) -> bool {
        self.existing == ExistingObject::None || self.ending == NameEnding::Stream
    }

    fn existing_attributes(&self) -> FileAttributes {
        match self.existing {
            ExistingObject::File(attributes) => attributes,
            _ => FileAttributes::NONE,
        }
    }

    fn refusals(&self) -> ExpectedRefusals<NtStatus> {
        let mut refusals = self.parameter_refusals();
        let disposition = self.request.create_disposition;
        let is_exclusive = disposition == CreateDisposition::CREATE;
        let deletes = self.has_option(CreateOptions::DELETE_ON_CLOSE);
        let names_data = matches!(self.ending, NameEnding::Data | NameEnding::Stream);
        let is_file = matches!(self.existing, ExistingObject::File(_));
        refusals.0.extend(self.path_refusal);
        if let NameEnding::Refused(status) = self.ending {
            refusals.0.push(status);
        }
        refusals.add_if(self.is_new() && !disposition.creates(), NtStatus::OBJECT_NAME_NOT_FOUND);
        refusals.add_if(!self.is_new() && is_exclusive, NtStatus::OBJECT_NAME_COLLISION);
        refusals.add_if(
            self.wants_directory() && (names_data || is_file && !is_exclusive),
            NtStatus::NOT_A_DIRECTORY,
        );
        refusals.add_if(
            self.ending == NameEnding::Backslash && !self.opens_directory(),
            NtStatus::OBJECT_NAME_INVALID,
        );
        if self.is_existing_directory() && !self.is_new() {
            refusals.add_if(!self.opens_directory(), NtStatus::FILE_IS_A_DIRECTORY);
            // [MS-FSA] 2.1.5.1.2.
            refusals.add_if(disposition.overwrites(), NtStatus::OBJECT_NAME_COLLISION);
        }
        // [MS-FSA] 2.1.5.1.2.1.
        let is_read_only = self.existing_attributes().contains(FileAttributes::READONLY);
        let writes = self.desired_access().intersects(WRITE_ACCESS) || disposition.overwrites();
        refusals.add_if(is_read_only && writes, NtStatus::ACCESS_DENIED);
        let is_undeletable = is_read_only
            || self.existing == ExistingObject::ShareRoot
            || self.existing == ExistingObject::None
                && self.request.file_attributes.contains(FileAttributes::READONLY);
        refusals.add_if(deletes && is_undeletable, NtStatus::CANNOT_DELETE);
        let lost_attributes = self.existing_attributes().without(self.request.file_attributes);
        refusals.add_if(
            disposition.overwrites()
                && !self.is_new()
                && lost_attributes.intersects(FileAttributes::HIDDEN | FileAttributes::SYSTEM),
            NtStatus::ACCESS_DENIED,
        );
        refusals
    }

    /// The refusals that do not depend on what exists.
    fn parameter_refusals(&self) -> ExpectedRefusals<NtStatus> {
        let request = &self.request;
        let contexts = &request.contexts;
        let disposition = request.create_disposition;
        let desired = self.desired_access();
        let is_only_for_files =
            disposition.overwrites() || request.file_attributes.contains(FileAttributes::TEMPORARY);
        let is_invalid = self.has_option(UNDEFINED_OPTIONS)
            || disposition.0 > CreateDisposition::OVERWRITE_IF.0
            || request.share_access.0 > 7
            || request.file_attributes.intersects(UNDEFINED_ATTRIBUTES)
            || self.has_option(CreateOptions::DIRECTORY_FILE) && self.has_option(FILE_OPTIONS)
            || self.wants_directory() && is_only_for_files
            || self.has_option(CreateOptions::DELETE_ON_CLOSE)
                && !desired.contains(AccessMask::DELETE)
            || contexts.durable_request.is_some() && contexts.durable_request_v2.is_some()
            || contexts.unknown.iter().any(|context| context.tag.0.len() < 4);
        // The storage cannot encrypt a file.
        let is_denied = desired.is_empty()
            || request.desired_access.intersects(UNDEFINED_ACCESS)
            || request.file_attributes.contains(FileAttributes::ENCRYPTED) && disposition.creates()
            || self.has_option(CreateOptions::NO_EA_KNOWLEDGE) && contexts.ext_attributes.is_some();
        let mut refusals = ExpectedRefusals::new();
        refusals.add_if(is_invalid, NtStatus::INVALID_PARAMETER);
        refusals.add_if(is_denied, NtStatus::ACCESS_DENIED);
        refusals.add_if(request.impersonation_level.0 > 3, NtStatus::BAD_IMPERSONATION_LEVEL);
        refusals.add_if(
            self.has_option(CreateOptions::OPEN_BY_FILE_ID | CreateOptions::RESERVE_OPFILTER),
            NtStatus::NOT_SUPPORTED,
        );
        refusals.add_if(
            desired.contains(AccessMask::ACCESS_SYSTEM_SECURITY),
            NtStatus::PRIVILEGE_NOT_HELD,
        );
        refusals
    }

    /// True if the CREATE gives the file its attributes and its allocation.
    fn initializes_file(&self) -> bool {
        self.existing == ExistingObject::None
            || !self.is_new() && self.request.create_disposition.overwrites()
    }

    fn check_response(&self, open: &CreateResponse) -> RuleResult {
        let request = &self.request;
        let action = match request.create_disposition {
            _ if self.is_new() => CreateAction::Created,
            CreateDisposition::SUPERSEDE => CreateAction::Superseded,
            disposition if disposition.overwrites() => CreateAction::Overwritten,
            _ => CreateAction::Opened,
        };
        expect("the action", open.create_action, action)?;
        let attributes = match self.initializes_file() {
            true => request.file_attributes & KEPT_ATTRIBUTES,
            false => self.existing_attributes(),
        };
        expect("the attributes", open.file_attributes & KEPT_ATTRIBUTES, attributes)?;
        if self.ending != NameEnding::Stream {
            let is_directory = open.file_attributes.contains(FileAttributes::DIRECTORY);
            expect("the attribute DIRECTORY", is_directory, self.opens_directory())?;
        }
        if let Some(requested) = request.contexts.allocation_size
            && self.initializes_file()
            && self.ending != NameEnding::Stream
            && !self.opens_directory()
        {
            let is_allocated = open.allocation_size >= requested.allocation_size;
            expect("the allocation of the requested size", is_allocated, true)?;
        }
        let maximal = open.contexts.max_access.map(|context| context.maximal_access);
        // The attribute READONLY does not count here.
        expect(
            "the right to write in the maximal access",
            maximal.map(|access| access.contains(AccessMask::WRITE_DATA)),
            request.contexts.max_access.map(|_| true),
        )?;
        let topics = open.contexts.apple.as_ref().map(|answer| {
            [answer.capabilities.is_some(), answer.volume.is_some(), answer.model.is_some()]
        });
        let all_topics = [
            AppleTopics::SERVER_CAPABILITIES,
            AppleTopics::VOLUME_CAPABILITIES,
            AppleTopics::MODEL,
        ];
        let query = request.contexts.apple;
        let requested = query.map(|query| all_topics.map(|topic| query.topics.contains(topic)));
        expect("the topics for Apple's clients", topics, requested)?;
        let capabilities = open.contexts.apple.as_ref().and_then(|answer| answer.capabilities);
        match capabilities.zip(query) {
            Some((common, query)) => expect("the common capabilities", common, query.capabilities),
            None => Ok(()),
        }
    }

    /// Compares the response with what QUERY_INFO and CLOSE return.
    async fn check_open(&self, client: &RuleClient, open: &CreateResponse) -> RuleResult {
        let contexts = &self.request.contexts;
        let desired = self.desired_access();
        let times =
            [open.creation_time, open.last_access_time, open.last_write_time, open.change_time];
        let sizes = [open.allocation_size, open.end_of_file];
        if desired.intersects(AccessMask::READ_ATTRIBUTES | AccessMask::MAXIMUM_ALLOWED) {
            let all = client.query_all(open.file_id).await?;
            let granted = match desired.contains(AccessMask::MAXIMUM_ALLOWED) {
                true => all.access.access | desired.without(AccessMask::MAXIMUM_ALLOWED),
                false => desired,
            };
            expect("the granted access", all.access.access, granted)?;
            let basic = all.basic;
            let queried_times = [
                basic.creation_time,
                basic.last_access_time,
                basic.last_write_time,
                basic.change_time,
            ];
            expect("the times", queried_times, times)?;
            expect("the sizes", [all.standard.allocation_size, all.standard.end_of_file], sizes)?;
            expect(
                "the id on disk",
                open.contexts.query_on_disk_id.map(|id| id.disk_file_id),
                contexts.query_on_disk_id.map(|_| all.internal.index_number),
            )?;
            if self.existing != ExistingObject::ShareRoot && self.ending != NameEnding::Stream {
                // [MS-SMB2] 3.3.5.9.1 ignores the list for an existing file.
                let has_list = contexts.ext_attributes.is_some() && self.is_new();
                expect("the presence of extended attributes", all.ea.ea_size > 0, has_list)?;
            }
        }
        // Undefined flags are ignored.
        let close = CloseRequest { flags: CloseFlags(u16::MAX), file_id: open.file_id };
        let Response::Close(closed) = client.perform(close).await? else {
            return Err(RuleViolation("a CLOSE gets another response".to_owned()));
        };
        let final_times = [
            closed.creation_time,
            closed.last_access_time,
            closed.last_write_time,
            closed.change_time,
        ];
        expect(
            "the response to the CLOSE",
            (
                closed.flags,
                closed.file_attributes,
                final_times,
                [closed.allocation_size, closed.end_of_file],
            ),
            (CloseFlags::POSTQUERY_ATTRIB, open.file_attributes, times, sizes),
        )
    }
}

/// A request without its name. Most parameters are valid, so that a single defect decides.
fn draw_request(run: &mut RuleRun) -> CreateRequest {
    let usual_access = run.pick(&[
        AccessMask::READ_ATTRIBUTES,
        AccessMask::READ_ATTRIBUTES | AccessMask::DELETE,
        AccessMask::READ_ATTRIBUTES | AccessMask::APPEND_DATA,
        requests::READ_WRITE,
        AccessMask::GENERIC_READ,
        AccessMask::GENERIC_WRITE | AccessMask::GENERIC_EXECUTE,
        AccessMask::GENERIC_ALL,
        AccessMask::MAXIMUM_ALLOWED,
    ]);
    let odd_access = [
        AccessMask::NONE,
        AccessMask::APPEND_DATA,
        usual_access | AccessMask(0x0400_0000),
        usual_access | AccessMask(0x200),
        usual_access | AccessMask::ACCESS_SYSTEM_SECURITY,
    ];
    let kinds = [CreateOptions::DIRECTORY_FILE, CreateOptions::NON_DIRECTORY_FILE];
    let options = [
        CreateOptions::DELETE_ON_CLOSE,
        CreateOptions::DELETE_ON_CLOSE,
        CreateOptions::DELETE_ON_CLOSE,
        CreateOptions::NON_DIRECTORY_FILE,
        CreateOptions::WRITE_THROUGH,
        CreateOptions::SEQUENTIAL_ONLY,
        CreateOptions::NO_INTERMEDIATE_BUFFERING,
        CreateOptions::SYNCHRONOUS_IO_NONALERT,
        CreateOptions::NO_EA_KNOWLEDGE,
        CreateOptions::RANDOM_ACCESS,
        CreateOptions::OPEN_BY_FILE_ID,
        CreateOptions::OPEN_FOR_BACKUP_INTENT,
        CreateOptions::RESERVE_OPFILTER,
        CreateOptions::OPEN_REPARSE_POINT,
        CreateOptions(0x0100_0000),
    ];
    let attributes = [
        FileAttributes::READONLY,
        FileAttributes::READONLY,
        FileAttributes::HIDDEN,
        FileAttributes::SYSTEM,
        FileAttributes::TEMPORARY,
        FileAttributes::NORMAL,
        FileAttributes::PINNED,
        FileAttributes::ENCRYPTED,
        FileAttributes(0x8),
    ];
    CreateRequest {
        impersonation_level: ImpersonationLevel(run.vary(2, 6, &[0, 3, 4])),
        desired_access: run.vary(usual_access, 8, &odd_access),
        file_attributes: run.vary(FileAttributes::NONE, 35, &attributes),
        share_access: ShareAccess(run.vary(7, 6, &[0, 1, 8, 15])),
        create_disposition: CreateDisposition(run.pick(&[0, 1, 1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 6])),
        create_options: run.vary(CreateOptions::NONE, 40, &kinds)
            | run.vary(CreateOptions::NONE, 40, &options),
        ..CreateRequest::default()
    }
}

fn draw_contexts(run: &mut RuleRun, request: &mut CreateRequest) {
    let contexts = &mut request.contexts;
    contexts.max_access = run.percent(30).then_some(QueryMaximalAccess { timestamp: None });
    contexts.query_on_disk_id = run.percent(30).then_some(QueryOnDiskId);
    contexts.allocation_size = run.percent(20).then_some(AllocationSize { allocation_size: 9_000 });
    contexts.durable_request = run.percent(10).then_some(DurableHandleRequest);
    contexts.durable_request_v2 =
        run.percent(20).then(|| requests::durable(run.new_guid(), false, 0));
    contexts.ext_attributes = run.percent(20).then(|| {
        let entry = EaEntry { flags: 0, name: b"COLOUR".to_vec(), value: b"red".to_vec() };
        ExtAttributes { data: FileFullEaInformation(vec![entry]).to_bytes() }
    });
    contexts.apple = run.percent(15).then(|| AppleQuery {
        topics: AppleTopics(run.random.u64(..8)),
        capabilities: run.pick(&[AppleCapabilities::NONE, AppleCapabilities::OSX_COPYFILE]),
    });
    if run.percent(8) {
        let tag = ContextTag(Bytes::from_static(run.pick(&[&b"abc"[..], b"abcd", b"abcde"])));
        contexts.unknown.push(UnknownCreateContext { tag, data: Bytes::new() });
    }
}
