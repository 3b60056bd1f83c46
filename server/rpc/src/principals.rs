//! Users and groups by SID or name: those of the cluster, domain users who have logged on, and
//! those of every Windows machine ([MS-DTYP] 2.4.2.4).

use holdfast_auth::{
    CachedLookup, DomainPrincipal, DomainQuery, cluster_sid, sid_of_group, sid_of_user,
};
use holdfast_cluster::state::{GroupRecord, UserRecord};
use holdfast_proto::rpc::lsarpc::{Domain, PrimaryDomain, SidUse};
use holdfast_proto::types::{FoldedName, Guid, Sid};

use super::RpcContext;

/// Last part of the SID of the group that contains all users of the cluster, as in
/// [`holdfast_node::access::AccessToken`].
pub const USERS_GROUP: u32 = 513;
const USERS_GROUP_NAME: &str = "Domain Users";

/// Stands for the cluster's own domain, whatever its name is, as in `.\jane` on Windows.
pub const LOCAL_DOMAIN: &str = ".";

/// Domain, authority, further parts of the domain's SID, last part of the SID, type and name.
type WellKnownPrincipal = (&'static str, u64, &'static [u32], u32, SidUse, &'static str);

/// Users and groups that are the same on every machine.
const WELL_KNOWN_PRINCIPALS: [WellKnownPrincipal; 12] = [
    ("", 1, &[], 0, SidUse::WELL_KNOWN_GROUP, "Everyone"),
    ("", 3, &[], 0, SidUse::WELL_KNOWN_GROUP, "CREATOR OWNER"),
    ("", 3, &[], 1, SidUse::WELL_KNOWN_GROUP, "CREATOR GROUP"),
    ("", 3, &[], 4, SidUse::WELL_KNOWN_GROUP, "OWNER RIGHTS"),
    ("NT AUTHORITY", 5, &[], 2, SidUse::WELL_KNOWN_GROUP, "NETWORK"),
    ("NT AUTHORITY", 5, &[], 4, SidUse::WELL_KNOWN_GROUP, "INTERACTIVE"),
    ("NT AUTHORITY", 5, &[], 7, SidUse::WELL_KNOWN_GROUP, "ANONYMOUS LOGON"),
    ("NT AUTHORITY", 5, &[], 11, SidUse::WELL_KNOWN_GROUP, "Authenticated Users"),
    ("NT AUTHORITY", 5, &[], 18, SidUse::WELL_KNOWN_GROUP, "SYSTEM"),
    ("BUILTIN", 5, &[32], 544, SidUse::ALIAS, "Administrators"),
    ("BUILTIN", 5, &[32], 545, SidUse::ALIAS, "Users"),
    ("BUILTIN", 5, &[32], 551, SidUse::ALIAS, "Backup Operators"),
];

/// A user or a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SecurityPrincipal {
    pub sid: Sid,
    pub used_for: SidUse,
    pub name: String,
    pub domain: Domain,
}

/// The domain of the cluster's own users.
pub(super) fn own_domain(context: &RpcContext<'_>) -> Domain {
    let mut sid = cluster_sid(context.identity.cluster_id, 0);
    sid.sub_authorities.pop();
    Domain { name: context.identity.names.netbios.clone(), sid }
}

/// The domain of groups such as Administrators.
pub(super) fn builtin_domain() -> Domain {
    Domain { name: "BUILTIN".to_owned(), sid: Sid::new(5, &[32]) }
}

/// The Windows domain of which the cluster is a member. Without one, it is a workgroup of its own.
pub(super) fn primary_domain(context: &RpcContext<'_>) -> PrimaryDomain {
    match context.state.domain_info() {
        Some(info) => PrimaryDomain {
            name: info.netbios_name.clone(),
            dns_name: info.dns_name.clone(),
            forest: info.forest_name.clone(),
            guid: info.guid,
            sid: Some(info.sid.clone()),
        },
        None => PrimaryDomain { name: own_domain(context).name, ..PrimaryDomain::default() },
    }
}

/// The domains themselves, which clients look up like accounts ([MS-LSAT] 3.1.1.1).
pub(super) fn domains(context: &RpcContext<'_>) -> impl Iterator<Item = SecurityPrincipal> {
    let PrimaryDomain { name, sid, .. } = primary_domain(context);
    let primary = sid.map(|sid| Domain { name, sid });
    [builtin_domain(), own_domain(context)].into_iter().chain(primary).map(|domain| {
        let sid = domain.sid.clone();
        SecurityPrincipal { sid, used_for: SidUse::DOMAIN, name: domain.name.clone(), domain }
    })
}

