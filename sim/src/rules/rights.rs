//! What access control lists, the rights to a share and privileges allow together ([MS-FSA] 2.1.5.1, 2.1.5.1.1,
//! 2.1.5.1.2.1; `docs/access.md`).

use holdfast_cluster::command::{ClusterCommand, Command, ShareEntry, ShareSettings, UserSettings};
use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::info::file::FileAccessInformation;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::msg::create::{QueryMaximalAccess, SecurityDescriptorBuffer};
use holdfast_proto::types::security_descriptor::{Ace, Acl, AclField};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, FileAttributes, Privileges, SecurityDescriptor,
    Sid,
};

use super::client::{LogonRequest, RuleClient, refusal_of};
use super::{ExpectedRefusals, RuleResult, RuleRun, expect, requests, user_settings};

/// Logons, each with other privileges and rights to the share.
const LOGONS: usize = 5;
const CASES_PER_LOGON: usize = 7;
const SHARE: &str = "rights";
const OWNER: &str = "owner";
const VISITOR: &str = "visitor";
const GROUP: &str = "visitors";

const READ: AccessMask = AccessMask::FILE_GENERIC_READ.union(AccessMask::FILE_GENERIC_EXECUTE);
const CHANGE: AccessMask = READ.union(AccessMask::FILE_GENERIC_WRITE).union(AccessMask::DELETE);
/// RestoreAccess of [MS-FSA] 2.1.5.1, phase 4.
const RESTORE: AccessMask = AccessMask::FILE_GENERIC_WRITE
    .union(AccessMask::WRITE_DAC)
    .union(AccessMask::WRITE_OWNER)
    .union(AccessMask::DELETE);
/// The rights that entries grant and deny singly.
const SINGLE_RIGHTS: [AccessMask; 9] = [
    AccessMask::READ_DATA,
    AccessMask::WRITE_DATA,
    AccessMask::APPEND_DATA,
    AccessMask::WRITE_EA,
    AccessMask::DELETE_CHILD,
    AccessMask::READ_ATTRIBUTES,
    AccessMask::WRITE_ATTRIBUTES,
    AccessMask::DELETE,
    AccessMask::WRITE_DAC,
];

fn visitor_sid() -> Sid {
    Sid::new(5, &[21, 7, 7, 7, 1_001])
}

fn group_sid() -> Sid {
    Sid::new(5, &[21, 7, 7, 7, 1_002])
}

/// What the visitor may do on the share.
#[derive(Clone, Copy, Debug)]
struct VisitorRights {
    share: AccessMask,
    privileges: Privileges,
}

/// What the visitor tries with a file in a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum AccessAttempt {
    Open(CreateDisposition),
    CreateFile,
    CreateDirectory,
    CreateStream,
    /// Moves a file of another directory there, over the existing file or beside it.
    MoveInto {
        replace: bool,
    },
}

#[derive(Debug)]
struct RightsCase {
    visitor: VisitorRights,
    /// What the lists of the directory and of the file allow the visitor.
    directory: AccessMask,
    file: AccessMask,
    is_read_only: bool,
    attempt: AccessAttempt,
    desired: AccessMask,
    has_backup_intent: bool,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    create_accounts(run).await?;
    let logon = run.logon_request(&RuleRun::share_name(false));
    let owner = run.log_on(LogonRequest { user: OWNER.to_owned(), ..logon }).await?;
    for _ in 0..LOGONS {
        let rights = grant_random_rights(run).await?;
        let logon = LogonRequest { user: VISITOR.to_owned(), ..run.logon_request(SHARE) };
        let visitor = run.log_on(logon).await?;
        expect("the access to the share", visitor.session.share.maximal_access, rights.share)?;
        for _ in 0..CASES_PER_LOGON {
            let case = RightsCase::draw(run, rights);
            run.begin_case(&case);
            let directory = case.create_objects(run, &owner).await?;
            case.check(&visitor, &directory).await?;
        }
    }
    Ok(())
}

