//! Reads Samba's users, groups and share permissions with Samba's own programs, so that every passdb backend works.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use holdfast_admin::check_group_name;
use holdfast_cli::user::import::{AccountLine, parse_account};
use holdfast_proto::types::{FoldedName, Sid};
use holdfast_system::program::Program;
use uzers::os::unix::UserExt;

use super::name_service::{HostNameService, NameService};
use super::pam::PamRestrictions;
use super::smb_conf::SambaConfig;

#[derive(Default)]
pub struct SambaUser {
    pub name: String,
    pub nt_hash: [u8; 16],
    pub disabled: bool,
    pub sid: Sid,
    /// The SIDs that no group of the cluster gives the user. With those of Unix ids, modes apply on hosts without the account.
    /// The list begins with the Unix user and the primary group, which new files get.
    pub extra_sids: Vec<Sid>,
    pub home: PathBuf,
}

/// A Unix group that has users of Samba.
#[derive(Default)]
pub struct SambaGroup {
    pub unix_name: String,
    /// The name in `net groupmap`.
    pub windows_name: Option<String>,
    pub sid: Sid,
    pub members: BTreeSet<String>,
    /// False if its name is invalid, or that of a user or another group. Rights then name it by its SID.
    pub is_in_cluster: bool,
}

pub struct SambaAccounts {
    pub users: BTreeMap<FoldedName, SambaUser>,
    /// By group id.
    pub groups: BTreeMap<u32, SambaGroup>,
    /// Shares with permissions in Samba's database, which `sharesec` or Windows has set.
    pub shares_with_permissions: BTreeSet<FoldedName>,
    /// What was left out or disabled, and why.
    pub notes: Vec<String>,
    pub pam: PamRestrictions,
    pub names: Box<dyn NameService>,
}

impl Default for SambaAccounts {
    fn default() -> SambaAccounts {
        SambaAccounts {
            users: BTreeMap::new(),
            groups: BTreeMap::new(),
            shares_with_permissions: BTreeSet::new(),
            notes: Vec::new(),
            pam: PamRestrictions::default(),
            names: Box::new(HostNameService),
        }
    }
}

impl SambaAccounts {
    pub fn read(conf: &Path, config: &SambaConfig) -> anyhow::Result<SambaAccounts> {
        let mut accounts = SambaAccounts::default();
        if config.value(&config.global, "obey pam restrictions") == Some("yes") {
            accounts.pam = PamRestrictions::read();
        }
        let details = run("pdbedit", conf, &["-Lv"])?;
        let details: BTreeMap<&str, &str> = details
            .split("---------------\n")
            .filter_map(|record| Some((field(record, "Unix username")?, record)))
            .collect();
        for (number, line) in (1..).zip(run("pdbedit", conf, &["-Lw"])?.lines()) {
            if let Err(reason) = accounts.add_user(number, line, &details) {
                accounts.notes.push(format!(
                    "account {:?} is left out: {reason}",
                    line.split(':').next().unwrap_or_default()
                ));
            }
        }
        accounts.map_groups(&run("net", conf, &["groupmap", "list"])?);
        for share in format!("\n{}", run("sharesec", conf, &["--view-all"])?).split("\n[") {
            let entries = share.lines().filter(|line| line.starts_with("ACL:"));
            if let Some((name, _)) = share.split_once("]\n")
                && entries.ne(["ACL:S-1-1-0:ALLOWED/0x0/FULL"])
            {
                accounts.shares_with_permissions.insert(FoldedName::new(name));
            }
        }
        Ok(accounts)
    }