/// Finds a domain by its name, which may end with a separator.
pub(super) fn domain_by_name(context: &RpcContext<'_>, name: &str) -> Option<SecurityPrincipal> {
    let name = name.strip_suffix('\\').unwrap_or(name);
    let info = context.state.domain_info().filter(|info| info.dns_name.eq_ignore_ascii_case(name));
    let name = info.map_or(name, |info| &info.netbios_name);
    domains(context).find(|domain| domain.name.eq_ignore_ascii_case(name))
}

/// Puts the cluster's domain before a name that has none and is unknown here ([MS-LSAT] 3.1.4.5).
pub(super) fn qualify(context: &RpcContext<'_>, name: &mut String) {
    if let Some(info) = context.state.domain_info()
        && !name.is_empty()
        && parts(name).0.is_none()
        && by_name(context, name).or_else(|| domain_by_name(context, name)).is_none()
    {
        *name = format!(r"{}\{name}", info.netbios_name);
    }
}

/// Finds the user or group with this SID.
pub fn by_sid(context: &RpcContext<'_>, sid: &Sid) -> Option<SecurityPrincipal> {
    let own = own_domain(context);
    let matches = |user: &&UserRecord| user.settings.sid.as_ref() == Some(sid);
    if let Some(user) = context.state.users().find(matches) {
        return Some(of_user(context, user));
    }
    if let Some(group) = context.state.groups().find(|group| group.sid.as_ref() == Some(sid)) {
        return Some(of_group(context, group));
    }
    if let Some((rid, domain)) = sid.sub_authorities.split_last()
        && (sid.authority, domain) == (own.sid.authority, &*own.sid.sub_authorities)
    {
        if *rid == USERS_GROUP {
            return Some(users_group(own));
        }
        if let Some(group) = context.state.groups().find(|group| group.rid == *rid) {
            return Some(of_group(context, group));
        }
        let matches = |user: &&UserRecord| user.rid == *rid && user.settings.sid.is_none();
        return context.state.users().find(matches).map(|user| of_user(context, user));
    }
    if let Some(name) = context.state.domain_user(sid) {
        return Some(of_domain_user(sid, name));
    }
    let found = well_known().find(|principal| principal.sid == *sid);
    found.or_else(|| from_domain_cache(context, &DomainQuery::Sid(sid.clone())))
}

/// The query for a SID that is unknown here. None if its result is cached, or if it is no SID of a
/// domain.
pub fn query_for_sid(context: &RpcContext<'_>, sid: &Sid) -> Option<DomainQuery> {
    let is_of_domain = sid.authority == 5 && matches!(sid.sub_authorities[..], [21, _, _, _, _]);
    let is_own = sid.parent() == Some(own_domain(context).sid);
    if !is_of_domain || is_own || by_sid(context, sid).is_some() {
        return None;
    }
    if_uncached(context, DomainQuery::Sid(sid.clone()))
}

/// The query for a name that is unknown here. None if its result is cached, or if the name has no
/// domain.
pub fn query_for_name(context: &RpcContext<'_>, name: &str) -> Option<DomainQuery> {
    let (domain, name) = parts(name);
    let domain = domain.filter(|domain| !domain.is_empty() && !name.is_empty())?;
    let own = &context.identity.names;
    let is_own =
        [&own.netbios, &own.dns, LOCAL_DOMAIN].iter().any(|own| own.eq_ignore_ascii_case(domain));
    if is_own || by_name(context, &format!(r"{domain}\{name}")).is_some() {
        return None;
    }
    if_uncached(context, DomainQuery::name(domain, name))
}

fn if_uncached(context: &RpcContext<'_>, query: DomainQuery) -> Option<DomainQuery> {
    (context.domain_names?.cached(&query) == CachedLookup::Miss).then_some(query)
}

/// Finds a cached result of a domain controller.
fn from_domain_cache(context: &RpcContext<'_>, query: &DomainQuery) -> Option<SecurityPrincipal> {
    let DomainPrincipal { sid, kind, domain, name } =
        context.domain_names?.cached(query).found()?;
    let domain = Domain { name: domain, sid: sid.parent()? };
    Some(SecurityPrincipal { sid, used_for: kind, name, domain })
}

/// Splits a name from its domain, which is before it (`FILES\jane`), after it (`jane@files`) or
/// missing.
fn parts(name: &str) -> (Option<&str>, &str) {
    match (name.split_once('\\'), name.rsplit_once('@')) {
        (Some((domain, name)), _) => (Some(domain), name),
        (None, Some((name, domain))) => (Some(domain), name),
        (None, None) => (None, name),
    }
}

