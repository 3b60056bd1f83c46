//! Keeps accounts of the cluster from standing in for built-in ones, such as `Everyone`.
//!
//! Commands refuse such a name for a new account, but stored settings may have one. Guessing which of the two a rule
//! means could open a share in either direction, so the rule has to say it: `.\everyone` or `S-1-1-0`.

use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::{Guid, Sid};
use holdfast_rpc::principals::{LOCAL_DOMAIN, built_in_sid};

/// What a name is resolved for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NameUse {
    /// An entry that takes rights away.
    Denial,
    Other,
}

impl NameUse {
    pub fn of_entry(denied: bool) -> NameUse {
        if denied { NameUse::Denial } else { NameUse::Other }
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "\"{name}\" is a built-in name, and also that of a user or group of this cluster. Write {sid} for the built-in \
     one, or '{LOCAL_DOMAIN}\\{name}' for that of the cluster"
)]
pub(crate) struct AmbiguousName {
    name: String,
    sid: Sid,
}

/// True if rules read this name as a built-in account or as a SID.
pub(crate) fn is_reserved(name: &str) -> bool {
    built_in_sid(Guid::ZERO, name).is_some() || name.parse::<Sid>().is_ok()
}

/// The SID of the built-in account with this name. None for other names.
///
/// # Errors
/// An account of the cluster has the name, too. A denial for a group that contains all users is
/// accepted, because it covers that account.
pub(crate) fn resolve(
    state: &ClusterState,
    name: &str,
    name_use: NameUse,
) -> Result<Option<Sid>, AmbiguousName> {
    let sid = state.cluster().and_then(|cluster| built_in_sid(cluster.cluster_id, name));
    let Some(sid) = sid else { return Ok(None) };
    let contains_all_users =
        [Sid::everyone(), Sid::authenticated_users(), Sid::users()].contains(&sid);
    let covers_both = name_use == NameUse::Denial && contains_all_users;
    if has_account(state, name) && !covers_both {
        return Err(AmbiguousName { name: name.to_owned(), sid });
    }
    Ok(Some(sid))
}

/// True if a user or group of the cluster has this name.
pub(crate) fn has_account(state: &ClusterState, name: &str) -> bool {
    state.user_by_name(name).is_some() || state.group_by_name(name).is_some()
}

/// How a rule names the user or group of the cluster that is called `name`.
pub(crate) fn name_in_rules(name: &str) -> String {
    if is_reserved(name) { format!(r"{LOCAL_DOMAIN}\{name}") } else { name.to_owned() }
}

/// The inverse of [`name_in_rules`].
pub(crate) fn account_name(name_in_rule: &str) -> &str {
    match name_in_rule.split_once('\\') {
        Some((LOCAL_DOMAIN, name)) => name,
        _ => name_in_rule,
    }
}