    fn add_user(
        &mut self,
        number: usize,
        line: &str,
        details: &BTreeMap<&str, &str>,
    ) -> anyhow::Result<()> {
        let account = match parse_account(number, line)? {
            AccountLine::User(account) => account,
            AccountLine::Skipped(reason) => return Err(anyhow!(reason)),
        };
        let name = account.name;
        let record = details.get(&*name).copied().unwrap_or_default();
        let sid =
            field(record, "User SID").and_then(|sid| sid.parse().ok()).context("it has no SID")?;
        let unix = uzers::get_user_by_name(&name)
            .context("it has no Unix account, so Samba refuses it too")?;
        for group in unix.groups().context("its Unix groups cannot be read")? {
            let unix_name = group.name().to_string_lossy().into_owned();
            let new = SambaGroup {
                unix_name,
                sid: Sid::unix_group(group.gid()),
                ..SambaGroup::default()
            };
            self.groups.entry(group.gid()).or_insert(new).members.insert(name.clone());
        }
        let restriction = logon_restriction(record).or_else(|| self.pam.restriction_of(&name));
        self.notes.extend(restriction.map(|reason| format!("user {name:?} is disabled: {reason}")));
        self.users.insert(
            FoldedName::new(&name),
            SambaUser {
                name,
                nt_hash: account.nt_hash,
                disabled: account.disabled || restriction.is_some(),
                sid,
                extra_sids: vec![
                    Sid::unix_user(unix.uid()),
                    Sid::unix_group(unix.primary_group_id()),
                ],
                home: unix.home_dir().to_owned(),
            },
        );
        Ok(())
    }

    /// `mappings` has lines such as `Staff (S-1-5-21-1-2-3-1005) -> staff`.
    fn map_groups(&mut self, mappings: &str) {
        let mapping_of = |line: &str| {
            let (windows, unix_name) = line.rsplit_once(") -> ")?;
            let (name, sid) = windows.rsplit_once(" (")?;
            Some((unix_name.to_owned(), (name.to_owned(), sid.parse::<Sid>().ok()?)))
        };
        let mut mappings: BTreeMap<String, (String, Sid)> =
            mappings.lines().filter_map(mapping_of).collect();
        let mut taken_names: BTreeSet<FoldedName> =
            self.users.keys().cloned().chain([FoldedName::new("Everyone")]).collect();
        for (gid, group) in &mut self.groups {
            if let Some((name, sid)) = mappings.remove(&group.unix_name) {
                group.windows_name = Some(name);
                if sid == Sid::administrators() {
                    self.notes.push(format!(
                        "group {:?} does not become Administrators, who can read every file here",
                        group.unix_name
                    ));
                } else {
                    group.sid = sid;
                }
            }
            group.is_in_cluster = check_group_name(&group.unix_name).is_ok()
                && taken_names.insert(FoldedName::new(&group.unix_name));
            let mut sids = BTreeSet::from([Sid::unix_group(*gid), group.sid.clone()]);
            sids.retain(|sid| !group.is_in_cluster || *sid != group.sid);
            for member in &group.members {
                self.users.entry(FoldedName::new(member)).and_modify(|user| {
                    let known = BTreeSet::from_iter(user.extra_sids.iter().cloned());
                    user.extra_sids.extend(sids.difference(&known).cloned());
                });
            }
        }
        self.notes.extend(mappings.values().map(|(name, _)| {
            format!("group {name:?} is left out: its Unix group has no user of Samba")
        }));
    }
}

/// A limit on a user's logons that Holdfast cannot enforce.
fn logon_restriction(record: &str) -> Option<&'static str> {
    let value = |name| field(record, name).unwrap_or_default();
    // Samba's database stores "never" as a time in February 2036.
    let expires = !matches!(value("Kickoff time"), "" | "0" | "never")
        && !value("Kickoff time").contains("Feb 2036");
    let restrictions = [
        (value("Account Flags").contains('L'), "Samba has locked the account"),
        (expires, "the account has an expiry date"),
        (!value("Workstations").is_empty(), "it may log on only from some workstations"),
        (value("Logon hours").contains(|digit| digit != 'F'), "it may log on only at some hours"),
        (value("Password must change") == "0", "its password has to be changed"),
    ];
    restrictions.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
}

fn field<'a>(record: &'a str, name: &str) -> Option<&'a str> {
    record
        .lines()
        .find_map(|line| Some(line.strip_prefix(name)?.trim_start().strip_prefix(':')?.trim()))
}

fn run(program: &str, conf: &Path, arguments: &[&str]) -> anyhow::Result<String> {
    const REMEDY: &str = "Run this as root on Samba's host, or pass --without-users";
    let program = Program::of_user(program, "samba", &["--debuglevel=0", "--configfile"]);
    let output = program.arg(conf).args(arguments).env("LC_ALL", "C").run();
    output.map_err(|error| anyhow!("{error} {REMEDY}"))
}