/// The SID of the built-in user or group with this name, which has no domain.
pub fn built_in_sid(cluster_id: Guid, name: &str) -> Option<Sid> {
    let name = FoldedName::new(name);
    if name == FoldedName::new(USERS_GROUP_NAME) {
        return Some(cluster_sid(cluster_id, USERS_GROUP));
    }
    well_known().find(|known| FoldedName::new(&known.name) == name).map(|known| known.sid)
}

/// Finds the user or group with this name, with or without its domain. A built-in name without a
/// domain never means an account of the cluster, so that no account can stand in for `Everyone`.
pub fn by_name(context: &RpcContext<'_>, name: &str) -> Option<SecurityPrincipal> {
    if let Some(sid) = built_in_sid(context.identity.cluster_id, name) {
        return by_sid(context, &sid);
    }
    let (domain, name) = parts(name);
    let own = own_domain(context);
    let matches_domain =
        |known: &str| domain.is_none_or(|domain| known.eq_ignore_ascii_case(domain));
    if [&own.name, &context.identity.names.dns, LOCAL_DOMAIN].into_iter().any(matches_domain) {
        if let Some(user) = context.state.user_by_name(name) {
            return Some(of_user(context, user));
        }
        if let Some(group) = context.state.group_by_name(name) {
            return Some(of_group(context, group));
        }
        let group = users_group(own);
        if group.name.eq_ignore_ascii_case(name) {
            return Some(group);
        }
    }
    let of_domain = domain.and_then(|domain| domain_user(context, domain, name));
    let is_known = |known: &SecurityPrincipal| {
        known.name.eq_ignore_ascii_case(name) && matches_domain(&known.domain.name)
    };
    let found = of_domain.or_else(|| well_known().find(is_known));
    found.or_else(|| from_domain_cache(context, &DomainQuery::name(domain?, name)))
}

/// Finds a domain user who has logged on.
fn domain_user(context: &RpcContext<'_>, domain: &str, name: &str) -> Option<SecurityPrincipal> {
    let requested = FoldedName::new(&format!(r"{domain}\{name}"));
    let (sid, name) = context.state.domain_users().find(|(_, known)| {
        // Most names differ in length already.
        known.len() == requested.as_str().len() && FoldedName::new(known) == requested
    })?;
    Some(of_domain_user(sid, name))
}

fn of_domain_user(sid: &Sid, full_name: &str) -> SecurityPrincipal {
    let (domain, name) = full_name.split_once('\\').unwrap_or(("", full_name));
    let mut domain = Domain { name: domain.to_owned(), sid: sid.clone() };
    domain.sid.sub_authorities.pop();
    SecurityPrincipal { sid: sid.clone(), used_for: SidUse::USER, name: name.to_owned(), domain }
}

/// The user's SID may be of another domain. The name of that domain is unknown, so that of the
/// cluster is used.
fn of_user(context: &RpcContext<'_>, user: &UserRecord) -> SecurityPrincipal {
    let sid = sid_of_user(context.identity.cluster_id, user);
    let mut domain = own_domain(context);
    domain.sid = Sid { sub_authorities: sid.sub_authorities.clone(), ..sid.clone() };
    domain.sid.sub_authorities.pop();
    SecurityPrincipal { sid, used_for: SidUse::USER, name: user.settings.name.clone(), domain }
}

/// The group's SID may be of another domain, like that of a user.
fn of_group(context: &RpcContext<'_>, group: &GroupRecord) -> SecurityPrincipal {
    let sid = sid_of_group(context.identity.cluster_id, group);
    let own = own_domain(context);
    let domain = Domain { sid: sid.parent().unwrap_or(own.sid), name: own.name };
    SecurityPrincipal { sid, used_for: SidUse::ALIAS, name: group.name.clone(), domain }
}

fn users_group(own: Domain) -> SecurityPrincipal {
    principal(own, USERS_GROUP, SidUse::GROUP, USERS_GROUP_NAME)
}

fn well_known() -> impl Iterator<Item = SecurityPrincipal> {
    WELL_KNOWN_PRINCIPALS.iter().map(|(domain, authority, parts, last, used_for, name)| {
        let domain = Domain { name: (*domain).to_owned(), sid: Sid::new(*authority, parts) };
        principal(domain, *last, *used_for, name)
    })
}

fn principal(domain: Domain, last: u32, used_for: SidUse, name: &str) -> SecurityPrincipal {
    let mut sid = domain.sid.clone();
    sid.sub_authorities.push(last);
    SecurityPrincipal { sid, used_for, name: name.to_owned(), domain }
}
