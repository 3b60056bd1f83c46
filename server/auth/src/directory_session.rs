//! The searches that find the identity, the users and the groups of an Active Directory domain. All
//! calls block.

use holdfast_cluster::command::DomainInfo;
use holdfast_proto::auth::ldap::{LdapEntry, SearchTarget};
use holdfast_proto::auth::pac::{GroupMembership, LogonInformation};
use holdfast_proto::rpc::lsarpc::SidUse;
use holdfast_proto::types::{FoldedName, Sid};
use holdfast_proto::wire::{Reader, Writer};

use super::domain_names::{DomainAccount, DomainPrincipal, DomainQuery};
use super::domain_passwords::DomainServiceError;
use super::ldap_connection::LdapConnection;

/// The longest name that is searched for: the limit of `userPrincipalName`.
const NAME_CHARACTERS_MAX: usize = 1024;

/// A connection to a controller, with the domain that it serves.
pub(super) struct DirectorySession {
    connection: LdapConnection,
    /// Distinguished name of the domain.
    base: String,
    pub(super) domain: DomainInfo,
}

impl DirectorySession {
    /// Reads the identity of the domain.
    pub(super) fn new(
        mut connection: LdapConnection,
    ) -> Result<DirectorySession, DomainServiceError> {
        let contexts =
            ["defaultNamingContext", "rootDomainNamingContext", "configurationNamingContext"];
        let root = connection.search(SearchTarget::Entry(""), &contexts)?;
        let [base, forest_base, configuration] = contexts.map(|name| text(root.as_ref(), name));
        let base = base?;
        let partitions = format!("CN=Partitions,{}", configuration?);
        let mut partition = |name: &str| {
            let target = SearchTarget::Match {
                base: &partitions,
                attribute: "nCName",
                value: name.as_bytes(),
            };
            connection.search(target, &["nETBIOSName", "dnsRoot"])
        };
        let own = partition(&base)?;
        let forest = partition(&forest_base?)?;
        let head = connection.search(SearchTarget::Entry(&base), &["objectSid", "objectGUID"])?;
        let head = head.ok_or_else(|| unreadable(&base))?;
        let guid = head.values("objectGUID").first().and_then(|guid| Reader::new(guid).guid().ok());
        let domain = DomainInfo {
            netbios_name: text(own.as_ref(), "nETBIOSName")?,
            dns_name: text(own.as_ref(), "dnsRoot")?,
            forest_name: text(forest.as_ref(), "dnsRoot")?,
            sid: sids(&head, "objectSid").pop().ok_or_else(|| unreadable("objectSid"))?,
            guid: guid.ok_or_else(|| unreadable("objectGUID"))?,
        };
        Ok(DirectorySession { connection, base, domain })
    }

    /// Finds a user or group of this domain.
    pub(super) fn find(
        &mut self,
        query: &DomainQuery,
    ) -> Result<Option<DomainPrincipal>, DomainServiceError> {
        let entry = match query {
            DomainQuery::Sid(sid) => self.by_sid(sid)?,
            DomainQuery::Name(name) => self.by_name(name)?,
        };
        Ok(entry.and_then(|entry| self.principal(&entry)))
    }

    /// Finds a user with all groups. None also if the cluster's account may not read the groups.
    pub(super) fn account(
        &mut self,
        user: &Sid,
    ) -> Result<Option<DomainAccount>, DomainServiceError> {
        let Some(entry) = self.by_sid(user)? else { return Ok(None) };
        // Controllers compute `tokenGroups` only for a search that names the entry.
        let target = SearchTarget::Entry(&entry.name);
        let memberships = self.connection.search(target, &["tokenGroups", "primaryGroupID"])?;
        Ok(memberships.and_then(|memberships| {
            let DomainPrincipal { sid, domain, name, .. } = self.principal(&entry)?;
            let primary_group =
                self.domain.sid.child(memberships.text("primaryGroupID")?.parse().ok()?)?;
            let groups = Some(sids(&memberships, "tokenGroups")).filter(|all| !all.is_empty())?;
            let membership = |sid| GroupMembership { sid, enabled: true, deny_only: false };
            let groups = groups.into_iter().map(membership).collect();
            let user = LogonInformation { user: name, domain, sid, primary_group, groups };
            Some(DomainAccount { user, realm: self.domain.dns_name.clone() })
        }))
    }

    fn by_sid(&mut self, sid: &Sid) -> Result<Option<LdapEntry>, DomainServiceError> {
        if !self.is_own(sid) {
            return Ok(None);
        }
        let mut encoded = Writer::new();
        sid.encode(&mut encoded);
        self.by_attribute("objectSid", &encoded.into_bytes())
    }

    /// A user principal name that is assigned to an account comes before the implicit one of
    /// another account, as in Windows.
    fn by_name(&mut self, name: &FoldedName) -> Result<Option<LdapEntry>, DomainServiceError> {
        let name = name.as_str();
        // A controller may fail the search for such a name, or match only a part of it.
        if name.chars().count() > NAME_CHARACTERS_MAX || name.contains(char::is_control) {
            return Ok(None);
        }
        let parts = name.split_once('\\').filter(|(_, name)| !name.is_empty());
        let Some((domain, name)) = parts else { return Ok(None) };
        if FoldedName::new(&self.domain.netbios_name).as_str() != domain {
            let assigned =
                self.by_attribute("userPrincipalName", format!("{name}@{domain}").as_bytes())?;
            if assigned.is_some() || FoldedName::new(&self.domain.dns_name).as_str() != domain {
                return Ok(assigned);
            }
        }
        self.by_attribute("sAMAccountName", name.as_bytes())
    }

    fn by_attribute(
        &mut self,
        attribute: &str,
        value: &[u8],
    ) -> Result<Option<LdapEntry>, DomainServiceError> {
        let target = SearchTarget::Match { base: &self.base, attribute, value };
        self.connection.search(target, &["objectSid", "sAMAccountName", "sAMAccountType"])
    }

    /// False also for the built-in groups of the controllers, which mean something else here.
    fn is_own(&self, sid: &Sid) -> bool {
        sid.parent().as_ref() == Some(&self.domain.sid)
    }

    fn principal(&self, entry: &LdapEntry) -> Option<DomainPrincipal> {
        let sid = sids(entry, "objectSid").pop().filter(|sid| self.is_own(sid))?;
        // ACCOUNT_TYPE values ([MS-SAMR] 2.2.1.9).
        let kind = match entry.text("sAMAccountType")?.parse::<u32>().ok()? {
            0x1000_0000..=0x1000_0001 => SidUse::GROUP,
            0x2000_0000..=0x2000_0001 => SidUse::ALIAS,
            0x3000_0000..=0x3000_0002 => SidUse::USER,
            _ => return None,
        };
        let name = entry.text("sAMAccountName")?.to_owned();
        Some(DomainPrincipal { sid, kind, domain: self.domain.netbios_name.clone(), name })
    }
}

fn sids(entry: &LdapEntry, attribute: &str) -> Vec<Sid> {
    let values = entry.values(attribute).iter();
    values.filter_map(|value| Sid::decode(&mut Reader::new(value)).ok()).collect()
}

fn text(entry: Option<&LdapEntry>, attribute: &str) -> Result<String, DomainServiceError> {
    let text = entry.and_then(|entry| entry.text(attribute));
    text.map(str::to_owned).ok_or_else(|| unreadable(attribute))
}

fn unreadable(subject: &str) -> DomainServiceError {
    DomainServiceError::new(format!("the cluster's account cannot read {subject} of the domain"))
}