async fn create_accounts(run: &mut RuleRun) -> RuleResult {
    let owner = UserSettings {
        sid: Some(Sid::new(5, &[21, 7, 7, 7, 1_000])),
        groups: vec![Sid::administrators()],
        ..user_settings(OWNER)
    };
    let visitor = UserSettings { sid: Some(visitor_sid()), ..user_settings(VISITOR) };
    for settings in [owner, visitor] {
        run.administer(Command::Cluster(ClusterCommand::PutUser { settings, replace: false }))
            .await?;
    }
    run.administer(Command::Cluster(ClusterCommand::ImportGroup {
        name: GROUP.to_owned(),
        sid: group_sid(),
    }))
    .await?;
    let added = vec![VISITOR.to_owned()];
    run.administer(Command::Cluster(ClusterCommand::ChangeMembers {
        group: GROUP.to_owned(),
        added,
        removed: Vec::new(),
    }))
    .await
}

async fn grant_random_rights(run: &mut RuleRun) -> RuleResult<VisitorRights> {
    let allowed = run.vary(AccessMask::FILE_ALL, 30, &[READ, CHANGE]);
    let read_only = run.percent(10);
    let sid = run.pick(&[visitor_sid(), group_sid(), Sid::everyone()]);
    let settings = ShareSettings { read_only, ..run.share_settings(SHARE) };
    let entries = vec![ShareEntry { sid, access: allowed, denied: false }];
    run.administer(Command::Cluster(ClusterCommand::ImportShare {
        settings,
        entries,
        audit: 0,
        replace: true,
    }))
    .await?;
    let all = [Privileges::BACKUP, Privileges::RESTORE, Privileges::SECURITY];
    let privileges = run.vary(Privileges::NONE, 50, &all) | run.vary(Privileges::NONE, 20, &all);
    let revoked = Privileges::BACKUP | Privileges::RESTORE | Privileges::SECURITY;
    run.administer(Command::Cluster(ClusterCommand::ChangePrivileges {
        sid: group_sid(),
        granted: privileges,
        revoked,
    }))
    .await?;
    Ok(VisitorRights { share: if read_only { allowed & READ } else { allowed }, privileges })
}

/// Each of the single rights with this probability.
fn draw_rights(run: &mut RuleRun, percent: u8) -> AccessMask {
    let drawn = SINGLE_RIGHTS.into_iter().filter(|_| run.percent(percent));
    drawn.fold(AccessMask::NONE, |rights, right| rights | right)
}

/// A list that lets administrators do everything, and the visitor `allowed`.
fn descriptor(run: &mut RuleRun, allowed: AccessMask) -> SecurityDescriptorBuffer {
    let sid = run.pick(&[visitor_sid(), group_sid()]);
    let mut entries = match run.percent(50) {
        true => vec![Ace::allow(sid, allowed)],
        false => vec![
            Ace::deny(sid, AccessMask::FILE_ALL.without(allowed)),
            Ace::allow(Sid::everyone(), AccessMask::FILE_ALL),
        ],
    };
    entries.push(Ace::allow(Sid::administrators(), AccessMask::FILE_ALL));
    let dacl = AclField::List(Acl::new(entries));
    let data = SecurityDescriptor { dacl, ..SecurityDescriptor::default() }.to_bytes();
    SecurityDescriptorBuffer { data }
}

impl RightsCase {
    fn draw(run: &mut RuleRun, visitor: VisitorRights) -> RightsCase {
        let others = [
            AccessAttempt::Open(CreateDisposition::OVERWRITE),
            AccessAttempt::Open(CreateDisposition::OVERWRITE_IF),
            AccessAttempt::Open(CreateDisposition::SUPERSEDE),
            AccessAttempt::CreateFile,
            AccessAttempt::CreateDirectory,
            AccessAttempt::CreateStream,
            AccessAttempt::MoveInto { replace: false },
            AccessAttempt::MoveInto { replace: true },
        ];
        let special = [AccessMask::MAXIMUM_ALLOWED, AccessMask::ACCESS_SYSTEM_SECURITY];
        RightsCase {
            visitor,
            directory: AccessMask::FILE_ALL.without(draw_rights(run, 45)),
            file: AccessMask::FILE_ALL.without(draw_rights(run, 30)),
            is_read_only: run.percent(12),
            attempt: run.vary(AccessAttempt::Open(CreateDisposition::OPEN), 65, &others),
            desired: AccessMask::SYNCHRONIZE
                | draw_rights(run, 12)
                | run.vary(AccessMask::NONE, 40, &special),
            has_backup_intent: run.percent(40),
        }
    }

    /// Creates the directory with its file `f`, and a file beside the directory that the visitor may move.
    async fn create_objects(&self, run: &mut RuleRun, owner: &RuleClient) -> RuleResult<String> {
        let name = run.new_name();
        let mut directory = requests::create_directory(&name);
        directory.contexts.security_descriptor = Some(descriptor(run, self.directory));
        owner.open_briefly(directory).await?;
        let mut file = requests::create(&format!("{name}\\f"), AccessMask::READ_ATTRIBUTES);
        file.contexts.security_descriptor = Some(descriptor(run, self.file));
        if self.is_read_only {
            file.file_attributes = FileAttributes::READONLY;
        }
        owner.open_briefly(file).await?;
        if matches!(self.attempt, AccessAttempt::MoveInto { .. }) {
            let mut source = requests::create(&format!("{name}.new"), AccessMask::READ_ATTRIBUTES);
            source.contexts.security_descriptor = Some(descriptor(run, AccessMask::FILE_ALL));
            owner.open_briefly(source).await?;
        }
        Ok(name)
    }

    fn disposition(&self) -> CreateDisposition {
        match self.attempt {
            AccessAttempt::Open(disposition) => disposition,
            AccessAttempt::MoveInto { .. } => CreateDisposition::OPEN,
            _ => CreateDisposition::CREATE,
        }
    }

    fn uses_privilege(&self, privilege: Privileges) -> bool {
        self.has_backup_intent && self.visitor.privileges.contains(privilege)
    }

    fn backs_up(&self) -> bool {
        let dispositions = [CreateDisposition::OPEN, CreateDisposition::OVERWRITE_IF];
        self.uses_privilege(Privileges::BACKUP) && dispositions.contains(&self.disposition())
    }

    /// What a list allows, with the privileges, and within the rights to the share.
    fn effective(&self, mut allowed: AccessMask) -> AccessMask {
        if self.backs_up() {
            allowed |= READ;
        }
        if self.uses_privilege(Privileges::RESTORE) {
            allowed |= RESTORE;
        }
        allowed & self.visitor.share
    }

    /// The access that an open of the file can get. The directory can add two rights.
    fn grantable(&self) -> AccessMask {
        let mut allowed = self.file;
        if self.directory.contains(AccessMask::DELETE_CHILD) {
            allowed |= AccessMask::DELETE;
        }
        if self.directory.contains(AccessMask::READ_DATA) {
            allowed |= AccessMask::READ_ATTRIBUTES;
        }
        self.effective(allowed)
    }

    /// Removes what the attribute READONLY forbids.
    fn without_read_only(&self, access: AccessMask) -> AccessMask {
        let changes = AccessMask::WRITE_DATA | AccessMask::APPEND_DATA | AccessMask::DELETE_CHILD;
        if self.is_read_only { access.without(changes) } else { access }
    }

    fn may_access_audit_list(&self) -> bool {
        let may_change = self.uses_privilege(Privileges::RESTORE)
            || self.visitor.privileges.contains(Privileges::SECURITY);
        self.backs_up() || may_change && self.visitor.share.contains(AccessMask::WRITE_DAC)
    }

    fn refusals(&self) -> ExpectedRefusals<NtStatus> {
        let requested =
            self.desired.without(AccessMask::MAXIMUM_ALLOWED | AccessMask::ACCESS_SYSTEM_SECURITY);
        let metadata = AccessMask::WRITE_EA | AccessMask::WRITE_ATTRIBUTES;
        let may_add = |right| {
            self.effective(self.directory).contains(right) && self.visitor.share.contains(requested)
        };
        let may_open = |implied| self.grantable().contains(requested | implied);
        let may_write = !self.is_read_only;
        let may_request =
            may_write || !requested.intersects(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA);
        let is_allowed = match self.attempt {
            AccessAttempt::Open(CreateDisposition::OPEN) => {
                may_request && may_open(AccessMask::NONE)
            }
            AccessAttempt::Open(CreateDisposition::SUPERSEDE) => {
                may_write && may_open(metadata | AccessMask::DELETE)
            }
            AccessAttempt::Open(_) => may_write && may_open(metadata | AccessMask::WRITE_DATA),
            AccessAttempt::CreateStream => may_request && may_open(AccessMask::WRITE_DATA),
            AccessAttempt::CreateFile => may_add(AccessMask::WRITE_DATA),
            AccessAttempt::CreateDirectory => may_add(AccessMask::APPEND_DATA),
            AccessAttempt::MoveInto { .. } => {
                self.visitor.share.contains(requested | AccessMask::DELETE)
            }
        };
        let mut refusals = ExpectedRefusals::new();
        refusals.add_if(!is_allowed, NtStatus::ACCESS_DENIED);
        refusals.add_if(
            self.desired.contains(AccessMask::ACCESS_SYSTEM_SECURITY)
                && !self.may_access_audit_list(),
            NtStatus::PRIVILEGE_NOT_HELD,
        );
        refusals
    }

    fn request(&self, directory: &str) -> CreateRequest {
        let mut request = match self.attempt {
            AccessAttempt::Open(_) => requests::open(&format!("{directory}\\f"), self.desired),
            AccessAttempt::CreateStream => {
                requests::open(&format!("{directory}\\f:s"), self.desired)
            }
            AccessAttempt::CreateFile | AccessAttempt::CreateDirectory => {
                requests::open(&format!("{directory}\\g"), self.desired)
            }
            AccessAttempt::MoveInto { .. } => {
                requests::open(&format!("{directory}.new"), self.desired | AccessMask::DELETE)
            }
        };
        request.create_disposition = self.disposition();
        request.contexts.max_access = Some(QueryMaximalAccess { timestamp: None });
        if self.attempt == AccessAttempt::CreateDirectory {
            request.create_options |= CreateOptions::DIRECTORY_FILE;
        }
        if self.has_backup_intent {
            request.create_options |= CreateOptions::OPEN_FOR_BACKUP_INTENT;
        }
        request
    }

    async fn check(&self, visitor: &RuleClient, directory: &str) -> RuleResult {
        let opened = visitor.try_open(self.request(directory)).await?;
        self.refusals().check("the CREATE", refusal_of(&opened))?;
        let Ok(open) = opened else { return Ok(()) };
        let query = requests::query_info(open.file_id, FileInformationClass::ACCESS);
        let granted = visitor.query::<FileAccessInformation>(query).await?.access;
        let mut expected = self.desired.without(AccessMask::MAXIMUM_ALLOWED);
        let wants_maximum = self.desired.contains(AccessMask::MAXIMUM_ALLOWED);
        match self.attempt {
            AccessAttempt::MoveInto { replace } => {
                let name = format!("{directory}\\{}", if replace { "f" } else { "g" });
                let may_replace =
                    !self.is_read_only && self.grantable().contains(AccessMask::DELETE);
                let is_allowed = self.effective(self.directory).contains(AccessMask::WRITE_DATA)
                    && (may_replace || !replace);
                let refusal = visitor.refusal(requests::rename(open.file_id, &name, true)).await?;
                let denial = (!is_allowed).then_some(NtStatus::ACCESS_DENIED);
                expect("the refusal of the rename", refusal, denial)?;
            }
            AccessAttempt::CreateFile | AccessAttempt::CreateDirectory => {
                // [MS-FSA] 2.1.5.1.1: whoever creates a file gets all that they ask for.
                if wants_maximum {
                    expected |= self.visitor.share;
                }
                expect("the granted access", granted, expected)?;
            }
            AccessAttempt::Open(_) | AccessAttempt::CreateStream => {
                if wants_maximum {
                    expected |= self.without_read_only(self.grantable());
                }
                expect("the granted access", granted, expected)?;
                let maximal = open.contexts.max_access.map(|context| context.maximal_access);
                expect("the maximal access", maximal, Some(self.file & self.visitor.share))?;
            }
        }
        visitor.close(open.file_id).await
    }
}
